//! The preferred leader of a shard, which spreads the leaders' work over the nodes.
//!
//! The preferred leader campaigns first in a new shard. Another leader transfers the lead to it after [`FIT_FOR_MS`] in
//! which it was current, and neither slow, full nor stopping. A leader that an operator has chosen keeps the lead for
//! its term, unless an operator pins another preferred leader meanwhile. Only a pinned leader takes over while a
//! replica is copied, since the copy then begins again.

use types::{NodeId, Role};

use super::{
    LocalReplica,
    slow_log::{SETTLED_MS, SLOW_US, TIMES},
};
use crate::{api::space_level::SpaceLevel, engine::EngineContext};

/// Time for which the preferred leader must be fit before it gets the lead, in milliseconds.
const FIT_FOR_MS: u64 = SETTLED_MS;
/// Shortest interval between a leader's checks, in milliseconds.
const CHECK_EVERY_MS: u64 = 500;

/// One replica's view of its shard's preferred leader.
#[derive(Debug, Default)]
pub(crate) struct Preference {
    /// Ticks before the group's first election.
    first_ticks: u64,
    check_ms: u64,
    /// This leader's term and the preferred leader at the last check.
    checked: (u64, Option<NodeId>),
    /// The pinned leader at the last check.
    pinned: Option<NodeId>,
    /// Time since which the preferred leader has been fit at each check.
    fit_since_ms: Option<u64>,
    /// The leader that an operator has chosen, and the term of that leadership.
    chosen: Option<(NodeId, u64)>,
}

impl Preference {
    /// Records that an operator wants a node to lead in this term.
    pub fn choose(&mut self, node: NodeId, term: u64) {
        self.chosen = Some((node, term));
    }

    pub fn is_chosen(&self, node: NodeId, term: u64) -> bool {
        self.chosen == Some((node, term))
    }
}

impl LocalReplica {
    fn preferred_leader(&self, context: &EngineContext<'_>) -> Option<NodeId> {
        context.directory.preferred_leader(self.id())
    }

    /// Moves the lead towards the preferred leader. `own_sync_us` is the typical time of this node's syncs.
    pub fn tick_preference(
        &mut self,
        context: &EngineContext<'_>,
        own_sync_us: Option<u64>,
        is_copying: bool,
    ) {
        // The new shards of a reshard, and those of a name that was deleted before, begin above term 0.
        if self.raft.last_index() == 0 && self.raft.term() == self.recovered_term {
            self.campaign_first(context);
        } else if self.raft.role() == Role::Leader && context.now.mono_ms >= self.preference.check_ms {
            self.preference.check_ms = context.now.mono_ms + CHECK_EVERY_MS;
            self.return_lead(context, own_sync_us, is_copying);
        }
    }

    /// Repeats the campaign until the first election timeout, since other replicas may start a little later.
    fn campaign_first(&mut self, context: &EngineContext<'_>) {
        self.preference.first_ticks += 1;
        let (ticks, timing) = (self.preference.first_ticks, &context.config.timing);
        if ticks < timing.election_ticks
            && ticks.is_multiple_of(timing.heartbeat_ticks)
            && self.preferred_leader(context) == Some(context.config.node)
        {
            self.raft.hasten_first_campaign();
        }
    }

    fn return_lead(&mut self, context: &EngineContext<'_>, own_sync_us: Option<u64>, is_copying: bool) {
        let (own, term, preferred) = (context.config.node, self.raft.term(), self.preferred_leader(context));
        let before @ (term_before, _) = std::mem::replace(&mut self.preference.checked, (term, preferred));
        if before != (term, preferred) {
            self.preference.fit_since_ms = None;
        }
        let pinned = context.directory.pinned_leader(self.id());
        if std::mem::replace(&mut self.preference.pinned, pinned) != pinned && term_before == term {
            self.preference.chosen.take_if(|chosen| *chosen == (own, term));
        }
        let may_yield = !self.preference.is_chosen(own, term) && !self.raft.is_transferring();
        let Some(to) =
            preferred.filter(|to| *to != own && may_yield && self.is_fit(context, *to, own_sync_us))
        else {
            self.preference.fit_since_ms = None;
            return;
        };
        if context.now.mono_ms
            >= *self.preference.fit_since_ms.get_or_insert(context.now.mono_ms) + FIT_FOR_MS
            && (!is_copying || pinned == Some(to))
        {
            types::mark!("lead_returned");
            self.preference.fit_since_ms = None;
            self.raft.transfer_leader(to);
        }
    }

    fn is_fit(&self, context: &EngineContext<'_>, node: NodeId, own_sync_us: Option<u64>) -> bool {
        let EngineContext { now, config, peers, .. } = *context;
        // Half the limits of `slow_log`, so that a disk near those limits does not pass the lead back and forth.
        let voters = self.raft.members().all_voters().filter_map(|voter| peers.log_sync_us(now, voter.node));
        let fastest_us = voters.fold(own_sync_us.unwrap_or(0), u64::min);
        let is_slow = peers.log_sync_us(now, node) >= Some(SLOW_US.max(fastest_us.saturating_mul(TIMES)) / 2)
            && !types::has_bug!(context.has_bug(types::Planted::LeaderReturnsToSlowDisk));
        // Writes wait while the successor catches up.
        let lag_ms_max = config.timing.election_min_ms() / 2;
        !is_slow
            && context.peer_room(node) == SpaceLevel::Everything
            && self.goal(context).stays(node)
            && self
                .successor(now, config, peers, |at| {
                    at.node == node && self.lag_ms(at.matched, now) < lag_ms_max
                })
                .is_some()
    }

    /// Transfers this leader's leadership on an operator's request.
    pub fn transfer_as_chosen(&mut self, to: NodeId) {
        self.preference.choose(to, self.raft.term() + u64::from(self.raft.leader() != Some(to)));
        self.raft.transfer_leader(to);
    }
}
