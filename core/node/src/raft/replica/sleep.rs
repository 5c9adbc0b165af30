//! Idle groups sleep: [leader lists](crate::members::leader_lists) replace their heartbeats, and they get no ticks.
//!
//! Guarantee G-SLEEP: elections, refusals and expiries keep the bounds that they have without sleep. Sleep grants no
//! read lease, and proves no staleness. `core/node/src/raft/README.md` has the rules and their reasons.
//!
//! Each tick of a replica decides anew, from the present state. A needless tick therefore sends no message.

use std::collections::{BTreeMap, BTreeSet};

use types::{GroupId, NodeId, Now, Role, contract::OnPartition};
use wire::message::{RaftKind, RaftMessage};

use super::LocalReplica;
use crate::{engine::EngineContext, members::leader_lists::Confirmation};

/// Time without an entry after which a leader offers sleep, in milliseconds. A group with steady writes thus stays awake.
const IDLE_AFTER_MS: u64 = 500;
/// Interval of a sleeping leader's turns, and of new commit indexes in the leader list, in milliseconds.
const TURN_EVERY_MS: u64 = 1_000;
/// A leader keeps its ticks while a timer ends within this time, in milliseconds.
pub(crate) const TIMER_HORIZON_MS: u64 = 2 * TURN_EVERY_MS;

/// One replica's part in the sleep of its group.
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    /// The term in which this node led at the last tick.
    led_term: Option<u64>,
    /// The end of the log at the last tick.
    last_index: u64,
    /// Time since which the log has ended there.
    unchanged_since_ms: u64,
    /// Whether this leader offers sleep.
    offers: bool,
    /// The followers whose last message accepted the offer, each with the number of that contact.
    sleepers: BTreeMap<NodeId, u64>,
    /// Time of this leader's last tick that was followed by a turn.
    turn_ms: u64,
    /// The offer in the leader's last message.
    offer: Option<Offer>,
    /// Whether the timers of the consensus engine stand still.
    is_suspended: bool,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    leader: NodeId,
    term: u64,
    /// Time of the leader's last heartbeat of either kind that the timers reflect.
    heard_ms: u64,
}

/// The facts about a leader's parts that decide whether its group sleeps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// A part has unfinished work with other shards, so the leader offers no sleep.
    pub keeps_awake: bool,
    /// Reads wait for a round, which heartbeats confirm and repeat.
    pub needs_heartbeats: bool,
}

/// The attention that a group needs after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Needs {
    pub turn: bool,
    pub ticks: bool,
}

impl LocalReplica {
    /// Whether this replica relies on leader lists instead of the group's heartbeats.
    pub(crate) fn is_asleep(&self) -> bool {
        self.sleep.is_suspended
    }

    /// Handles a peer's message before the consensus engine does.
    pub(super) fn follow_sleep(&mut self, context: &EngineContext<'_>, from: NodeId, message: &RaftMessage) {
        if self.raft.role() == Role::Leader {
            let accepts = message.is_idle
                && message.kind() == RaftKind::HeartbeatResponse
                && (message.term, message.commit) == (self.raft.term(), self.raft.last_index());
            match accepts.then(|| context.peers.leader_lists().contact(from)).flatten() {
                Some(contact) => drop(self.sleep.sleepers.insert(from, contact.number)),
                None => {
                    self.sleep.sleepers.remove(&from);
                    self.resume_leader(context);
                }
            }
            return;
        }
        self.follow_leader_list(context);
        if matches!(message.kind(), RaftKind::Append | RaftKind::Heartbeat)
            && message.term >= self.raft.term()
        {
            let offer = Offer { leader: from, term: message.term, heard_ms: context.now.mono_ms };
            self.sleep.offer = message.is_idle.then_some(offer);
        }
    }

    /// Whether a message of this replica offers or accepts sleep.
    pub(super) fn signals_sleep(&self, context: &EngineContext<'_>, kind: RaftKind) -> bool {
        match kind {
            RaftKind::Heartbeat => self.sleep.offers && self.sleep.last_index == self.raft.last_index(),
            RaftKind::HeartbeatResponse => self.relies_on_list(context),
            _ => false,
        }
    }

