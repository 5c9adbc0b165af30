//! A command, and all processes that it starts.
//!
//! The command is a child of this process, and stays in its group, so that it keeps the terminal. This process adopts
//! the command's orphans. Its only other child is the [`Guard`].

use std::{collections::BTreeSet, io, process::Command, time::Duration};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use sysinfo::{Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};
use tokio::signal::unix::{self, SignalKind};

use crate::guard::Guard;

/// Time after which the table of processes is read again, since no signal announces that a process has left the session.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(250);
/// Time after which the processes that a kill has missed are killed too.
pub const KILL_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The processes below this process.
pub struct Descendants {
    command: Pid,
    /// The end of the command itself.
    status: Option<WaitStatus>,
    guard: Guard,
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
        let mut guard = Guard::start()?;
        let command = Pid::from_child(&guard.spawn(command)?);
        Ok(Descendants { command, status: None, guard, child_signals })
    }

    /// Waits for the end of the command and of its descendants, and returns the command's status. A daemon, which has
    /// left this process's session, counts only `with_daemons`.
    pub async fn ended(&mut self, with_daemons: bool) -> WaitStatus {
        loop {
            self.reap();
            let Some(status) = self.status else {
                self.child_signals.recv().await;
                continue;
            };
            // The table can lack the new child of a process that has just ended, so any further end repeats the search.
            if !self.processes(with_daemons).is_empty() {
                let _ = tokio::time::timeout(LOOK_AGAIN_AFTER, self.child_signals.recv()).await;
            } else if !self.reap() {
                self.guard.dismiss();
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
                self.guard.forget(pid);
            }
        }
        has_reaped
    }

    /// The descendants, parents first. Without the table of processes, only the command is known.
    fn processes(&self, with_daemons: bool) -> Vec<Pid> {
        let Some(table) = process_table(ProcessRefreshKind::nothing()) else {
            return Vec::from_iter(self.status.is_none().then_some(self.command));
        };
        let (own, guard) = (std::process::id(), self.guard.id());
        let is_child = |it: &Process| {
            it.parent().is_some_and(|parent| parent.as_u32() == own) && it.pid().as_u32() != guard
        };
        // A session whose leader is outside this namespace of process IDs has the ID 0, which rustix cannot return.
        let session = |id: u32| table.process(sysinfo::Pid::from_u32(id)).and_then(Process::session_id);
        let mut found = with_descendants(&table, is_child);
        found.retain(|pid| {
            with_daemons || session(pid.as_raw_nonzero().get().cast_unsigned()) == session(own)
        });
        found
    }

    /// Sends a signal to each descendant, parents first. A process that starts meanwhile can miss the signal.
    pub fn signal(&self, signal: Signal) {
        for pid in self.processes(true) {
            // The process may have ended by itself.
            let _ = kill_process(pid, signal);
        }
    }
}

/// Reads all processes. The table of another namespace of process IDs is of no use.
pub fn process_table(details: ProcessRefreshKind) -> Option<System> {
    if std::fs::read_link("/proc/self")
        .is_ok_and(|own| own.as_os_str() != std::process::id().to_string().as_str())
    {
        return None;
    }
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, details.without_tasks());
    Some(system)
}

/// The living processes that a test selects, and their descendants, parents first.
pub fn with_descendants(system: &System, is_root: impl Fn(&Process) -> bool) -> Vec<Pid> {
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
    living.filter_map(|it| Pid::from_raw(it.pid().as_u32().cast_signed())).collect()
}
