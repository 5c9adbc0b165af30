//! A command, and all processes that it starts.
//!
//! The command stays in this process's group, so that it keeps the terminal. This process adopts the command's orphans,
//! and must have no other children.

use std::{collections::BTreeSet, io, process::Command};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::signal::unix::{self, SignalKind};

/// The processes below this process.
pub struct Descendants {
    command: Pid,
    /// The end of the command itself.
    status: Option<WaitStatus>,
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
        Ok(Descendants { command: Pid::from_child(&command.spawn()?), status: None, child_signals })
    }

    /// Waits for the end of the command, and with `all` for the end of every descendant. Returns the command's status.
    pub async fn ended(&mut self, all: bool) -> WaitStatus {
        loop {
            let is_any_left = self.reap();
            match self.status {
                Some(status) if !(all && is_any_left) => return status,
                _ => self.child_signals.recv().await,
            };
        }
    }

    /// Collects the children that have ended. Returns whether others are left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command => self.status = Some(status),
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Sends a signal to each descendant, parents first. A process that starts meanwhile can miss the signal.
    pub fn signal(&self, signal: Signal) {
        let Ok(mut system) = System::new() else {
            // Without the table of processes, only the command is known.
            let _ = self.status.is_none().then(|| kill_process(self.command, signal));
            return;
        };
        system.refresh_processes_specifics(
            ProcessesToUpdate::All,
            true,
            ProcessRefreshKind::nothing().without_tasks(),
        );
        let mut generation = BTreeSet::from([sysinfo::Pid::from_u32(std::process::id())]);
        while !generation.is_empty() {
            let children = system
                .processes()
                .values()
                .filter(|it| it.parent().is_some_and(|it| generation.contains(&it)));
            generation = children.map(sysinfo::Process::pid).collect();
            for pid in generation.iter().filter_map(|pid| Pid::from_raw(pid.as_u32().cast_signed())) {
                // The process may have ended by itself.
                let _ = kill_process(pid, signal);
            }
        }
    }
}
