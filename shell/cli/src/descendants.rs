//! A command, and all processes that it starts.
//!
//! The command is a child of this process, and stays in its group, so that it keeps the terminal. This process adopts
//! the command's orphans. Its only other child is the *guard*, which kills the command's processes if this process
//! dies first, as by SIGKILL. The guard finds them by their parents, and the orphans by a variable that they inherit.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getsid, kill_process, wait};
use sysinfo::{Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};
use tokio::signal::unix::{self, SignalKind};

/// The name under which this program runs as a guard.
const GUARD_NAME: &str = "lock-guard";
/// The line that lets a guard end without killing the daemons that the command has left.
const WORK_IS_OVER: &str = "over";
/// Time after which the table of processes is read again, since no signal announces that a process has left the session.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// Time after which the processes that a kill has missed are killed too.
pub const KILL_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The processes below this process.
pub struct Descendants {
    command: Pid,
    /// The end of the command itself.
    status: Option<WaitStatus>,
    /// Its input is a pipe, which closes when this process ends. The last line is the command's process ID, while that
    /// ID cannot belong to another process.
    guard: Child,
    child_signals: unix::Signal,
}

impl Descendants {
    /// Starts the command.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Descendants> {
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let child_signals = unix::signal(SignalKind::child())?;
        let variable = format!("QUORATE_GUARD_{:016X}", fastrand::u64(..));
        // The link stays valid if an upgrade replaces the program's file.
        let program =
            if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut guard = Command::new(program);
        // In a group of its own, the guard outlives a signal to this process's group.
        guard.arg0(GUARD_NAME).arg(&variable).process_group(0);
        let guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let command = Pid::from_child(&command.env(variable, "1").spawn()?);
        let mut work = Descendants { command, status: None, guard, child_signals };
        work.tell_guard(&command.as_raw_nonzero().to_string());
        Ok(work)
    }

    fn tell_guard(&mut self, line: &str) {
        // The work continues even if somebody has killed the guard.
        let _ = self.guard.stdin.as_mut().map(|input| writeln!(input, "{line}"));
    }

    /// Waits for the end of the command and of its descendants, and returns the command's status. A daemon, which has
    /// left this process's session, counts only `with_daemons`.
    pub async fn ended(&mut self, with_daemons: bool) -> WaitStatus {
        let counts = |pid: &Pid| with_daemons || getsid(Some(*pid)).is_ok_and(|own| Ok(own) == getsid(None));
        loop {
            self.reap();
            let Some(status) = self.status else {
                self.child_signals.recv().await;
                continue;
            };
            // The table can lack the new child of a process that has just ended, so any further end repeats the search.
            if self.processes().iter().any(counts) {
                let _ = tokio::time::timeout(LOOK_AGAIN_AFTER, self.child_signals.recv()).await;
            } else if !self.reap() {
                self.tell_guard(WORK_IS_OVER);
                return status;
            }
        }
    }

    /// Collects the children that have ended. Returns whether there were any.
    fn reap(&mut self) -> bool {
        let mut has_reaped = false;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            has_reaped = true;
            if pid == self.command {
                self.status = Some(status);
                self.tell_guard("");
            }
        }
        has_reaped
    }

    /// The descendants, parents first. Without the table of processes, only the command is known.
    fn processes(&self) -> Vec<Pid> {
        let (own, guard) = (std::process::id(), self.guard.id());
        let is_child = |it: &Process| {
            it.parent().is_some_and(|parent| parent.as_u32() == own) && it.pid().as_u32() != guard
        };
        with_descendants(ProcessRefreshKind::nothing(), is_child)
            .unwrap_or_else(|| Vec::from_iter(self.status.is_none().then_some(self.command)))
    }

    /// Sends a signal to each descendant, parents first. A process that starts meanwhile can miss the signal.
    pub fn signal(&self, signal: Signal) {
        for pid in self.processes() {
            // The process may have ended by itself.
            let _ = kill_process(pid, signal);
        }
    }
}

/// The living processes that a test selects, and their descendants, parents first.
fn with_descendants(details: ProcessRefreshKind, is_root: impl Fn(&Process) -> bool) -> Option<Vec<Pid>> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, details.without_tasks());
    let (mut found, mut known) = (Vec::new(), BTreeSet::new());
    let mut generation = Vec::from_iter(system.processes().values().filter(|it| is_root(it)));
    while !generation.is_empty() {
        known.extend(generation.iter().map(|it| it.pid()));
        found.append(&mut generation);
        let is_next =
            |it: &&Process| it.parent().is_some_and(|it| known.contains(&it)) && !known.contains(&it.pid());
        generation.extend(system.processes().values().filter(is_next));
    }
    let living = found.into_iter().filter(|it| it.status() != ProcessStatus::Zombie);
    Some(living.filter_map(|it| Pid::from_raw(it.pid().as_u32().cast_signed())).collect())
}

/// Does the work of a guard, if this process was started as a guard. Returns whether it was.
pub fn run_as_guard() -> bool {
    let arguments = Vec::from_iter(std::env::args_os());
    let [name, variable] = &arguments[..] else { return false };
    if name != GUARD_NAME {
        return false;
    }
    let last_line = io::stdin().lines().map_while(Result::ok).last().unwrap_or_default();
    if last_line == WORK_IS_OVER {
        return true;
    }
    let (mut command, mut mark) = (last_line.parse::<u32>().ok(), OsString::from(variable));
    mark.push("=1");
    let details = ProcessRefreshKind::nothing().with_environ(UpdateKind::Always);
    loop {
        let is_root = |it: &Process| Some(it.pid().as_u32()) == command || it.environ().contains(&mark);
        let work = with_descendants(details, is_root).unwrap_or_default();
        // A process of another user cannot be killed.
        if work.into_iter().filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count() == 0 {
            return true;
        }
        command = None;
        std::thread::sleep(KILL_AGAIN_AFTER);
    }
}
