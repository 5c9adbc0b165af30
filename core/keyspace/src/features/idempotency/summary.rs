//! The idempotency clock, and the two queues in whose order a group forgets its keys.

use storage::{ReadRows, StoreError};
use types::{GroupId, limits::RESERVED_KEY_PREFIX, rows::RaftRow};

use super::{damaged, expiry::Retention};

/// The queue of a key. Each kind has its own, so that a flood of short-lived keys neither evicts the other keys nor
/// waits behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// Keys that a client library made.
    Automatic,
    /// Keys that a program chose, keys from a backup, and all keys from below cluster version 9.
    Chosen,
}

impl KeyKind {
    /// Both kinds, in the order of their rows.
    pub const ALL: [KeyKind; 2] = [KeyKind::Automatic, KeyKind::Chosen];

    pub fn row(self) -> RaftRow {
        match self {
            KeyKind::Automatic => RaftRow::AutomaticKeyOrder,
            KeyKind::Chosen => RaftRow::IdempotencyOrder,
        }
    }
}

/// A row of a queue.
pub(super) struct QueuedKey<'a> {
    /// Index of the entry that used the key.
    pub index: u64,
    pub key: &'a [u8],
    /// The idempotency clock at that entry.
    pub used_ms: u64,
}

impl<'a> QueuedKey<'a> {
    pub fn decode(group: GroupId, row_key: &'a [u8], value: &[u8]) -> Result<QueuedKey<'a>, StoreError> {
        let parts = row_key[RESERVED_KEY_PREFIX.len() + 1..].split_first_chunk();
        let (index, key) = parts.ok_or_else(|| damaged(group, "it has no index"))?;
        let used = value.try_into().map_err(|_| damaged(group, "it has no time"))?;
        Ok(QueuedKey { index: u64::from_be_bytes(*index), key, used_ms: u64::from_le_bytes(used) })
    }
}

/// Totals of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Queue {
    pub keys: u64,
    /// No stored key's entry is before this index, and no forgotten key's entry is after it.
    pub front_index: u64,
    /// Time of the oldest key's first use.
    pub oldest_ms: u64,
    /// Whether the last forgotten key was younger than promised.
    pub is_cut: bool,
}

/// Summary of a group's idempotency keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The idempotency clock, in milliseconds.
    pub(super) now_ms: u64,
    chosen: Queue,
    /// `None` until the group applies an entry of cluster version 9.
    automatic: Option<Queue>,
    /// Whether an entry has used a key with an owner. Other groups need no search for overlapping keys.
    pub(super) has_owners: bool,
}

impl Summary {
    /// Reads a group's summary.
    ///
    /// # Errors
    /// If the store cannot be read, or the record is invalid.
    pub fn of(rows: &dyn ReadRows, group: GroupId) -> Result<Summary, StoreError> {
        let Some(row) = rows.get(group, &Summary::key())? else { return Ok(Summary::default()) };
        Summary::decode(&row.value).ok_or_else(|| damaged(group, "the clock has another length"))
    }

    /// The summary with its clock advanced.
    pub fn after(self, elapsed_ms: u64) -> Summary {
        Summary { now_ms: self.now_ms.saturating_add(elapsed_ms), ..self }
    }

    /// Number of keys with a record.
    pub fn keys(&self) -> u64 {
        self.chosen.keys + self.queue(KeyKind::Automatic).keys
    }

    /// Number of the chosen keys among them. A limit counts each kind separately.
    pub fn chosen_keys(&self) -> u64 {
        self.chosen.keys
    }

    /// Whether a limit of `keys_max` has forgotten chosen keys before their time, or is about to.
    pub fn cuts_chosen_keys(&self, keys_max: u64) -> bool {
        self.chosen.is_cut || self.chosen.keys > keys_max
    }

    /// Whether a key can be forgotten, and is `slack_ms` older than that needs.
    pub fn is_overdue(&self, retention: Retention, slack_ms: u64) -> bool {
        KeyKind::ALL.into_iter().any(|kind| {
            retention.forgets(kind, self.queue(kind).keys, self.age_ms(kind).saturating_sub(slack_ms))
        })
    }

