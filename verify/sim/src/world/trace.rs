//! The trace of a run, line by line: hashed, and also kept as text on request.

use std::fmt::{self, Write as _};

use types::WriteBatch;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The trace of one world. Two runs of the same seed have identical traces.
pub struct Trace {
    hash: Xxh3,
    /// Hash of the digits of all lines.
    digits: Xxh3,
    line: String,
    text: Option<String>,
    lines: u64,
    /// Whether the trace is not needed, so that no line is formatted.
    off: bool,
    /// The text that stops the run, and whether a line contained it.
    looked_for: Option<String>,
    found: bool,
}

impl Trace {
    /// Creates an empty trace. `keep` keeps the text, not only its hash.
    pub fn new(keep: bool, looked_for: Option<String>) -> Trace {
        let (line, text) = (String::new(), keep.then(String::new));
        Trace {
            hash: Xxh3::new(),
            digits: Xxh3::new(),
            line,
            text,
            lines: 0,
            off: false,
            looked_for,
            found: false,
        }
    }

    /// Creates a trace that stays empty.
    pub fn off() -> Trace {
        Trace { off: true, ..Trace::new(false, None) }
    }

    /// Whether a line contained the text looked for.
    pub fn found(&self) -> bool {
        self.found
    }

    /// Adds a line.
    pub fn line(&mut self, now_us: u64, what: fmt::Arguments<'_>) {
        if self.off {
            return;
        }
        self.line.clear();
        writeln!(self.line, "{:>5}.{:06} {what}", now_us / 1_000_000, now_us % 1_000_000)
            .expect("writing to a string succeeds");
        self.hash.update(self.line.as_bytes());
        let digits: Vec<u8> =
            self.line.bytes().filter(|byte| byte.is_ascii_digit() || *byte == b'\n').collect();
        self.digits.update(&digits);
        self.lines += 1;
        self.found |= self.looked_for.as_ref().is_some_and(|text| self.line.contains(text));
        if let Some(text) = &mut self.text {
            text.push_str(&self.line);
        }
    }

    /// Returns the hash of all lines so far.
    pub fn hash(&self) -> u128 {
        self.hash.digest128()
    }

    /// Returns the hash of the digits of all lines. Two builds that behave alike have the same digest, even if their
    /// identifiers and messages are worded differently.
    pub fn digest(&self) -> u128 {
        self.digits.digest128()
    }

    /// Returns the text, if the trace kept it.
    pub fn take_text(&mut self) -> Option<String> {
        self.text.take()
    }
}

/// Placeholder for bytes that are too long for a trace line. The bytes are hashed only if the line is written.
pub struct Content<F>(pub F);

impl<B: AsRef<[u8]>, F: Fn() -> B> fmt::Display for Content<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "content {}", xxh3_64((self.0)().as_ref()))
    }
}

/// Returns the data that a batch writes, for [`Content`].
pub fn entry_data(batch: &WriteBatch) -> Vec<u8> {
    let entries = batch.groups.iter().flat_map(|group| &group.entries);
    entries.flat_map(|entry| entry.data.iter().copied()).collect()
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trace").field("lines", &self.lines).finish_non_exhaustive()
    }
}
