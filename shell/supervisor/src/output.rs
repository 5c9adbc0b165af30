//! The output of a node's process: its events and its log.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::ChildStdout,
};

/// Size above which a log is started again when its node starts.
const LOG_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The events that a node prints.
#[derive(Debug)]
pub struct NodeOutput {
    lines: Option<Lines<BufReader<ChildStdout>>>,
    is_removed: bool,
}

impl NodeOutput {
    /// Reads the events from a process's standard output.
    pub fn new(stdout: Option<ChildStdout>) -> NodeOutput {
        NodeOutput { lines: stdout.map(|stdout| BufReader::new(stdout).lines()), is_removed: false }
    }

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

/// Opens a log for appending, and returns it with its length.
pub fn open_log(path: &Path) -> io::Result<(File, u64)> {
    let length = fs::metadata(path).map_or(0, |metadata| metadata.len());
    if length > LOG_BYTES_MAX {
        fs::remove_file(path)?;
    }
    let file = File::options().create(true).append(true).mode(0o600).open(path)?;
    let start = file.metadata()?.len();
    Ok((file, start))
}
