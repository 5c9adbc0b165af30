//! A member of a KIP-848 group, and its way from its current assignment to its target.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    assignor::{Assignor, Parts},
    classic_members::ClassicState,
    subscription::Subscription,
};
use crate::groups::{
    Client, Departure,
    limits::{CONSUMER_SESSION_MS, MEMBER_OVERHEAD_BYTES},
    roster::GroupMember,
};

/// The epoch with which a member joins.
pub(super) const JOINING: i32 = 0;
/// The epoch of a static member that has left, and keeps its partitions until its session ends.
pub(super) const AWAY: i32 = -2;

/// The part of a member that its heartbeats set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    pub(super) instance: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) client: Client,
    pub(super) rebalance_ms: u64,
    pub(super) assignor: Option<Assignor>,
    pub(super) subscription: Subscription,
}

impl Profile {
    /// An upper bound of the stored size of a member with this profile, without its partitions.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let Subscription { names, pattern } = &self.subscription;
        let texts = names.iter().chain(pattern).chain(&self.instance).chain(&self.rack);
        MEMBER_OVERHEAD_BYTES
            + id.len()
            + self.client.bytes()
            + texts.map(|text| text.len() + 2).sum::<usize>()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) epoch: i32,
    /// The epoch that the member still has if it missed the response with `epoch`.
    pub(super) previous_epoch: i32,
    pub(super) target: Parts,
    pub(super) assigned: Parts,
    /// Partitions that the member must give up, and may still be processing.
    pub(super) revoking: Parts,
    #[serde(skip)]
    pub(super) heard_ms: u64,
    #[serde(skip)]
    pub(super) revoking_since_ms: u64,
    /// Present if the member uses the classic protocol. It is stored after the group.
    #[serde(skip)]
    pub(super) classic: Option<ClassicState>,
    /// The streams that the member may not read, once a heartbeat in this term has shown them.
    #[serde(skip)]
    pub(super) hidden: Option<Arc<BTreeSet<u64>>>,
}

impl Member {
    /// The streams that the member's regular expression skips.
    pub(super) fn skipped(&self) -> &BTreeSet<u64> {
        static NONE: BTreeSet<u64> = BTreeSet::new();
        self.hidden.as_deref().filter(|_| self.profile.subscription.pattern.is_some()).unwrap_or(&NONE)
    }

    /// The time of the member's removal unless it acts, and the reason.
    pub(super) fn expiry(&self) -> (u64, Departure) {
        let session_ms =
            self.classic.as_ref().map_or(CONSUMER_SESSION_MS, |classic| classic.profile.session_ms);
        let revocation =
            (!self.revoking.is_empty()).then_some((self.revoking_since_ms, Departure::NoRevocation));
        let request = self.classic.as_ref().and_then(|classic| classic.owed.clone());
        let mut first = (self.heard_ms + session_ms, Departure::Silent(session_ms));
        for (since_ms, why) in revocation.into_iter().chain(request) {
            if since_ms + self.profile.rebalance_ms < first.0 {
                first = (since_ms + self.profile.rebalance_ms, why);
            }
        }
        first
    }

    /// An upper bound of the member's stored size without its partitions.
    pub(super) fn bytes(&self, id: &str) -> usize {
        self.profile.bytes(id) + self.classic.as_ref().map_or(0, |classic| classic.bytes(id))
    }

    /// Whether a heartbeat is current, or repeats one whose response was lost.
    pub(super) fn accepts(&self, epoch: i32, owned: Option<&Parts>) -> bool {
        let holds = |owned: &Parts| owned.difference(&self.assigned).all(|part| self.revoking.contains(part));
        epoch == self.epoch
            || (epoch < self.epoch && epoch == self.previous_epoch && owned.is_some_and(holds))
    }

    /// Gives up the partitions outside the target, once the member reports that it owns none of them. They are
    /// released together, since only then does the member get the epoch that fences its earlier commits. Returns
    /// whether anything changed. `held` has the assigned and revoking partitions of all members.
    pub(super) fn revoke(&mut self, now_ms: u64, owned: Option<&Parts>, held: &mut Parts) -> bool {
        let given_up =
            |parts: &Parts| parts.is_empty() || owned.is_some_and(|owned| owned.is_disjoint(parts));
        if !given_up(&self.revoking) {
            return false;
        }
        self.revoking.extend(self.assigned.extract_if(.., |part| !self.target.contains(part)));
        self.revoking_since_ms = now_ms;
        let changed = !self.revoking.is_empty();
        if given_up(&self.revoking) {
            while let Some(part) = self.revoking.pop_first() {
                held.remove(&part);
            }
        }
        changed
    }

    /// Takes the partitions of the target that no member holds. Returns whether there were any.
    pub(super) fn acquire(&mut self, held: &mut Parts) -> bool {
        let before = self.assigned.len();
        self.assigned.extend(self.target.iter().filter(|part| held.insert(**part)));
        self.assigned.len() > before
    }
}

impl GroupMember for Member {
    fn instance(&self) -> Option<&str> {
        self.profile.instance.as_deref()
    }
}
