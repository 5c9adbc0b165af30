//! One process of the cluster: started, stopped, killed, paused and resumed. Signals go to its process id only, and
//! only while it is this program's child and has not been waited for.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, ChildStdin, Command},
    time::timeout,
};

/// Longest time that a process may take to stop: it first answers the requests that it has accepted, and the
/// machine may be busy.
pub const STOP_WITHIN: Duration = Duration::from_secs(60);
/// Number of bytes that are shown from the end of a log.
const LAST_WORDS_BYTES: u64 = 2 * 1024;

/// Program, arguments and environment of a process.
#[derive(Clone, Debug)]
pub struct ProcessSpec {
    /// The program.
    pub program: PathBuf,
    /// The arguments.
    pub arguments: Vec<String>,
    /// Variables added to the environment.
    pub environment: Vec<(String, String)>,
    /// The file for the process's output.
    pub log: PathBuf,
}

/// A child process, which may have ended.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The process's standard input. A node stops when it is closed, so no node continues after this process has
    /// ended.
    _stdin: Option<ChildStdin>,
}

impl Process {
    /// Starts the process.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(recipe: &ProcessSpec) -> io::Result<Process> {
        let log = File::options().create(true).append(true).open(&recipe.log)?;
        let mut child = Command::new(&recipe.program)
            .args(&recipe.arguments)
            .envs(recipe.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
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

    /// Asks the process to stop, and waits. If it takes too long, it is killed. Returns whether it stopped in time.
    pub async fn stop(mut self) -> bool {
        self.signal(Signal::CONT);
        self.signal(Signal::TERM);
        let stopped = timeout(STOP_WITHIN, self.child.wait()).await.is_ok();
        if !stopped {
            self.kill().await;
        }
        stopped
    }
}

/// Returns the end of a log for a message.
pub fn last_words(log: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LAST_WORDS_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(LAST_WORDS_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        Ok(lines[lines.len().saturating_sub(3)..].join("\n"))
    };
    read().unwrap_or_default()
}
