//! The share sessions of one connection. As in Kafka, a session ends with its connection.

use std::collections::BTreeMap;

use stream::{GroupSettings, consume::Streams};

use super::{Holder, Locks, ShareFetchRequest};
use crate::{Code, Failure, codec::Uuid, settings::group::ShareSettings};

/// The epoch of a request that opens a session.
pub const OPENS: i32 = 0;
/// The epoch of a request that closes a session.
pub const CLOSES: i32 = -1;

/// Most share sessions of a connection. A consumer has one, and a proxy may have more.
const SESSIONS_MAX: usize = 16;
/// Most partitions of a share session.
const SESSION_PARTITIONS_MAX: usize = 16_384;
/// The size of a record that a session assumes before its first, in bytes.
const RECORD_BYTES_GUESS: u64 = 1_024;

/// A partition as requests name it.
pub type PartitionId = (Uuid, i32);

/// A monotonic clock, which begins with its session.
pub trait SessionClock {
    /// The reading, in milliseconds.
    fn now_ms(&self) -> u64;
}

/// The sessions of a connection, each with a clock of the type `C`.
#[derive(Default)]
pub struct Sessions<C>(Vec<Session<C>>);

/// The state of one member at this node.
pub struct Session<C> {
    /// The member's group.
    pub group: String,
    /// The member's ID.
    pub member: String,
    /// The epoch of the next request.
    epoch: i32,
    /// For each partition, whether the group is known to have its first offset.
    pub partitions: BTreeMap<PartitionId, bool>,
    /// The records that the member has acquired.
    pub locks: Locks,
    /// The group's settings.
    pub settings: ShareSettings,
    /// The time of the last attempt to read the settings.
    pub settings_ms: u64,
    /// See [`stream::consume::jobs::BatchBudget::record_bytes`].
    pub record_bytes: u64,
    /// Number of fetches so far. Each prefers another topic.
    pub fetches: usize,
    clock: C,
}

impl<C: SessionClock> Session<C> {
    /// The session's clock.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// The session for a step whose requests use `streams`.
    pub fn holder<'a, S: Streams>(&'a mut self, streams: &'a S) -> Holder<'a, S> {
        let (lock_ms, clock_offset_ms) =
            (self.settings.lock_ms, self.now_ms().saturating_sub(streams.now_ms()));
        Holder { streams, group: &self.group, locks: &mut self.locks, lock_ms, clock_offset_ms }
    }
}

impl<C: Default> Sessions<C> {
    fn position(&self, group: &str, member: &str) -> Option<usize> {
        self.0.iter().position(|session| session.group == group && session.member == member)
    }

    /// The session of a ShareFetch, with the partitions that it has from now on.
    pub fn for_fetch(&mut self, request: &ShareFetchRequest) -> Result<&mut Session<C>, Failure> {
        let session = match request.share_session_epoch {
            OPENS => self.open(&request.group_id, &request.member_id)?,
            epoch => self.continued(&request.group_id, &request.member_id, epoch)?,
        };
        for topic in &request.topics {
            for part in &topic.partitions {
                session.partitions.entry((topic.topic_id, part.partition_index)).or_default();
            }
        }
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                session.partitions.remove(&(topic.topic_id, *index));
            }
        }
        if session.partitions.len() > SESSION_PARTITIONS_MAX {
            session.partitions.clear();
            let message = format!(
                "a share session has at most {SESSION_PARTITIONS_MAX} partitions; subscribe to fewer"
            );
            return Err(Code::SHARE_SESSION_LIMIT_REACHED.because(message));
        }
        Ok(session)
    }

    /// A session that is opened again keeps its locks, which belong to the member.
    fn open(&mut self, group: &str, member: &str) -> Result<&mut Session<C>, Failure> {
        let index = self.position(group, member).unwrap_or(self.0.len());
        if index == SESSIONS_MAX {
            let message =
                format!("a connection has at most {SESSIONS_MAX} share sessions; open another connection");
            return Err(Code::SHARE_SESSION_LIMIT_REACHED.because(message));
        }
        if index == self.0.len() {
            self.0.push(Session {
                group: group.to_owned(),
                member: member.to_owned(),
                epoch: OPENS,
                partitions: BTreeMap::new(),
                locks: Locks::default(),
                settings: ShareSettings::of(&GroupSettings::new()),
                settings_ms: 0,
                record_bytes: RECORD_BYTES_GUESS,
                fetches: 0,
                clock: C::default(),
            });
        }
        let session = &mut self.0[index];
        (session.epoch, session.partitions) = (OPENS + 1, BTreeMap::new());
        Ok(session)
    }

    /// The session that a request with this epoch continues or closes.
    pub fn continued(&mut self, group: &str, member: &str, epoch: i32) -> Result<&mut Session<C>, Failure> {
        let invalid = || {
            Code::INVALID_SHARE_SESSION_EPOCH.because("the epoch is not the next; open a new share session")
        };
        let session = match self.position(group, member) {
            _ if epoch == OPENS => return Err(invalid()),
            Some(index) => &mut self.0[index],
            None => {
                let message = "the member has no share session on this connection; open a new share session";
                return Err(Code::SHARE_SESSION_NOT_FOUND.because(message));
            }
        };
        if epoch != CLOSES && epoch != session.epoch {
            return Err(invalid());
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(OPENS + 1);
        Ok(session)
    }

    /// Ends a session. The caller ends its locks.
    pub fn remove(&mut self, group: &str, member: &str) -> Option<Session<C>> {
        self.position(group, member).map(|index| self.0.swap_remove(index))
    }

    /// Ends all sessions.
    pub fn into_all(self) -> Vec<Session<C>> {
        self.0
    }
}
