//! Watches of shards that no replica serves here. Each watch repeats one [waiting read](super::change_reads).
//!
//! Guarantee G-WATCH holds because only this node keeps the watch's position. A page states the revisions that it
//! covers, so any replica can answer, and a repeated page changes nothing. A request for progress is a second read,
//! which does not wait. A long revision arrives in [parts](super::parts).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use types::{ErrorCode, GroupId, Now, Problem};

use super::{
    WatchEvent, Watches,
    parts::JoinedParts,
    registry::{PROGRESS_MS, Watcher},
};
use crate::{
    api::{
        Op, Reply, ReplyBody, Request,
        replica::{ChangeRead, Paging, ReplicaAnswer, ReplicaOp, RevisionPart},
    },
    outbox::Outbox,
    problems,
    request::{Origin, Submission, WatchRead},
};

/// Longest wait of a read for changes, in milliseconds. A lost message delays a watch by about a second more.
const WAIT_MS: u64 = 2_000;
/// Timeout of a read with all its attempts, in milliseconds.
const READ_TIMEOUT_MS: u64 = 6_000;
/// Pause after a failed read, in milliseconds.
const PAUSE_MS: u64 = 100;
/// Most watches that begin a read in one poll, so that the watches of a leaving replica do not overflow a link.
const READS_PER_POLL_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct RemoteWatches {
    watches: BTreeMap<u64, RemoteWatch>,
    /// Time and token of each watch that may need a read.
    due: BTreeSet<(u64, u64)>,
    /// Results that wait for the end of the poll.
    results: Vec<(WatchRead, Result<Reply, Problem>)>,
    last_number: u64,
}

impl RemoteWatches {
    pub(super) fn is_idle(&self) -> bool {
        self.results.is_empty() && self.due.is_empty()
    }
}

#[derive(Debug)]
struct RemoteWatch {
    /// Tells the watch from an earlier watch with the same token.
    number: u64,
    group: GroupId,
    watcher: Watcher,
    /// Highest revision of the replicas that have served the watch.
    revision: u64,
    /// Whether the read for changes is under way.
    is_reading: bool,
    /// Whether a read for progress is under way.
    is_asking: bool,
    /// The revision at the watch's position, if it is long.
    long: Option<Box<JoinedParts>>,
}

impl RemoteWatches {
    /// Continues a watch that a replica has served up to `revision`, or that has not begun.
    pub fn insert(&mut self, group: GroupId, token: u64, watcher: Watcher, revision: u64) {
        if watcher.position.is_some() {
            types::mark!("watch_left_replica");
        }
        self.last_number += 1;
        let number = self.last_number;
        self.watches.insert(
            token,
            RemoteWatch { number, group, watcher, revision, is_reading: false, is_asking: false, long: None },
        );
        self.due.insert((0, token));
    }

    /// A watch that may need a read once the caller has changed it.
    pub fn visit(&mut self, token: u64) -> Option<&mut Watcher> {
        let watch = self.watches.get_mut(&token)?;
        self.due.insert((0, token));
        Some(&mut watch.watcher)
    }

    pub fn remove(&mut self, token: u64) {
        self.watches.remove(&token);
    }

    /// Removes the watches of a group, and returns them with their tokens.
    pub fn end_group(&mut self, group: GroupId) -> Vec<(u64, Watcher)> {
        let ended = self.watches.extract_if(.., |_, watch| watch.group == group);
        ended.map(|(token, watch)| (token, watch.watcher)).collect()
    }
}

impl Watches {
    /// Keeps the result of a read for [`Watches::serve_remote`].
    pub(crate) fn on_page(&mut self, read: WatchRead, result: Result<Reply, Problem>) {
        self.remote.results.push((read, result));
    }

    /// Sends the events of the pages that have arrived. Returns the next reads.
    pub(crate) fn serve_remote(&mut self, now: Now, out: &mut Outbox) -> Vec<Submission> {
        for (WatchRead { token, number, asks }, result) in std::mem::take(&mut self.remote.results) {
            let Some(watch) = self.remote.watches.get_mut(&token).filter(|watch| watch.number == number)
            else {
                continue;
            };
            watch.is_reading &= asks > 0;
            watch.is_asking &= asks == 0;
            self.remote.due.insert((if result.is_ok() { 0 } else { now.mono_ms + PAUSE_MS }, token));
            match result {
                Ok(reply) => watch.take_page(now.mono_ms, asks, reply, |event| out.notify(token, event)),
                Err(problem) => {
                    if let Some(problem) = watch.reason_to_end(problem) {
                        out.end_watch(token, &watch.watcher.request.keyspace, problem);
                        self.remove(token);
                    }
                }
            }
        }
        let mut reads = Vec::new();
        while reads.len() < READS_PER_POLL_MAX
            && let Some(&(at_ms, token)) = self.remote.due.first()
            && at_ms <= now.mono_ms
        {
            self.remote.due.pop_first();
            let Some(watch) = self.remote.watches.get_mut(&token).filter(|watch| watch.watcher.credit > 0)
            else {
                continue;
            };
            if !std::mem::replace(&mut watch.is_reading, true) {
                reads.push(watch.read(now, token, 0));
            }
            let asks = watch.watcher.asked;
            let can_ask = watch.watcher.position.is_some() && watch.long.is_none();
            if asks > 0 && can_ask && !std::mem::replace(&mut watch.is_asking, true) {
                reads.push(watch.read(now, token, asks));
            }
        }
        reads
    }
}

