//! The outcome of a provisional write.

use super::ProvisionalId;

/// Reason why reconciliation refused a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Another writer changed the key.
    Changed,
    /// The previous provisional write to the key was refused or is held.
    AfterRefused,
    /// The write would exceed the keyspace's quota.
    OverQuota,
    /// The counter would fall below its minimum.
    BelowMinimum,
    /// The shard has forgotten idempotency keys that were used during the partition, so the write may be a repetition.
    KeyForgotten,
    /// The idempotency key was used with another request.
    KeyReused,
    /// The operations cannot run on the current value.
    InvalidOperation,
    /// A client or an operator refused the held write.
    Declined,
}

impl Reason {
    /// The name in the APIs.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Changed => "changed",
            Reason::AfterRefused => "after_refused",
            Reason::OverQuota => "over_quota",
            Reason::BelowMinimum => "below_minimum",
            Reason::KeyForgotten => "key_forgotten",
            Reason::KeyReused => "key_reused",
            Reason::InvalidOperation => "invalid_operation",
            Reason::Declined => "declined",
        }
    }
}

/// Result of reconciling a write. Every verdict but [`Verdict::Held`] is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The key was as the writer had seen it, and the write was applied.
    Applied,
    /// The write was applied over a value that its writer had not seen.
    AppliedOver,
    /// The operations ran on a value that their writer had not seen, without their removals of unseen elements.
    Merged,
    /// A request with the same idempotency key had the effect already.
    Repeated,
    /// The write waits for the decision of a client or an operator.
    Held,
    /// The write had no effect.
    Refused(Reason),
}

impl Verdict {
    /// Every verdict. Its place in this list is its number in stored records, so new verdicts go to the end.
    pub const ALL: [Verdict; 13] = [
        Verdict::Applied,
        Verdict::AppliedOver,
        Verdict::Merged,
        Verdict::Repeated,
        Verdict::Held,
        Verdict::Refused(Reason::Changed),
        Verdict::Refused(Reason::AfterRefused),
        Verdict::Refused(Reason::OverQuota),
        Verdict::Refused(Reason::BelowMinimum),
        Verdict::Refused(Reason::KeyForgotten),
        Verdict::Refused(Reason::KeyReused),
        Verdict::Refused(Reason::InvalidOperation),
        Verdict::Refused(Reason::Declined),
    ];

    /// The name of the outcome in the APIs.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Applied | Verdict::AppliedOver => "applied",
            Verdict::Merged => "merged",
            Verdict::Repeated => "repeated",
            Verdict::Held => "held",
            Verdict::Refused(_) => "refused",
        }
    }

    /// Whether the write itself ran.
    pub fn has_effect(self) -> bool {
        matches!(self, Verdict::Applied | Verdict::AppliedOver | Verdict::Merged)
    }

    /// Whether a write with this verdict is a difference.
    pub fn is_difference(self) -> bool {
        !matches!(self, Verdict::Applied | Verdict::Repeated)
    }
}

/// The recorded outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The write.
    pub id: ProvisionalId,
    /// Number of the decision in its shard, from 1. A held write gets a new number with its final verdict.
    pub number: u64,
    /// The result.
    pub verdict: Verdict,
    /// The shard's revision after the decision, which is the revision of the write's effect if it had one. For
    /// [`Verdict::Repeated`], the revision of the earlier request.
    pub revision: u64,
    /// The key's modification revision at `revision`; 0 if the key did not exist.
    pub key_revision: u64,
    /// Whether the key's value may include changes that the writer had not seen.
    pub has_unseen: bool,
    /// Whether it is proved that only this write and its predecessors have changed the key since their base.
    pub is_undisturbed: bool,
}