    /// The offer of the leader that this replica still follows. A replica that needs a snapshot declines, since only
    /// heartbeats make it repeat its request.
    fn offer(&self) -> Option<Offer> {
        let is_current =
            |offer: &Offer| (Some(offer.leader), offer.term) == (self.raft.leader(), self.raft.term());
        self.sleep.offer.filter(|offer| is_current(offer) && !self.is_replaced())
    }

    fn relies_on_list(&self, context: &EngineContext<'_>) -> bool {
        let lists = context.peers.leader_lists();
        self.offer().is_some_and(|Offer { leader, term, .. }| {
            lists.is_heard(leader) && lists.confirmation(leader, self.id(), term).is_some()
        })
    }

    /// Sets a follower's timers by the last heartbeat of the leader's node that listed this leadership.
    fn follow_leader_list(&mut self, context: &EngineContext<'_>) {
        let has_slept = std::mem::take(&mut self.sleep.is_suspended);
        let Some(offer) = self.offer() else { return };
        let lists = context.peers.leader_lists();
        let listed = lists.confirmation(offer.leader, self.id(), offer.term);
        let last = listed.or_else(|| lists.confirmation_before_loss(offer.leader).filter(|_| has_slept));
        let Some(Confirmation { at, age_ticks }) =
            last.filter(|last| has_slept || last.at.mono_ms > offer.heard_ms)
        else {
            return;
        };
        let heard_ms = offer.heard_ms.max(at.mono_ms);
        self.sleep.offer = Some(Offer { heard_ms, ..offer });
        // The engine counts the current tick itself.
        let ticks = age_ticks
            .saturating_sub(1)
            .min(context.now.mono_ms.saturating_sub(heard_ms) / context.config.timing.tick_ms);
        self.raft.assume_heartbeat(heard_ms, ticks as usize);
        self.leader_heard_wall_ms = at.wall_ms;
        self.membership.catch_up.heard(RaftKind::Heartbeat, self.raft.commit_index(), heard_ms);
        self.follow_catch_up(context);
        if !types::has_bug!(context.has_bug(types::Planted::SleepCountsAsOutage)) {
            self.clock.note_leader(offer.term, heard_ms);
        }
        if listed.is_some() {
            self.on_leader_reachable();
        } else {
            types::mark!("sleeper_lost_leader");
        }
    }

    fn resume_leader(&mut self, context: &EngineContext<'_>) {
        if std::mem::take(&mut self.sleep.is_suspended) {
            self.raft.restart_quorum_check();
            self.clock.note_leader(self.raft.term(), context.now.mono_ms);
        }
    }

    /// Ticks the consensus engine, unless this node leads and the group needs no heartbeats.
    pub fn tick_consensus(&mut self, context: &EngineContext<'_>, demand: Demand) {
        if self.raft.role() != Role::Leader {
            self.follow_leader_list(context);
            return self.raft.tick(context.now.mono_ms);
        }
        let lists = context.peers.leader_lists();
        self.sleep
            .sleepers
            .retain(|node, number| lists.contact(*node).is_some_and(|now| now.number == *number));
        if self.sleep.last_index != self.raft.last_index() {
            (self.sleep.last_index, self.sleep.unchanged_since_ms) =
                (self.raft.last_index(), context.now.mono_ms);
        }
        self.sleep.offers = !demand.keeps_awake && self.may_offer_sleep(context);
        if self.sleep.offers && !demand.needs_heartbeats && self.do_followers_sleep(context) {
            self.sleep.is_suspended = true;
            return;
        }
        self.resume_leader(context);
        // The first responses take a round trip, which may be longer than an election timeout.
        for node in self.sleep.sleepers.keys() {
            if lists.contact(*node).is_some_and(|contact| contact.silent_ticks <= 1) {
                self.raft.assume_response(*node);
            }
        }
        self.raft.tick(context.now.mono_ms);
    }

