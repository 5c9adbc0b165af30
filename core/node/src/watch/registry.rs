//! The watches of a node, and the next events of each.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use keyspace::{
    KeyRange,
    history::{self, Events, PageRequest, Revision},
};
use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{
    PAGE_EVENTS_MAX, WatchEvent, WatchRequest,
    recent::RecentRevisions,
    remote::RemoteWatches,
    schedule::WatchSchedule,
    selections::{SelectedChanges, Selections},
};
use crate::problems;

/// Longest time in which a watch receives nothing though there are new revisions.
pub(super) const PROGRESS_MS: u64 = 1_000;
/// Time for which a group's recent revisions stay cached for the next read of another node's watch.
const CACHE_KEPT_MS: u64 = 1_000;

/// All watches, by group.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    groups: BTreeMap<GroupId, GroupWatches>,
    pub(super) remote: RemoteWatches,
    /// The group of each watch, whether it is remote or not.
    tokens: BTreeMap<u64, GroupId>,
    /// Groups in which a watch waits for a position that may not exist.
    pub(super) groups_behind: BTreeSet<GroupId>,
}

/// The watches of one group.
#[derive(Debug, Default)]
pub(super) struct GroupWatches {
    pub(super) watchers: BTreeMap<u64, Watcher>,
    pub(super) recent: RecentRevisions,
    pub(super) due: WatchSchedule,
    /// Every idle watch has received all its changes before this revision.
    idle_from: u64,
    /// The group's revision when they were last served.
    revision: u64,
    /// Whether a watch may need an event though the revision is the same.
    pub(super) unfinished: bool,
    /// Token of the watch that is served first. It rotates, so that no watch is always last when pages run out.
    first: u64,
    /// Time until which the group is kept without a watch.
    kept_until_ms: u64,
}

/// A watch, and how far it is.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) request: WatchRequest,
    range: KeyRange,
    /// The first revision that the watch has not received; `None` before it begins.
    pub(super) position: Option<u64>,
    /// Time since which the watch has waited for its session's position.
    pub(super) behind_since_ms: Option<u64>,
    /// Whether the watch only waits for new changes. Polls skip it meanwhile, so its `position` is out of date.
    is_idle: bool,
    /// The revision that the client knows to be complete.
    pub(super) known: u64,
    /// Time of the last event to the watch.
    last_event_ms: u64,
    /// Bytes that may still be sent; below 0 after a larger revision.
    pub(super) credit: i64,
    /// Number of unanswered requests for progress.
    pub(super) asked: u32,
}

// The limit on watches assumes this size. Names, keys and the map's nodes add to it.
const _: () = assert!(size_of::<Watcher>() <= 320);

/// State of a watch after it was served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServeOutcome {
    /// The watch has received all events that its credit allows.
    Done,
    /// The watch has further events, and credit for them.
    Behind,
    /// The watch has received its last event.
    Ended,
}

