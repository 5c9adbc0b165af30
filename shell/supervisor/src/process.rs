//! One process of a cluster: started, stopped, killed, paused and resumed. Signals go to its process id only, and
//! only while it is this program's child and has not been waited for.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    process::{ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};

/// Number of bytes that are shown from the end of a log.
const LAST_WORDS_BYTES: u64 = 4 * 1024;

/// A child process, which may have ended.
#[derive(Debug)]
pub struct Process {
    pub(crate) child: Child,
    /// The process's standard input. A node stops when it is closed, so no node continues after this process has
    /// ended.
    _stdin: Option<ChildStdin>,
}

impl Process {
    /// Starts the process.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Process> {
        let mut child = command
            .stdin(Stdio::piped())
            // The process gets its own process group, so that Ctrl-C only reaches this program, which then ends the
            // nodes one by one.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        Ok(Process { child, _stdin: stdin })
    }

    /// Returns the process ID; `None` after the process has been waited for.
    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        let pid = self.child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // The process may have ended by itself; then there is nothing to signal.
            let _ = kill_process(pid, signal);
        }
    }

    /// Returns the exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Kills the process and waits for its end.
    pub async fn kill(mut self) {
        // This only fails if the process has ended.
        let _ = self.child.kill().await;
    }

    /// Asks the process to stop, and waits. It is killed when `deadline` completes. Returns whether it stopped in time.
    pub async fn stop(mut self, deadline: impl Future) -> bool {
        self.signal(Signal::TERM);
        tokio::select! {
            biased;
            _ = self.child.wait() => return true,
            _ = deadline => self.kill().await,
        }
        false
    }
}

/// Returns the last `count` lines of a log after its first `start` bytes, or nothing if the log cannot be read.
pub fn last_words(log: &Path, start: u64, count: usize) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(start.max(length.saturating_sub(LAST_WORDS_BYTES))))?;
        let mut bytes = Vec::new();
        file.take(LAST_WORDS_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        Ok(lines[lines.len().saturating_sub(count)..].join("\n"))
    };
    read().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_words_are_those_of_the_last_process() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = dir.path().join("log");
        std::fs::write(&log, "old\n").expect("written");
        assert_eq!(last_words(&log, 4, 4), "");
        std::fs::write(&log, "old\na\n\nb\nc\nd\ne\n").expect("written");
        assert_eq!(last_words(&log, 4, 4), "b\nc\nd\ne");
    }
}
