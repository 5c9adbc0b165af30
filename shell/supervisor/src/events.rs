//! Events of the supervisor, printed for people or as JSON.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anstyle::{AnsiColor, Style};
use serde_json::json;
use spelling::printable;

/// Result of a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessExit {
    /// Exit code, if it exited.
    pub code: Option<i32>,
    /// Signal number, if one killed it.
    pub signal: Option<i32>,
    /// The last lines of its log, if it failed by itself.
    pub last_words: Option<String>,
}

/// Kinds of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Its process was started.
    Starting,
    /// The node serves requests.
    Ready {
        /// Number of earlier starts.
        restarts: u32,
    },
    /// The process ended unexpectedly.
    Exited {
        /// Result of the process.
        ended: ProcessExit,
        /// Time until the restart; `None` if there is none.
        restart_in: Option<Duration>,
    },
    /// The node failed to start too often, and is not restarted.
    GaveUp {
        /// Number of consecutive failed starts.
        failures: u32,
    },
    /// The process was requested to stop.
    Stopping,
    /// The process has stopped as requested.
    Stopped,
    /// The cluster has removed the node, and its process has ended.
    Removed,
}

/// An event of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The node.
    pub node: u16,
    /// Id of its process, if there is one.
    pub pid: Option<u32>,
    /// Address of its HTTP API.
    pub http: SocketAddr,
    /// Its configuration file, with which `quorate server` can start it manually.
    pub config: PathBuf,
    /// The event.
    pub what: EventKind,
}

const GREEN: Style = AnsiColor::Green.on_default().bold();
const RED: Style = AnsiColor::Red.on_default().bold();
const DIM: Style = Style::new().dimmed();

impl Event {
    /// The event as one JSON object, which always has `event`, `node`, `pid` and `http`.
    pub fn json(&self) -> serde_json::Value {
        let mut json = json!({
            "event": self.name(),
            "node": self.node,
            "pid": self.pid,
            "http": format!("http://{}", self.http),
            "config": self.config.display().to_string(),
        });
        match &self.what {
            EventKind::Ready { restarts } => json["restarts"] = json!(restarts),
            EventKind::Exited { ended, restart_in } => {
                json["code"] = json!(ended.code);
                json["signal"] = json!(ended.signal);
                json["error"] = json!(ended.last_words);
                json["restart_in_ms"] = json!(restart_in.map(|delay| delay.as_millis() as u64));
            }
            EventKind::GaveUp { failures } => json["failures"] = json!(failures),
            EventKind::Starting | EventKind::Stopping | EventKind::Stopped | EventKind::Removed => {}
        }
        json
    }

    /// The event's name in JSON.
    pub fn name(&self) -> &'static str {
        match self.what {
            EventKind::Starting => "starting",
            EventKind::Ready { .. } => "ready",
            EventKind::Exited { .. } => "exited",
            EventKind::GaveUp { .. } => "gave_up",
            EventKind::Stopping => "stopping",
            EventKind::Stopped => "stopped",
            EventKind::Removed => "removed",
        }
    }

    /// The event as a line of text; `None` if it is irrelevant for people. It contains colours, which are removed
    /// when it is not printed to a terminal.
    pub fn line(&self) -> Option<String> {
        let node = self.node;
        let pid = self.pid.map(|pid| format!(" {DIM}(pid {pid}){DIM:#}")).unwrap_or_default();
        match &self.what {
            EventKind::Ready { restarts: 0 } => {
                Some(format!("node {node} is {GREEN}ready{GREEN:#} on http://{}{pid}", self.http))
            }
            EventKind::Ready { .. } => {
                Some(format!("node {node} is {GREEN}ready{GREEN:#} again on http://{}{pid}", self.http))
            }
            EventKind::Exited { ended, restart_in } => {
                let then = match restart_in {
                    Some(delay) if *delay < Duration::from_millis(500) => "starting it again".to_owned(),
                    Some(delay) => format!("starting it again in {:.1} s", delay.as_secs_f64()),
                    None => format!("it stays down; to start it: {}", self.command()),
                };
                let words = ended.last_words.as_deref().unwrap_or_default();
                let words: String = words.lines().map(|line| format!("\n    {}", printable(line))).collect();
                Some(format!("node {node} {RED}died{RED:#}: {}{pid}; {then}{words}", ended.how()))
            }
            EventKind::GaveUp { failures } => Some(format!(
                "node {node} {RED}cannot start{RED:#}: it failed {failures} times in a row, and is not restarted; \
                 the other nodes continue; to try again: {}",
                self.command()
            )),
            EventKind::Stopped => Some(format!("node {node} stopped")),
            EventKind::Removed => Some(format!("node {node} was removed from the cluster")),
            EventKind::Starting | EventKind::Stopping => None,
        }
    }
}

impl Event {
    /// The command that starts the node manually.
    fn command(&self) -> String {
        format!("quorate server --config {}", printable(&self.config.to_string_lossy()))
    }
}

impl ProcessExit {
    fn how(&self) -> String {
        match (self.code, self.signal) {
            (_, Some(9)) => "killed (SIGKILL)".to_owned(),
            (_, Some(15)) => "terminated (SIGTERM)".to_owned(),
            (_, Some(6)) => "aborted (SIGABRT)".to_owned(),
            (_, Some(signal)) => format!("killed by signal {signal}"),
            (Some(code), None) => format!("exit code {code}"),
            (None, None) => "for an unknown reason".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_has_the_four_fields() {
        let ended = ProcessExit { code: None, signal: Some(9), last_words: None };
        for what in [
            EventKind::Starting,
            EventKind::Ready { restarts: 1 },
            EventKind::Exited { ended, restart_in: Some(Duration::from_millis(100)) },
            EventKind::GaveUp { failures: 5 },
            EventKind::Stopping,
            EventKind::Stopped,
            EventKind::Removed,
        ] {
            let event = Event {
                node: 1,
                pid: Some(7),
                http: "127.0.0.1:7401".parse().expect("valid"),
                config: "d/node-1.toml".into(),
                what,
            };
            let json = event.json();
            for field in ["event", "node", "pid", "http"] {
                assert!(!json[field].is_null(), "{field} of {json}");
            }
        }
    }
}