/// The sources of a group's events during one poll.
pub(super) struct Sources<'a> {
    pub(super) rows: &'a dyn ReadRows,
    pub(super) group: GroupId,
    /// Revisions up to the floor are compacted, even if their rows are not removed yet.
    pub(super) floor: u64,
    pub(super) selections: Selections,
    /// Pages that the poll may still read from the store.
    pub(super) pages: &'a mut usize,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Whether no poll has anything to serve.
    pub(crate) fn is_idle(&self) -> bool {
        self.groups.is_empty() && self.remote.is_idle()
    }

    pub(super) fn insert(&mut self, group: GroupId, token: u64, watcher: Watcher) {
        let watched = self.groups.entry(group).or_default();
        watched.unfinished = true;
        watched.due.insert(token, &watcher.range);
        assert!(watched.watchers.insert(token, watcher).is_none(), "the driver used token {token} twice");
        self.tokens.insert(token, group);
    }

    pub(crate) fn remove(&mut self, token: u64) {
        let Some(group) = self.tokens.remove(&token) else { return };
        self.remote.remove(token);
        if let Some(watched) = self.groups.get_mut(&group) {
            watched.remove(token);
            if watched.watchers.is_empty() {
                self.groups.remove(&group);
            }
        }
    }

    /// Removes the watches of a group, and returns their tokens.
    pub(super) fn end_group(&mut self, group: GroupId) -> Vec<(u64, Watcher)> {
        let watched = self.groups.remove(&group);
        let mut ended: Vec<_> = watched.into_iter().flat_map(|watched| watched.watchers).collect();
        ended.extend(self.remote.end_group(group));
        ended.iter().for_each(|(token, _)| self.forget(*token));
        ended
    }

    /// Forgets the token of an ended watch that was already removed from its group.
    pub(super) fn forget(&mut self, token: u64) {
        self.tokens.remove(&token);
    }

    /// Turns the watches of a group into remote watches.
    pub(super) fn leave_replica(&mut self, group: GroupId) {
        let Some(watched) = self.groups.remove(&group) else { return };
        for (token, mut watcher) in watched.watchers {
            watcher.wake(watched.idle_from);
            self.remote.insert(group, token, watcher, watched.revision);
        }
    }

    /// Removes a watch that is likely to return, and returns its position.
    pub(super) fn suspend(&mut self, now_ms: u64, group: GroupId, token: u64) -> Option<u64> {
        self.forget(token);
        let watched = self.groups.get_mut(&group)?;
        let watcher = watched.watchers.get_mut(&token)?;
        watcher.wake(watched.idle_from);
        let position = watcher.position;
        watched.remove(token);
        watched.kept_until_ms = now_ms + CACHE_KEPT_MS;
        position
    }

    /// A watch, which the next poll then visits.
    fn visit(&mut self, token: u64) -> Option<&mut Watcher> {
        if let Some(watcher) = self.remote.visit(token) {
            return Some(watcher);
        }
        let watched = self.groups.get_mut(self.tokens.get(&token)?)?;
        watched.unfinished = true;
        watched.due.at_next_poll(token);
        watched.watchers.get_mut(&token)
    }

    pub(crate) fn credit(&mut self, token: u64, bytes: u64) {
        if let Some(watcher) = self.visit(token) {
            let most = watcher.request.buffer_bytes as i64;
            watcher.credit = watcher.credit.saturating_add_unsigned(bytes).min(most);
        }
    }

    /// Notes a client's request for the progress of a watch.
    pub(crate) fn ask(&mut self, token: u64) {
        if let Some(watcher) = self.visit(token) {
            watcher.asked = watcher.asked.saturating_add(1);
        }
    }

    /// Marks all groups as due, since some watches may need a progress event.
    pub(crate) fn on_tick(&mut self) {
        self.groups.values_mut().for_each(|watched| watched.unfinished = true);
    }

    /// Returns the groups in which a watch has waited for a doubtful position since the last call.
    pub(crate) fn take_groups_behind(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.groups_behind)
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// Takes out the watches of a group if any of them may need an event.
    pub(super) fn take_due(&mut self, group: GroupId, revision: u64) -> Option<GroupWatches> {
        let watched = self.groups.get(&group)?;
        if watched.revision == revision && !watched.unfinished {
            return None;
        }
        let mut watched = self.groups.remove(&group)?;
        (watched.revision, watched.unfinished) = (revision, false);
        Some(watched)
    }

    pub(super) fn put_back(&mut self, now_ms: u64, group: GroupId, watched: GroupWatches) {
        if !watched.watchers.is_empty() || now_ms < watched.kept_until_ms {
            self.groups.insert(group, watched);
        }
    }
}

impl GroupWatches {
    /// Returns the tokens to visit after [`RecentRevisions::fill`], beginning with another token each time. Each watch
    /// that still exists needs [`Watcher::wake`] with the returned revision, and then [`Watcher::schedule`] or
    /// [`GroupWatches::remove`].
    pub(super) fn in_turn(&mut self, now_ms: u64, floor: u64) -> (Vec<u64>, u64) {
        let idle_from = std::mem::replace(&mut self.idle_from, self.recent.next());
        if idle_from < self.recent.from() || idle_from <= floor {
            // The changed keys are unknown, or compaction has overtaken the idle watches.
            self.watchers.keys().for_each(|token| self.due.at_next_poll(*token));
        } else if idle_from < self.recent.next() {
            let events = self.recent.since(idle_from).flat_map(|revision| &revision.events);
            self.due.on_revisions(events.map(|event| &event.key[..]));
        }
        let mut tokens = self.due.take(now_ms);
        let earlier = tokens.partition_point(|token| *token < self.first);
        tokens.rotate_left(earlier);
        let mut all = self.watchers.range(self.first..).chain(self.watchers.range(..self.first));
        self.first = all.nth(1).map_or(0, |(token, _)| *token);
        (tokens, idle_from)
    }

    pub(super) fn remove(&mut self, token: u64) {
        if let Some(watcher) = self.watchers.remove(&token) {
            self.due.remove(token, &watcher.range);
        }
    }
}

impl Watcher {
    pub(super) fn new(request: WatchRequest) -> Watcher {
        let (range, credit) = (request.range(), request.buffer_bytes as i64);
        Watcher {
            request,
            range,
            position: None,
            behind_since_ms: None,
            is_idle: false,
            known: 0,
            last_event_ms: 0,
            credit,
            asked: 0,
        }
    }

    pub(super) fn begin(&mut self, from: u64, now_ms: u64) {
        (self.position, self.known, self.last_event_ms) = (Some(from), from - 1, now_ms);
    }

    /// Brings the position of an idle watch up to date: no revision before `idle_from` has new changes for it.
    pub(super) fn wake(&mut self, idle_from: u64) {
        if std::mem::take(&mut self.is_idle) {
            self.position = self.position.max(Some(idle_from));
        }
    }

