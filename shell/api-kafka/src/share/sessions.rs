//! The share sessions of one connection. As in Kafka, a session ends with its connection.

use std::{collections::BTreeMap, time::Instant};

use gateway::streams::NodeStreams;
use kafka::{
    Code, Failure,
    settings::group::ShareSettings,
    share::{Holder, Locks, ShareFetchRequest},
};
use stream::{GroupSettings, consume::Streams};

use super::{PartitionId, named};

// Epochs with a special meaning.
pub(super) const OPENS: i32 = 0;
pub(super) const CLOSES: i32 = -1;

/// Most share sessions of a connection. A consumer has one, and a proxy may have more.
const SESSIONS_MAX: usize = 16;
/// Most partitions of a share session.
const SESSION_PARTITIONS_MAX: usize = 16_384;
/// The size of a record that a session assumes before its first, in bytes.
const RECORD_BYTES_GUESS: u64 = 1_024;

#[derive(Default)]
pub(crate) struct ShareSessions(Vec<ShareSession>);

/// The state of one member at this node.
pub(super) struct ShareSession {
    pub(super) group: String,
    pub(super) member: String,
    /// The epoch of the next request.
    pub(super) epoch: i32,
    /// For each partition, whether the group is known to have its first offset.
    pub(super) partitions: BTreeMap<PartitionId, bool>,
    pub(super) locks: Locks,
    pub(super) settings: ShareSettings,
    /// The time of the last attempt to read the settings.
    pub(super) settings_ms: u64,
    /// See [`stream::consume::jobs::BatchBudget::record_bytes`].
    pub(super) record_bytes: u64,
    /// Number of fetches so far. Each prefers another topic.
    pub(super) fetches: usize,
    began: Instant,
}

impl ShareSession {
    /// The session's clock.
    pub(super) fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// The session for a step whose requests use `streams`.
    pub(super) fn holder<'a>(&'a mut self, streams: &'a NodeStreams) -> Holder<'a, NodeStreams> {
        let (lock_ms, clock_offset_ms) =
            (self.settings.lock_ms, self.now_ms().saturating_sub(streams.now_ms()));
        Holder { streams, group: &self.group, locks: &mut self.locks, lock_ms, clock_offset_ms }
    }
}

impl ShareSessions {
    fn position(&self, group: &str, member: &str) -> Option<usize> {
        self.0.iter().position(|session| session.group == group && session.member == member)
    }

    /// The session of a ShareFetch, with the partitions that it has from now on.
    pub(super) fn for_fetch(&mut self, request: &ShareFetchRequest) -> Result<&mut ShareSession, Failure> {
        let session = match request.share_session_epoch {
            OPENS => self.open(&request.group_id, &request.member_id)?,
            epoch => self.continued(&request.group_id, &request.member_id, epoch)?,
        };
        for (id, _) in named(&request.topics) {
            session.partitions.entry(id).or_default();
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
    fn open(&mut self, group: &str, member: &str) -> Result<&mut ShareSession, Failure> {
        let index = self.position(group, member).unwrap_or(self.0.len());
        if index == SESSIONS_MAX {
            let message =
                format!("a connection has at most {SESSIONS_MAX} share sessions; open another connection");
            return Err(Code::SHARE_SESSION_LIMIT_REACHED.because(message));
        }
        if index == self.0.len() {
            self.0.push(ShareSession {
                group: group.to_owned(),
                member: member.to_owned(),
                epoch: OPENS,
                partitions: BTreeMap::new(),
                locks: Locks::default(),
                settings: ShareSettings::of(&GroupSettings::new()),
                settings_ms: 0,
                record_bytes: RECORD_BYTES_GUESS,
                fetches: 0,
                began: Instant::now(),
            });
        }
        let session = &mut self.0[index];
        (session.epoch, session.partitions) = (OPENS + 1, BTreeMap::new());
        Ok(session)
    }

    /// The session that a request with this epoch continues or closes.
    pub(super) fn continued(
        &mut self,
        group: &str,
        member: &str,
        epoch: i32,
    ) -> Result<&mut ShareSession, Failure> {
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

    pub(super) fn remove(&mut self, group: &str, member: &str) -> Option<ShareSession> {
        self.position(group, member).map(|index| self.0.swap_remove(index))
    }

    pub(super) fn into_all(self) -> Vec<ShareSession> {
        self.0
    }
}
