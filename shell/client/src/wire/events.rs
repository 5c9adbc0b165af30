//! Decoder of server-sent events, for the part of the format that nodes use (WHATWG HTML, section 9.2.6).

use serde_json::Value;

use super::RemoteProblem;
use crate::{Applied, Degraded};

/// Longest event: the largest revision in base64, with space for the JSON around it.
const EVENT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The watch begins.
    Started {
        /// The first revision that it includes.
        from: u64,
        /// Receipt of the serving node, as JSON.
        receipt: Value,
    },
    /// Changes of one revision.
    Changes {
        /// The revision.
        revision: u64,
        /// The changes, as the node sent them.
        data: Value,
    },
    /// Everything up to a revision was delivered.
    Progress {
        /// The revision, which is included.
        revision: u64,
    },
    /// The watch has ended with an error.
    Problem(Box<RemoteProblem>),
    /// An event of a newer version, a comment, or a change of [`EventParser::degraded`].
    Unknown,
}

/// Splits received bytes into events.
#[derive(Debug, Default)]
pub struct EventParser {
    bytes: Vec<u8>,
    /// Position from which to search for the end of the next event.
    looked: usize,
    degraded: Option<Degraded>,
    last_id: Option<String>,
}

impl EventParser {
    /// Adds received bytes. Returns false if an event is too long.
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() <= EVENT_BYTES_MAX
    }

    /// The next complete event.
    pub fn next_event(&mut self) -> Option<Event> {
        let block = self.next_block()?;
        if let Some(id) = block.field("id") {
            self.last_id = Some(id.to_owned());
        }
        match block.field("event") {
            Some("degraded") => {
                self.degraded = block.field("data").and_then(|data| serde_json::from_str(data).ok())
            }
            Some("restored") => self.degraded = None,
            _ => {}
        }
        Some(event(&block))
    }

    /// The last ID of an event, which is the watch's position.
    pub fn position(&self) -> Option<&str> {
        self.last_id.as_deref()
    }

    /// Set between the events `degraded` and `restored`, while the node receives no changes.
    pub fn degraded(&self) -> Option<&Degraded> {
        self.degraded.as_ref()
    }

    pub(crate) fn next_block(&mut self) -> Option<Block> {
        let end = self.bytes[self.looked..].windows(2).position(|pair| pair == b"\n\n");
        let Some(end) = end.map(|end| self.looked + end) else {
            self.looked = self.bytes.len().saturating_sub(1);
            return None;
        };
        self.looked = 0;
        let block: Vec<u8> = self.bytes.drain(..end + 2).collect();
        Some(Block(String::from_utf8_lossy(&block).into_owned()))
    }
}

/// The lines of one event.
pub(crate) struct Block(String);

impl Block {
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The problem, if this event ends its stream with an error.
    pub fn problem(&self) -> Option<Box<RemoteProblem>> {
        self.field("event").filter(|name| *name == "error")?;
        let text = self.field("data")?;
        let unknown = |_| RemoteProblem::new("UNKNOWN", Applied::NotApplied, text);
        Some(Box::new(serde_json::from_str(text).unwrap_or_else(unknown)))
    }
}

fn event(block: &Block) -> Event {
    if let Some(problem) = block.problem() {
        return Event::Problem(problem);
    }
    let (Some(name), Some(text)) = (block.field("event"), block.field("data")) else { return Event::Unknown };
    let Ok(mut data) = serde_json::from_str::<Value>(text) else { return Event::Unknown };
    let number = |name: &str| data[name].as_u64();
    match (name, number("revision"), number("from_revision")) {
        ("started", _, Some(from)) => Event::Started { from, receipt: data["receipt"].take() },
        ("changes", Some(revision), _) => Event::Changes { revision, data },
        ("progress", Some(revision), _) => Event::Progress { revision },
        _ => Event::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_whole_however_the_bytes_are_cut() {
        let text = "event: started\nid: 4\ndata: {\"from_revision\":5}\n\n:\n\nevent: changes\nid: 5\ndata: {\"revision\":5}\n\n\
                    event: progress\nid: 9\ndata: {\"revision\":9}\n\nevent: new\ndata: {}\n\n";
        let expected = [
            Event::Started { from: 5, receipt: Value::Null },
            Event::Unknown,
            Event::Changes { revision: 5, data: serde_json::json!({"revision": 5}) },
            Event::Progress { revision: 9 },
            Event::Unknown,
        ];
        for size in [1, 2, 3, 7, 1_000] {
            let (mut parser, mut found) = (EventParser::default(), Vec::new());
            for piece in text.as_bytes().chunks(size) {
                assert!(parser.push(piece));
                found.extend(std::iter::from_fn(|| parser.next_event()));
            }
            assert_eq!(found, expected, "pieces of {size}");
        }
    }

    #[test]
    fn the_last_event_says_why() {
        let mut parser = EventParser::default();
        parser.push(b"event: error\ndata: {\"code\":\"COMPACTED\",\"applied\":\"not_applied\",\"detail\":\"gone\"}\n\n");
        let Some(Event::Problem(problem)) = parser.next_event() else { panic!("a problem") };
        assert_eq!((problem.code.as_str(), problem.detail.as_str()), ("COMPACTED", "gone"));
    }
}
