//! The causes that programs tell apart within one error code.

use crate::phrases;

/// The cause of a [`Problem`](crate::Problem), for code that decides by it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reason {
    /// The error code says all that a program needs.
    #[default]
    Other,
    /// The request may succeed without its idempotency key.
    IdempotencyKey,
    /// The keyspace is leaderless, and so accepts no idempotency key at all.
    LeaderlessIdempotencyKey,
    /// The keyspace is leaderless, and lacks something else that the request needs.
    Leaderless,
    /// The keys are in several shards, and the request can use only one.
    SeveralShards,
    /// The removal of a node would leave fewer nodes than a keyspace has replicas.
    TooFewNodes,
    /// A transaction across shards holds a key that the request needs.
    Held,
    /// A reshard has paused the keyspace, or has replaced its shards during the request.
    Reshard,
    /// A retry has come too late for its idempotency key, so the outcome of the earlier attempts stays unknown.
    KeyExpired,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Reason; 9] = [
        Reason::Other,
        Reason::IdempotencyKey,
        Reason::LeaderlessIdempotencyKey,
        Reason::Leaderless,
        Reason::SeveralShards,
        Reason::TooFewNodes,
        Reason::Held,
        Reason::Reshard,
        Reason::KeyExpired,
    ];

    /// The stable name, as sent between nodes and in the header `Quorate-Reason`.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Other => "other",
            Reason::IdempotencyKey => "idempotency_key",
            Reason::LeaderlessIdempotencyKey => "leaderless_idempotency_key",
            Reason::Leaderless => "leaderless",
            Reason::SeveralShards => "several_shards",
            Reason::TooFewNodes => "too_few_nodes",
            Reason::Held => "held",
            Reason::Reshard => "reshard",
            Reason::KeyExpired => "key_expired",
        }
    }

    /// The reason with this name. A name from a later release is [`Reason::Other`].
    pub fn received(name: Option<&str>) -> Reason {
        Reason::ALL.into_iter().find(|reason| Some(reason.name()) == name).unwrap_or_default()
    }

    /// Whether released programs recognize this reason in the message.
    pub(crate) fn is_phrased_in(self, message: &str) -> bool {
        match self {
            Reason::Other
            | Reason::SeveralShards
            | Reason::TooFewNodes
            | Reason::Held
            | Reason::KeyExpired => true,
            Reason::IdempotencyKey => message.contains(phrases::IDEMPOTENCY_KEY),
            Reason::LeaderlessIdempotencyKey => {
                Reason::Leaderless.is_phrased_in(message) && Reason::IdempotencyKey.is_phrased_in(message)
            }
            Reason::Leaderless => message.contains(phrases::LEADERLESS_CANNOT),
            Reason::Reshard => message.contains(phrases::PAUSED) || message.contains(phrases::SWITCHED),
        }
    }
}