    fn may_offer_sleep(&self, context: &EngineContext<'_>) -> bool {
        context.now.mono_ms >= self.sleep.unchanged_since_ms + IDLE_AFTER_MS
            && self.id() != GroupId::META
            && self.raft.is_settled()
            && !self.is_replaced()
            && self.is_at_goal(context)
            // Replicas that may degrade ask their leader for a proof every second.
            && context.directory.get(self.name()).is_some_and(|own| own.contract.on_partition != OnPartition::Degrade)
    }

    /// Whether a quorum sleeps, and every other member is unreachable. A learner never counts as asleep: if it lost
    /// its leader, it would not campaign, and so nothing would wake the leader.
    fn do_followers_sleep(&self, context: &EngineContext<'_>) -> bool {
        let (members, within_ms) = (self.raft.members(), context.config.timing.election_min_ms());
        let sleeps = |node: NodeId| {
            node == context.config.node
                || self.sleep.sleepers.contains_key(&node)
                    && self.comparing.is_sound(node)
                    && self
                        .raft
                        .progress(node)
                        .is_some_and(|at| !at.is_learner && at.matched == self.raft.last_index())
        };
        members.is_quorum(sleeps)
            && members
                .all()
                .all(|at| sleeps(at.node) || !context.peers.has_heard_within(context.now, at.node, within_ms))
    }

    /// Notes the term in which this node leads. Returns whether it has changed since the last call.
    pub fn follow_led_term(&mut self) -> bool {
        let led_term = (self.raft.role() == Role::Leader).then(|| self.raft.term());
        let has_changed = std::mem::replace(&mut self.sleep.led_term, led_term) != led_term;
        if has_changed {
            self.sleep.sleepers.clear();
            self.sleep.offers = false;
        }
        has_changed
    }
}

/// The groups that this node leads, and the schedule of their turns.
#[derive(Debug, Default)]
pub(crate) struct Leaderships {
    groups: BTreeSet<GroupId>,
    has_changed: bool,
    ticks: u64,
}

impl Leaderships {
    /// Records the start or the end of a leadership.
    pub fn set(&mut self, group: GroupId, leads: bool) {
        self.has_changed = true;
        if leads {
            self.groups.insert(group);
        } else {
            self.groups.remove(&group);
        }
    }

    /// Counts a tick. Returns the leaders whose turn is due, which are spread over the ticks.
    pub fn tick(&mut self, context: &EngineContext<'_>) -> impl Iterator<Item = GroupId> + use<'_> {
        self.ticks += 1;
        let period = ticks_per_turn(context);
        let phase = self.ticks % period;
        self.groups().filter(move |id| id.0 % period == phase)
    }

    /// Whether a leadership has changed since the last call, or the list's commit indexes are due.
    pub fn take_due(&mut self, context: &EngineContext<'_>) -> bool {
        std::mem::take(&mut self.has_changed) || self.ticks.is_multiple_of(ticks_per_turn(context))
    }

    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.iter().copied()
    }
}

fn ticks_per_turn(context: &EngineContext<'_>) -> u64 {
    (TURN_EVERY_MS / context.config.timing.tick_ms).max(1)
}

impl LocalReplica {
    /// Whether the replica itself could do without the next ticks.
    pub fn may_rest(&self, context: &EngineContext<'_>) -> bool {
        if self.raft.role() != Role::Leader {
            return self.relies_on_list(context) && self.raft.is_settled();
        }
        let must_compare = self.comparing.is_requested() && self.raft.members().all().count() > 1;
        // Half the interval, so that the tick which wakes a leader for its turn finds that turn due.
        self.sleep.is_suspended
            && context.now.mono_ms < self.sleep.turn_ms + TURN_EVERY_MS / 2
            && !must_compare
    }

    /// Ends a tick. `rests`: the replica [may rest](LocalReplica::may_rest), and no part has work.
    pub fn end_tick(&mut self, now: Now, rests: bool) -> Needs {
        if self.raft.role() != Role::Leader {
            self.sleep.is_suspended = rests;
            return Needs { turn: self.raft.has_output() || self.has_new_role(), ticks: !rests };
        }
        if rests {
            types::mark!("leader_slept");
        } else {
            self.sleep.turn_ms = now.mono_ms;
        }
        Needs { turn: !rests, ticks: !rests }
    }
}
