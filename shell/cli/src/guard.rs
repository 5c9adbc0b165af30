//! The guard: a child that kills this process's programs if this process dies first, as by SIGKILL.
//!
//! The guard finds the programs' processes by their parents and their process groups, and the other orphans by a
//! variable that they inherit.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use sysinfo::{Process, ProcessRefreshKind, UpdateKind};

use crate::descendants::{KILL_AGAIN_AFTER, process_table, with_descendants};

/// The name under which this program runs as a guard.
const GUARD_NAME: &str = "program-guard";
/// The line that lets a guard end without killing the daemons that the programs have left.
const WORK_IS_OVER: &str = "over";

pub struct Guard {
    /// Its input is a pipe, which closes when this process ends. The lines `+ID` and `-ID` enclose the time in which
    /// a program's process ID cannot belong to another process.
    process: Child,
    variable: String,
}

impl Guard {
    /// Starts the guard.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start() -> io::Result<Guard> {
        let variable = format!("QUORATE_GUARD_{:016X}", fastrand::u64(..));
        // The link stays valid if an upgrade replaces the program's file.
        let program =
            if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut guard = Command::new(program);
        // In a group of its own, the guard outlives a signal to this process's group.
        guard.arg0(GUARD_NAME).arg(&variable).process_group(0);
        let process = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Guard { process, variable })
    }

    /// The guard's own process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Starts a program that the guard watches.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(&mut self, command: &mut Command) -> io::Result<Child> {
        let child = command.env(&self.variable, "1").spawn()?;
        self.tell(&format!("+{}", child.id()));
        Ok(child)
    }

    /// Notes that a program was reaped.
    pub fn forget(&mut self, program: Pid) {
        self.tell(&format!("-{}", program.as_raw_nonzero()));
    }

    /// Lets the guard end without a kill.
    pub fn dismiss(&mut self) {
        self.tell(WORK_IS_OVER);
    }

    fn tell(&mut self, line: &str) {
        // The work continues even if somebody has killed the guard.
        let _ = self.process.stdin.as_mut().map(|input| input.write_all(format!("{line}\n").as_bytes()));
    }
}

/// Does the work of a guard, if this process was started as a guard. Returns whether it was.
pub fn run_as_guard() -> bool {
    let arguments = Vec::from_iter(std::env::args_os());
    let [name, variable] = &arguments[..] else { return false };
    if name != GUARD_NAME {
        return false;
    }
    let mut programs = BTreeSet::new();
    for line in io::stdin().lines().map_while(Result::ok) {
        match line.parse::<i32>() {
            Ok(id @ 1..) => programs.insert(id),
            Ok(id) => programs.remove(&-id),
            Err(_) => return true,
        };
    }
    let mut mark = OsString::from(variable);
    mark.push("=1");
    let details = ProcessRefreshKind::nothing().with_environ(UpdateKind::Always);
    loop {
        let is_root = |it: &Process| {
            programs.contains(&it.pid().as_u32().cast_signed()) || it.environ().contains(&mark)
        };
        let work = process_table(details).map(|table| with_descendants(&table, is_root)).unwrap_or_default();
        for group in programs.iter().copied().filter_map(Pid::from_raw) {
            // The program may lead no group.
            let _ = kill_process_group(group, Signal::KILL);
        }
        // A process of another user cannot be killed.
        if work.into_iter().filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count() == 0 {
            return true;
        }
        programs.clear();
        std::thread::sleep(KILL_AGAIN_AFTER);
    }
}