impl RemoteWatch {
    /// The next read, which answers `asks` requests for progress.
    fn read(&self, now: Now, token: u64, asks: u32) -> Submission {
        let Watcher { request: watched, position, known, credit, .. } = &self.watcher;
        let wait_ms = match position {
            Some(position) if asks == 0 && position - 1 > *known => PROGRESS_MS,
            Some(_) if asks == 0 => WAIT_MS,
            _ => 0,
        };
        let (range, from, bytes_max) = (watched.range(), position.or(watched.from), credit.unsigned_abs());
        let mut read = ChangeRead {
            range,
            from,
            prev: watched.prev,
            outline: watched.outline,
            bytes_max,
            wait_ms,
            paging: Paging::BeforeLong,
        };
        if let Some(long) = &self.long {
            (read.range.start, read.bytes_max, read.paging) = (long.rest.clone(), 1, Paging::Part);
            read.prev &= long.prev_room.is_some();
        }
        let mut request = Request::new(watched.keyspace.clone(), Op::Replica(ReplicaOp::Changes(read)));
        if position.is_none() {
            request.options.session = watched.session.clone();
        }
        let origin = Origin::Watch(WatchRead { token, number: self.number, asks });
        Submission {
            group: Some(self.group),
            ..Submission::new(origin, request, now.mono_ms + READ_TIMEOUT_MS)
        }
    }

    fn take_page(&mut self, now_ms: u64, asks: u32, reply: Reply, mut notify: impl FnMut(WatchEvent)) {
        let (from, mut next, revisions, mut is_next_long) = match reply.body {
            ReplyBody::Replica(ReplicaAnswer::Changes { from, next, revisions, is_next_long }) => {
                (from, next, revisions, is_next_long)
            }
            ReplyBody::Replica(ReplicaAnswer::Part(part)) => return self.take_part(*part, notify),
            _ => return,
        };
        types::mark!("remote_watch_page");
        self.revision = self.revision.max(reply.receipt.revision.unwrap_or(0));
        let watcher = &mut self.watcher;
        if watcher.position.is_none() {
            watcher.begin(from, now_ms);
            notify(WatchEvent::Started { from, receipt: Box::new(reply.receipt) });
        }
        let Some(position) = watcher.position.filter(|position| from <= *position) else { return };
        for revision in revisions.into_iter().filter(|one| one.revision >= position) {
            // The page of the other read has used the credit.
            if watcher.credit <= 0 {
                (next, is_next_long) = (revision.revision, false);
                break;
            }
            notify(watcher.change(revision));
        }
        types::planted!(if types::Planted::RemoteWatchSkips.is_planted() {
            next = next.max(self.revision + 1);
        });
        watcher.position = Some(position.max(next));
        self.long.take_if(|long| long.revision < next);
        if is_next_long && position <= next && self.long.is_none() {
            self.long = Some(Box::new(JoinedParts::new(next, watcher.request.range().start)));
        }
        let revision = self.revision;
        (0..asks).map_while(|_| watcher.reached(now_ms, revision)).for_each(&mut notify);
        if let Some(progress) = watcher.progress(now_ms) {
            notify(progress);
        }
    }

    fn take_part(&mut self, part: RevisionPart, mut notify: impl FnMut(WatchEvent)) {
        // Without credit, the part is read again later.
        let long = self.long.as_mut().filter(|_| self.watcher.credit > 0);
        if let Some(revision) = long.and_then(|long| long.join(part)) {
            (self.long, self.watcher.position) = (None, Some(revision.revision + 1));
            notify(self.watcher.change(Arc::new(revision)));
        }
    }

    /// The error that ends the watch after a failed read. A watch that has begun outlasts any outage. Before that, it
    /// waits for a replica that is behind or busy, as it would at that replica's node.
    fn reason_to_end(&self, problem: Problem) -> Option<Problem> {
        let Some(position) = self.watcher.position else {
            return (problem.code != ErrorCode::DeadlineExceeded).then_some(problem);
        };
        match (problem.code, problem.oldest_revision) {
            // The other read may have advanced the position meanwhile.
            (ErrorCode::Compacted, Some(oldest)) => {
                (position < oldest).then(|| problems::compacted(oldest - 1, position))
            }
            (ErrorCode::InvalidArgument | ErrorCode::KeyspaceNotFound, _) => Some(problem),
            _ => None,
        }
    }
}
