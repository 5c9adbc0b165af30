//! The kinds of rows of streams, each with its fate in a backup.

use storage::segments::KEY_PREFIX;

/// The fate of a kind of rows in a backup and a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Records of the backup have the rows' meaning.
    BackedUp,
    /// The restore derives the rows from other records.
    Rebuilt,
    /// The restored keyspace does without the rows.
    LeftOut,
}

/// A kind of rows of streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowKind {
    /// The byte of the key after [`KEY_PREFIX`].
    pub letter: u8,
    /// The rows' content.
    pub name: &'static str,
    /// The rows' fate.
    pub treatment: Treatment,
}

const fn kind(letter: u8, name: &'static str, treatment: Treatment) -> RowKind {
    RowKind { letter, name, treatment }
}

/// All kinds of rows of streams.
pub const ROW_KINDS: &[RowKind] = &[
    kind(b'a', "aborted transactions", Treatment::BackedUp),
    kind(b'b', "blocks of record batches", Treatment::BackedUp),
    kind(b'c', "closed segments", Treatment::BackedUp),
    kind(b'd', "delayed records", Treatment::BackedUp),
    kind(b'e', "leader epochs", Treatment::Rebuilt),
    kind(b'g', "consumer groups", Treatment::BackedUp),
    kind(b'h', "clock and counters of streams", Treatment::BackedUp),
    kind(b'i', "streams of an unfinished restore", Treatment::LeftOut),
    kind(b'j', "delayed records of an unfinished restore", Treatment::LeftOut),
    kind(b'l', "partitions", Treatment::BackedUp),
    kind(b'm', "members of Kafka groups", Treatment::LeftOut),
    kind(b'n', "names of streams by ID", Treatment::Rebuilt),
    kind(b'o', "offsets and delivery attempts", Treatment::BackedUp),
    kind(b'p', "producers", Treatment::BackedUp),
    kind(b'q', "sequence numbers of producers", Treatment::BackedUp),
    kind(b'r', "marks of deleted streams", Treatment::LeftOut),
    kind(b's', "streams", Treatment::BackedUp),
    kind(b't', "timers of streams", Treatment::Rebuilt),
    kind(b'u', "progress of a restore of streams", Treatment::LeftOut),
    kind(b'w', "partitions of an unfinished restore", Treatment::LeftOut),
    kind(b'x', "producers by transactional ID", Treatment::Rebuilt),
];

impl RowKind {
    /// The kind of the row with this key; `None` if the row is not of streams, or its kind is not listed.
    pub fn of_key(key: &[u8]) -> Option<&'static RowKind> {
        let letter = key.strip_prefix(&KEY_PREFIX)?.first()?;
        ROW_KINDS.iter().find(|kind| kind.letter == *letter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_exactly_the_letters_of_the_schema() {
        let keys = include_str!("schema.rs").split("Key::new(b'").skip(1);
        let mut letters: Vec<u8> = keys.map(|rest| rest.as_bytes()[0]).collect();
        letters.push(storage::segments::block_key(0, 0)[KEY_PREFIX.len()]);
        letters.sort_unstable();
        assert_eq!(letters, Vec::from_iter(ROW_KINDS.iter().map(|kind| kind.letter)));
    }
}