    /// Schedules the next visit of the watch, which has this token.
    pub(super) fn schedule(
        &mut self,
        token: u64,
        now_ms: u64,
        recent: &RecentRevisions,
        due: &mut WatchSchedule,
    ) {
        let is_current = self.position.is_some_and(|position| position >= recent.next());
        self.is_idle = is_current && self.credit > 0 && self.asked == 0;
        match self.last_event_ms + PROGRESS_MS {
            _ if !self.is_idle => due.at_next_poll(token),
            progress_ms if progress_ms > now_ms => due.at_time(token, progress_ms),
            _ => due.at_next_revision(token),
        }
    }

    /// Passes the next events to `notify`, within the watch's credit.
    pub(super) fn serve(
        &mut self,
        recent: &RecentRevisions,
        sources: &mut Sources<'_>,
        mut notify: impl FnMut(WatchEvent),
    ) -> Result<ServeOutcome, StoreError> {
        let Sources { rows, group, floor, ref mut selections, ref mut pages } = *sources;
        let mut served = ServeOutcome::Done;
        let Some(mut position) = self.position else { return Ok(served) };
        if position <= floor {
            types::mark!("watch_overtaken");
            notify(WatchEvent::Ended(problems::compacted(floor, position)));
            return Ok(ServeOutcome::Ended);
        }
        while self.credit > 0 && position < recent.from() {
            if **pages == 0 {
                served = ServeOutcome::Behind;
                break;
            }
            types::mark!("watch_fell_behind");
            **pages -= 1;
            let wanted = PageRequest {
                range: &self.range,
                prev: self.request.prev,
                events_max: PAGE_EVENTS_MAX,
                bytes_max: self.credit as usize,
            };
            let read = if self.request.outline { history::outline } else { history::events };
            let (revisions, next) = match read(rows, group, position, wanted)? {
                Events::Page { revisions, next } => (revisions, next),
                Events::Compacted(_) => unreachable!("its position is above the floor"),
            };
            // A page of an older state, while a snapshot is installed, may have nothing new.
            if next <= position {
                break;
            }
            for revision in revisions {
                // A page has whole revisions, so a large revision counts as several pages.
                **pages = pages.saturating_sub(revision.events.len() / PAGE_EVENTS_MAX);
                notify(self.change(Arc::new(revision)));
            }
            position = next;
        }
        if position >= recent.from() {
            for revision in recent.since(position) {
                if self.credit <= 0 {
                    break;
                }
                let (range, prev) = (&self.range, self.request.prev);
                let assemble = || {
                    let Some(left) = pages.checked_sub(1) else { return Ok(None) };
                    **pages = left;
                    let wanted = PageRequest { range, prev, events_max: 1, bytes_max: usize::MAX };
                    Ok(match history::events(rows, group, revision.revision, wanted)? {
                        Events::Page { mut revisions, .. } => revisions.pop(),
                        Events::Compacted(_) => None,
                    })
                };
                let selected = match self.request.outline {
                    true => SelectedChanges::outline(revision, range),
                    false => selections.within(revision, range, prev, assemble)?,
                };
                match selected {
                    SelectedChanges::None => {}
                    SelectedChanges::Some(revision) => notify(self.change(revision)),
                    SelectedChanges::Postponed => {
                        self.position = Some(position);
                        return Ok(if **pages == 0 { ServeOutcome::Behind } else { served });
                    }
                }
                position = revision.revision + 1;
            }
            if self.credit > 0 {
                position = position.max(recent.next());
            }
        }
        self.position = Some(position);
        Ok(served)
    }

    /// Answers a request for progress, once the watch has received all changes up to the replica's `revision`.
    pub(super) fn reached(&mut self, now_ms: u64, revision: u64) -> Option<WatchEvent> {
        if self.asked == 0 || self.credit <= 0 || self.position? <= revision {
            return None;
        }
        (self.asked, self.last_event_ms) = (self.asked - 1, now_ms);
        self.known = self.known.max(revision);
        let event = WatchEvent::Reached(revision);
        self.credit = self.credit.saturating_sub_unsigned(event.bytes());
        Some(event)
    }

    pub(super) fn change(&mut self, revision: Arc<Revision>) -> WatchEvent {
        self.known = revision.revision;
        let event = WatchEvent::Changed(revision);
        self.credit = self.credit.saturating_sub_unsigned(event.bytes());
        event
    }

    /// The progress event for a watch that has received nothing for [`PROGRESS_MS`].
    pub(super) fn progress(&mut self, now_ms: u64) -> Option<WatchEvent> {
        let complete = self.position? - 1;
        if complete <= self.known || self.credit <= 0 || now_ms < self.last_event_ms + PROGRESS_MS {
            return None;
        }
        (self.known, self.last_event_ms) = (complete, now_ms);
        let event = WatchEvent::Progress(complete);
        self.credit = self.credit.saturating_sub_unsigned(event.bytes());
        Some(event)
    }
}
