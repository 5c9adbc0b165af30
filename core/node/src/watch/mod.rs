//! Watches: clients that receive every change of the keys they name, as this replica applies it.
//!
//! Guarantee G-WATCH: a watch from revision R receives every change of its keys from R on, in the order of
//! revisions, all changes of one revision together and each revision once, or it ends with `COMPACTED`; and it is
//! notified which revisions are complete, so that it can be resumed after them, at any replica. A replica that
//! has not applied R yet waits until it has. A replica that joins its group waits until it has caught up.
//!
//! A watch is a position in the history, not a queue, so a watch that falls behind costs no memory. Watches at the
//! newest revisions share a cache of them (`recent`). Watches that are behind read the history from the store, in
//! bounded pages. Data in flight to a client is bounded by credit, which the driver gives back as the client takes it.
//! A poll visits only the watches that may need an event (`due`).
//!
//! Without a replica that serves here, a watch reads its changes from other nodes (`remote`, `change_reads`).

mod change_reads;
mod parts;
mod recent;
mod registry;
mod remote;
mod schedule;
mod selections;

use keyspace::history;
use storage::ReadRows;
use types::{GroupId, Now, Problem, contract::Replication};

use crate::{
    api::{Fatal, NodeConfig, participation::Participation},
    clock::NodeClock,
    directory::Directory,
    leaderless,
    outbox::Outbox,
    paxos, problems,
    raft::{RaftGroups, reads::Replicas},
};
use registry::{ServeOutcome, Sources, Watcher};
use selections::Selections;

pub use crate::api::watch::{WatchEvent, WatchRequest};
pub(crate) use change_reads::ChangeReads;
pub(crate) use registry::Watches;

/// Most pages of history read in one poll, by all watches together. It bounds how long they hold up other work.
const PAGES_MAX: usize = 16;
/// Most events examined for one page.
const PAGE_EVENTS_MAX: usize = 512;

impl Watches {
    /// Registers a watch, or refuses it.
    pub(crate) fn admit(
        &mut self,
        config: &NodeConfig,
        directory: &Directory,
        raft: &RaftGroups,
        standing: Participation,
        token: u64,
        request: WatchRequest,
    ) -> Result<(), Problem> {
        request.validate()?;
        if standing == Participation::Refused {
            return Err(problems::disk_refused(config.node));
        }
        let limit = config.limits.watchers_max;
        if self.len() >= limit {
            return Err(problems::overloaded("watches of this node", limit));
        }
        let name = &request.keyspace;
        let keyspace = directory.get(name).ok_or_else(|| problems::keyspace_not_found(name))?;
        let unordered = "be watched: its changes have no common order";
        match keyspace.contract.replication {
            Replication::Raft => {}
            Replication::Paxos => return Err(paxos::cannot(unordered, "read the key again")),
            Replication::Leaderless => return Err(leaderless::cannot(unordered, "read the key again")),
        }
        let group = keyspace.group.shard(request.shard(keyspace.contract.sharding())?);
        if raft.get(group).is_some_and(|group| group.differs().is_some()) {
            return Err(problems::replica_differs(name, config.node));
        }
        self.insert(group, token, Watcher::new(request));
        Ok(())
    }

    /// Ends all watches of a group.
    pub(crate) fn end_all(&mut self, group: GroupId, problem: &Problem, out: &mut Outbox) {
        for (token, watcher) in self.end_group(group) {
            out.end_watch(token, &watcher.request.keyspace, problem.clone());
        }
    }

    /// Sends every watch the events that it has credit for.
    pub(crate) fn serve(
        &mut self,
        now: Now,
        replicas: Replicas<'_>,
        clock: &mut NodeClock,
        notify: &mut dyn FnMut(u64, WatchEvent),
    ) -> Result<(), Fatal> {
        let mut pages = PAGES_MAX;
        for id in self.groups() {
            if replicas.serving(id).is_none() {
                self.leave_replica(id);
                continue;
            }
            let state = replicas.store.state(id);
            let Some(mut watched) = self.take_due(id, state.revision) else { continue };
            let served = self.serve_group(now, replicas, clock, (id, &mut watched), &mut pages, notify);
            self.put_back(now.mono_ms, id, watched);
            served?;
        }
        Ok(())
    }

    fn serve_group(
        &mut self,
        now: Now,
        replicas: Replicas<'_>,
        clock: &mut NodeClock,
        (id, watched): (GroupId, &mut registry::GroupWatches),
        pages: &mut usize,
        notify: &mut dyn FnMut(u64, WatchEvent),
    ) -> Result<(), Fatal> {
        let Replicas { config, store, raft, .. } = replicas;
        let state = store.state(id);
        let floor = history::floor(store, id)?.revision;
        // A watch that begins now waits for the writes that this node has answered, so that it does not report them.
        let known = raft.get(id).map_or(0, |group| group.known_index());
        let is_new = raft.get(id).is_some_and(|group| group.is_new() || group.is_partial_copy());
        watched.recent.fill(store, id, state.revision)?;
        let mut sources = Sources { rows: store, group: id, floor, selections: Selections::default(), pages };
        let (tokens, idle_from) = watched.in_turn(now.mono_ms, floor);
        for token in tokens {
            let Some(watcher) = watched.watchers.get_mut(&token) else { continue };
            watcher.wake(idle_from);
            if watcher.position.is_none() {
                let seen = watcher.request.session.seen(id);
                if seen > state.applied_index {
                    let since_ms = *watcher.behind_since_ms.get_or_insert(now.mono_ms);
                    match raft.get(id).and_then(|group| group.real_position(seen, since_ms)) {
                        Some(real) => watcher.request.session.lower(id, real),
                        None => drop(self.groups_behind.insert(id)),
                    }
                }
                let waits_for_session = watcher.request.session.seen(id) > state.applied_index;
                if waits_for_session {
                    types::mark!("watch_waits_for_session");
                }
                if is_new
                    || waits_for_session
                    || watcher.request.from.is_none() && known > state.applied_index
                {
                    watcher.schedule(token, now.mono_ms, &watched.recent, &mut watched.due);
                    continue;
                }
                let from = watcher.request.from.unwrap_or(state.revision + 1);
                types::planted!(let from = crate::planted::watch_from(config, from, state.revision, floor));
                if from <= floor {
                    types::mark!("watch_began_too_late");
                    watched.remove(token);
                    self.forget(token);
                    notify(token, WatchEvent::Ended(problems::compacted(floor, from)));
                    continue;
                }
                watcher.begin(from, now.mono_ms);
                let WatchRequest { keyspace, session, .. } = &watcher.request;
                let facts = raft.watch_facts(store, config, now, id);
                let receipt =
                    Box::new(replicas.receipt(clock.answer_hlc(config), keyspace, session, 1, facts));
                notify(token, WatchEvent::Started { from, receipt });
            }
            types::planted!(if let Some(position) = &mut watcher.position {
                *position = crate::planted::watch_position(config, *position, watched.recent.from(), floor);
            });
            let served = watcher.serve(&watched.recent, &mut sources, |event| notify(token, event))?;
            watched.unfinished |= served == ServeOutcome::Behind;
            if served == ServeOutcome::Ended {
                watched.remove(token);
                self.forget(token);
                continue;
            }
            while let Some(reached) = watcher.reached(now.mono_ms, state.revision) {
                notify(token, reached);
            }
            if let Some(progress) = watcher.progress(now.mono_ms) {
                notify(token, progress);
            }
            watcher.schedule(token, now.mono_ms, &watched.recent, &mut watched.due);
        }
        Ok(())
    }
}
