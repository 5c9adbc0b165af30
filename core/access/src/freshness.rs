//! How long a node may use its policy.
//!
//! A *proof* is a strong read of the record. It shows that the policy has all changes that were committed before the
//! read began, so a proof's age counts from its start. A node therefore admits no strict request under an earlier
//! policy once [`PROOF_VALID_MS`] have passed since a change, and no other request after `stale_s`.

/// Time between the starts of two proofs.
pub const PROOF_INTERVAL_MS: u64 = 500;
/// Time from a proof's start during which it admits strict requests.
pub const PROOF_VALID_MS: u64 = 2_000;
/// Time that a revoking command waits for nodes that do not confirm. It allows for clock rates that differ by 4 %.
pub const REVOCATION_WAIT_MS: u64 = 2_100;
/// Default of `stale_s`. It outlasts an election in `meta`, so that a failover ends no watch.
pub const STALE_S_DEFAULT: u64 = 10;
/// Default of `stale_s` for the keyspaces whose contracts serve during a partition, and for their clients' logins: a day.
pub const PARTITIONED_STALE_S_DEFAULT: u64 = 24 * 60 * 60;
/// Minimum of `stale_s`. With less, a slow proof would close the connections of a healthy node.
pub const STALE_S_MIN: u64 = 3;

/// How current a policy must be for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// The request needs a majority anyway: writes and strong reads with `on_partition = reject`, and administration.
    Strict,
    /// A node that is cut off can serve the request.
    Lenient,
}

/// The latest proof of a node. The default has no proof, and admits nothing. Times are the node's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// Start of the latest successful proof of this process.
    started_ms: Option<u64>,
    /// The age of an earlier process's last proof, and the time at which the proof had this age.
    restored: Option<(u64, u64)>,
}

impl Freshness {
    /// The state after a restart, when the last proof is `age_ms` old by the wall clock. That clock may have jumped,
    /// so such a proof admits no strict request.
    pub fn restored(age_ms: u64, now_ms: u64) -> Freshness {
        Freshness { started_ms: None, restored: Some((age_ms, now_ms)) }
    }

    /// Records a successful proof, after the node has begun to use the policy that the proof read. Proofs may finish
    /// in any order.
    pub fn proven(&mut self, started_ms: u64) {
        self.started_ms = self.started_ms.max(Some(started_ms));
    }

    /// Whether the node has ever had a proof, also before a restart.
    pub fn has_proof(&self) -> bool {
        self.started_ms.is_some() || self.restored.is_some()
    }

    /// Whether a successful proof began after this time. The same millisecond does not count, since it may be earlier.
    pub fn is_proven_since(&self, time_ms: u64) -> bool {
        self.started_ms.is_some_and(|started_ms| started_ms > time_ms)
    }

    /// The time from which such requests need a new proof; `None` if no proof applies to them.
    pub fn expires_ms(&self, strictness: Strictness, stale_s: u64) -> Option<u64> {
        let valid_ms = match strictness {
            Strictness::Strict => return self.started_ms.map(|it| it.saturating_add(PROOF_VALID_MS)),
            Strictness::Lenient if crate::has_bug!(StalePolicyForever) => {
                1_000 * 365 * PARTITIONED_STALE_S_DEFAULT
            }
            Strictness::Lenient => stale_s.max(STALE_S_MIN).saturating_mul(1_000),
        };
        let (age_ms, at_ms) = self.started_ms.map(|started_ms| (0, started_ms)).or(self.restored)?;
        Some(at_ms.saturating_add(valid_ms.saturating_sub(age_ms)))
    }

    /// Whether the node may check such a request against its policy now.
    pub fn admits(&self, strictness: Strictness, stale_s: u64, now_ms: u64) -> bool {
        self.expires_ms(strictness, stale_s).is_some_and(|expires_ms| now_ms < expires_ms)
    }
}