    /// The age up to which all keys have their records, if a limit has made it less than the promised time.
    pub fn short_window_ms(&self, retention: Retention) -> Option<u64> {
        let was_full = self.automatic.is_none() && self.chosen.keys == retention.former_keys_max();
        let is_short = |kind: &KeyKind| {
            let queue = self.queue(*kind);
            queue.keys > 0 && (queue.is_cut || was_full) && self.age_ms(*kind) < retention.promised_ms(*kind)
        };
        KeyKind::ALL.into_iter().filter(is_short).map(|kind| self.age_ms(kind)).min()
    }

    /// Upper bound for the indexes of the entries whose chosen keys were forgotten.
    pub(crate) fn forgotten_chosen_index(&self) -> u64 {
        self.chosen.front_index
    }

    /// Index of the last entry whose automatic key was forgotten.
    pub(crate) fn forgotten_automatic_index(&self) -> u64 {
        self.queue(KeyKind::Automatic).front_index
    }

    /// Changes to the format of cluster version 9 at the first entry of that version.
    pub(super) fn adopt(&mut self, retention: Retention) {
        if retention.automatic.is_some() && self.automatic.is_none() {
            self.automatic = Some(Queue::default());
            self.chosen.is_cut = self.chosen.keys == retention.former_keys_max();
        }
    }

    /// Whether these limits come from a leader that has not learned of the upgrade, although its predecessor had.
    pub(super) fn is_newer_than(&self, retention: Retention) -> bool {
        self.automatic.is_some() && retention.automatic.is_none()
    }

    pub(super) fn queue(&self, kind: KeyKind) -> Queue {
        match kind {
            KeyKind::Automatic => self.automatic.unwrap_or_default(),
            KeyKind::Chosen => self.chosen,
        }
    }

    pub(super) fn queue_mut(&mut self, kind: KeyKind) -> &mut Queue {
        match kind {
            KeyKind::Automatic => self.automatic.get_or_insert_default(),
            KeyKind::Chosen => &mut self.chosen,
        }
    }

    /// Records a queue's oldest key. The front of the automatic keys stays at the last forgotten key, which
    /// reconciliation needs to know.
    pub(super) fn set_oldest(&mut self, kind: KeyKind, index: u64, used_ms: u64) {
        self.queue_mut(kind).oldest_ms = used_ms;
        if kind == KeyKind::Chosen {
            self.chosen.front_index = index;
        }
    }

    /// Age of a queue's oldest key.
    pub(super) fn age_ms(&self, kind: KeyKind) -> u64 {
        self.now_ms.saturating_sub(self.queue(kind).oldest_ms)
    }

    pub(super) fn key() -> Vec<u8> {
        RaftRow::IdempotencyClock.key(&[])
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let half = |first: u64, queue: Queue| {
            [first, queue.keys, queue.front_index, queue.oldest_ms].map(u64::to_le_bytes)
        };
        let first = half(self.now_ms, self.chosen);
        let Some(automatic) = self.automatic else { return first.concat() };
        let flags = u64::from(self.chosen.is_cut)
            | u64::from(automatic.is_cut) << 1
            | u64::from(self.has_owners) << 2;
        [first, half(flags, automatic)].as_flattened().concat()
    }

    fn decode(bytes: &[u8]) -> Option<Summary> {
        let half = |numbers: &[[u8; 8]; 4]| {
            let [first, keys, front_index, oldest_ms] = numbers.map(u64::from_le_bytes);
            (first, Queue { keys, front_index, oldest_ms, is_cut: false })
        };
        let (numbers, []) = bytes.as_chunks::<8>() else { return None };
        let ((now_ms, mut chosen), second) = match numbers.as_chunks::<4>() {
            ([first], []) => (half(first), None),
            ([first, second], []) => (half(first), Some(half(second))),
            _ => return None,
        };
        chosen.is_cut = second.is_some_and(|(cuts, _)| cuts & 1 != 0);
        let automatic = second.map(|(cuts, queue)| Queue { is_cut: cuts & 2 != 0, ..queue });
        let has_owners = second.is_some_and(|(flags, _)| flags & 4 != 0);
        Some(Summary { now_ms, chosen, automatic, has_owners })
    }
}
