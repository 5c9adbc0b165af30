//! Detects chains of reads, in which each reads a key that the previous value named. A pipeline needs only one
//! round trip for them.

/// Length of the part of a value that is searched for keys. Names are usually near the start, and a long value is
/// not worth the copy.
const LOOKED_AT_BYTES_MAX: usize = 4 * 1024;
/// Pause that ends a chain.
const PAUSE_MS_MAX: u64 = 1_000;

/// The current chain of a client.
#[derive(Debug, Default)]
pub(super) struct Chain {
    answer: Vec<u8>,
    at_ms: u64,
    /// Number of consecutive reads, where the value of each named the key of the next.
    pub(super) depth: u64,
}

impl Chain {
    /// Records that a key was read and had this value.
    pub(super) fn read(&mut self, now_ms: u64, key: &[u8], value: &[u8]) {
        let continues = now_ms <= self.at_ms + PAUSE_MS_MAX && names(&self.answer, key);
        self.depth = if continues { self.depth + 1 } else { 1 };
        self.at_ms = now_ms;
        self.answer.clear();
        self.answer.extend_from_slice(&value[..value.len().min(LOOKED_AT_BYTES_MAX)]);
    }
}

/// Whether a value contains the key, or the part after its last slash, as a separate word.
fn names(answer: &[u8], key: &[u8]) -> bool {
    let last = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte >= 0x80;
    let Some(first) = last.first() else { return false };
    memchr::memchr_iter(*first, answer).any(|at| {
        !answer[..at].last().is_some_and(is_word)
            && answer[at..].strip_prefix(last).is_some_and(|after| !after.first().is_some_and(is_word))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_is_reads_of_what_was_named() {
        let mut chain = Chain::default();
        let mut depth = |now_ms, key: &str, value: &str| {
            chain.read(now_ms, key.as_bytes(), value.as_bytes());
            chain.depth
        };
        assert_eq!(depth(0, "feed/ann", r#"{"posts": [7, 18]}"#), 1);
        assert_eq!(depth(10, "post/7", r#"{"author": "bob"}"#), 2);
        assert_eq!(depth(20, "user/bob", "Bob"), 3);
        assert_eq!(depth(30, "user/bo", "list/1"), 1);
        assert_eq!(depth(40, "list/1", "list/2"), 2);
        assert_eq!(depth(40 + PAUSE_MS_MAX + 1, "list/2", ""), 1);
        assert_eq!(depth(2_000, "other/", ""), 1);
    }

    #[test]
    fn part_of_a_word_is_no_name() {
        for (answer, key, named) in
            [("18", "post/8", false), ("8", "post/8", true), ("a8 8", "8", true), ("", "8", false)]
        {
            assert_eq!(names(answer.as_bytes(), key.as_bytes()), named, "{answer} {key}");
        }
    }
}
