//! A worker's children: its programs, their guard, and the orphans that it inherits as a container's first process.
//!
//! Guarantee: each child is reaped, and no program outlives a worker that is killed.

use std::{
    collections::HashMap,
    ffi::OsString,
    io,
    os::unix::process::ExitStatusExt,
    process::{Child, Command, ExitStatus},
    sync::{Arc, Mutex},
    time::Instant,
};

use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, setrlimit, wait};
use sysinfo::{Process, ProcessRefreshKind, System, UpdateKind};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

use crate::{
    descendants::{process_table, with_descendants},
    failure::Failure,
    guard::Guard,
};

/// A program's standard input and its standard error.
const FILES_PER_PROGRAM: u64 = 2;
/// Open files for the connections, the runtimes and the start of one program.
const FILES_OF_WORKER: u64 = 64;

/// It has a value once the program has ended, or was stopped for its use of the terminal.
pub type Status = watch::Receiver<Option<ExitStatus>>;

/// The only code of a worker that waits for processes. It is cheap to clone.
#[derive(Clone)]
pub struct Children {
    programs: Arc<Mutex<Programs>>,
    /// The last table of processes, with the time at which its reading began.
    table: Arc<tokio::sync::Mutex<Option<(Instant, System)>>>,
}

struct Programs {
    running: HashMap<Pid, watch::Sender<Option<ExitStatus>>>,
    /// A container's first process needs none, since its end kills all others.
    guard: Option<Guard>,
}

impl Children {
    /// Prepares for this number of programs at once.
    ///
    /// # Errors
    /// If the limit of open files is too low, or the guard cannot be started.
    pub fn new(concurrency: u16) -> Result<Children, Failure> {
        reserve_files(concurrency)?;
        let mut ends = signal(SignalKind::child())?;
        let guard = (std::process::id() != 1).then(Guard::start).transpose().map_err(|error| {
            Failure::error(format!("cannot start the guard of the programs: {error}; no job was taken"))
                .next("check that /proc is mounted, and the limit of processes (`ulimit -u`)")
        })?;
        let programs = Arc::new(Mutex::new(Programs { running: HashMap::new(), guard }));
        let children = Children { programs, table: Arc::default() };
        let reaper = children.clone();
        tokio::spawn(async move {
            loop {
                reaper.reap();
                if ends.recv().await.is_none() {
                    break;
                }
            }
        });
        Ok(children)
    }

    /// Starts a program. The child is only good for its ID and its pipes.
    pub fn spawn(&self, command: &mut Command) -> io::Result<(Child, Status)> {
        // The lock keeps the reaper away until the program is known.
        let mut programs = self.programs.lock().expect("not poisoned");
        let child = match &mut programs.guard {
            Some(guard) => guard.spawn(command)?,
            None => command.spawn()?,
        };
        let (sender, status) = watch::channel(None);
        programs.running.insert(Pid::from_child(&child), sender);
        Ok((child, status))
    }

    /// The processes that have this entry in their environment, and their descendants. Programs that end at the same
    /// time share one reading of the table.
    pub async fn marked(&self, mark: &OsString) -> Vec<Pid> {
        let asked_at = Instant::now();
        let mut table = self.table.lock().await;
        if table.as_ref().is_none_or(|(read_at, _)| *read_at < asked_at) {
            let (read_at, details) =
                (Instant::now(), ProcessRefreshKind::nothing().with_environ(UpdateKind::Always));
            let read = tokio::task::spawn_blocking(move || process_table(details)).await;
            *table = read.ok().flatten().map(|system| (read_at, system));
        }
        let is_marked = |it: &Process| it.environ().contains(mark);
        table.as_ref().map(|(_, system)| with_descendants(system, is_marked)).unwrap_or_default()
    }

    /// Ends the guard, after the last program.
    pub fn dismiss_guard(&self) {
        if let Some(mut guard) = self.programs.lock().expect("not poisoned").guard.take() {
            guard.dismiss();
        }
    }

    fn reap(&self) {
        let mut programs = self.programs.lock().expect("not poisoned");
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let ended = Some(ExitStatus::from_raw(status.as_raw()));
            if let Some(number) = status.stopping_signal() {
                // Nobody would continue such a program, whose group is in the terminal's background.
                let wants_terminal = [Signal::TTIN, Signal::TTOU].iter().any(|it| it.as_raw() == number);
                if let Some(sender) = programs.running.get(&pid).filter(|_| wants_terminal) {
                    sender.send_replace(ended);
                }
                continue;
            }
            let Some(sender) = programs.running.remove(&pid) else { continue };
            sender.send_replace(ended);
            if let Some(guard) = &mut programs.guard {
                guard.forget(pid);
            }
        }
    }
}

/// Raises the soft limit of open files only as far as necessary, since the programs inherit it.
fn reserve_files(concurrency: u16) -> Result<(), Failure> {
    let needed = FILES_OF_WORKER + FILES_PER_PROGRAM * u64::from(concurrency);
    let limit = getrlimit(Resource::Nofile);
    let Some(current) = limit.current.filter(|current| *current < needed) else { return Ok(()) };
    setrlimit(Resource::Nofile, Rlimit { current: Some(needed), ..limit }).map_err(|_| {
        let most = limit.maximum.unwrap_or(current);
        Failure::error(format!(
            "--concurrency {concurrency} needs {needed} open files, but the limit is {most}; no job was taken"
        ))
        .next("lower --concurrency, or raise the hard limit: `ulimit -Hn`, or LimitNOFILE in a service")
    })
}
