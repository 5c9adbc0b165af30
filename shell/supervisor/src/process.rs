//! One node's process. A pipe tells the node when this process ends; the process is watched until it ends itself.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    os::unix::{fs::OpenOptionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use super::events::ProcessExit;

/// Size above which a log is started again when its node starts.
const LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Size of the end of a log that is searched for the reason of a death.
const LAST_WORDS_BYTES: u64 = 4 * 1024;
/// Maximum number of lines that are reported from it.
const LAST_WORDS_LINES: usize = 4;

/// A running node.
#[derive(Debug)]
pub struct NodeProcess {
    child: Child,
    pid: u32,
    /// The pipe to the node, which stops when the pipe closes.
    _stdin: Option<ChildStdin>,
    log: PathBuf,
    log_start: u64,
}

impl NodeProcess {
    /// Starts `quorate server` with this configuration file, logging to `log`.
    ///
    /// # Errors
    /// If the process cannot be started, or its log cannot be opened.
    pub fn start(config: &Path, log: &Path) -> io::Result<NodeProcess> {
        let (file, log_start) = open_log(log)?;
        let mut child = Command::new(std::env::current_exe()?)
            .args(["server", "--ready-json", "--exit-on-stdin-close", "--config"])
            .arg(config)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(file)
            // In a separate process group, so that Ctrl-C only reaches this process, which then stops the nodes one
            // by one.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let pid = child.id().ok_or_else(|| io::Error::other("the process ended at once"))?;
        let stdin = child.stdin.take();
        Ok(NodeProcess { child, pid, _stdin: stdin, log: log.to_owned(), log_start })
    }

    /// The process id, even after the process has ended.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The node's standard output, for the first caller.
    pub fn take_output(&mut self) -> NodeOutput {
        NodeOutput {
            lines: self.child.stdout.take().map(|stdout| BufReader::new(stdout).lines()),
            is_removed: false,
        }
    }

    /// Waits until the process ends.
    ///
    /// # Errors
    /// If the operating system cannot report it.
    pub async fn ended(&mut self) -> io::Result<ProcessExit> {
        let status = self.child.wait().await?;
        Ok(self.describe(status))
    }

    /// Sends a signal, unless the process has already been waited for: its id may then belong to another process.
    pub fn signal(&self, signal: Signal) {
        let pid = self.child.id().and_then(|pid| Pid::from_raw(pid as i32));
        if let Some(pid) = pid {
            // The process may have ended already, which is fine.
            let _ = kill_process(pid, signal);
        }
    }

    fn describe(&self, status: ExitStatus) -> ProcessExit {
        let failed = status.code().is_some_and(|code| code != 0);
        let last_words = failed.then(|| last_words(&self.log, self.log_start).ok()).flatten();
        let last_words = last_words.filter(|words| !words.is_empty());
        ProcessExit { code: status.code(), signal: status.signal(), last_words }
    }
}

/// The events that a node prints.
#[derive(Debug)]
pub struct NodeOutput {
    lines: Option<Lines<BufReader<ChildStdout>>>,
    is_removed: bool,
}

impl NodeOutput {
    /// Waits until the node is ready. It never returns if the node does not become ready, so the caller must also wait
    /// for its end.
    pub async fn ready(&mut self) {
        while let Some(event) = self.next_event().await {
            if event == "ready" {
                return;
            }
        }
        std::future::pending().await
    }

    /// Whether a node whose process has ended said that its cluster has removed it.
    pub async fn reports_removal(mut self) -> bool {
        while self.next_event().await.is_some() {}
        self.is_removed
    }

    async fn next_event(&mut self) -> Option<String> {
        let line = self.lines.as_mut()?.next_line().await.ok()??;
        let object = serde_json::from_str::<serde_json::Value>(&line).unwrap_or_default();
        let event = object["event"].as_str().unwrap_or_default();
        self.is_removed |= event == "removed";
        Some(event.to_owned())
    }
}

fn open_log(path: &Path) -> io::Result<(File, u64)> {
    let length = fs::metadata(path).map_or(0, |metadata| metadata.len());
    if length > LOG_BYTES_MAX {
        fs::remove_file(path)?;
    }
    let file = File::options().create(true).append(true).mode(0o600).open(path)?;
    let start = file.metadata()?.len();
    Ok((file, start))
}

/// The last lines that a process wrote to its log, which had `start` bytes before.
fn last_words(log: &Path, start: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(start.max(length.saturating_sub(LAST_WORDS_BYTES))))?;
    let mut bytes = Vec::new();
    file.take(LAST_WORDS_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    Ok(lines[lines.len().saturating_sub(LAST_WORDS_LINES)..].join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_words_are_those_of_the_last_process() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let log = dir.path().join("log");
        fs::write(&log, "old\n").expect("written");
        assert_eq!(last_words(&log, 4).expect("readable"), "");
        fs::write(&log, "old\na\n\nb\nc\nd\ne\n").expect("written");
        assert_eq!(last_words(&log, 4).expect("readable"), "b\nc\nd\ne");
    }
}
