//! Sessions: a record of what each client has seen, independent of the tokens that nodes return, and the checks of
//! reads that need not be strong.
//!
//! A client that reads a value has seen everything that the value's writer had seen when it wrote. So causes are
//! tracked across keyspaces and nodes by values alone. A causal read must then have at least the highest revision
//! of the group that its session knows. Now and then a client passes its token, and its knowledge, to another.

use std::collections::BTreeMap;

use node::{Reply, ReplyBody};
use types::{Guarantee, Role, SessionToken, Sharding, contract::Read};

use crate::{
    checks::invariants::CheckOutcome,
    clients::{ClientOp, Clients, PendingOp, typed_values::Tally},
    world::{failure::Violation, plan::SHARDED},
};

/// Index of a keyspace, and one of its shards.
type Place = (usize, u32);

/// The session of a client.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// The session token, joined from the receipts of all responses.
    pub token: SessionToken,
    /// The highest revision seen in each shard.
    revisions: BTreeMap<Place, u64>,
    /// Number of the client's earlier sessions.
    pub(crate) life: u64,
}

impl Session {
    /// Returns the newest revision that the session knows of a shard; 0 if it knows none.
    pub(crate) fn revision(&self, place: Place) -> u64 {
        self.revisions.get(&place).copied().unwrap_or(0)
    }

    fn join(&mut self, other: &Session) {
        self.token.join(&other.token);
        self.learn(&other.revisions);
    }

    fn learn(&mut self, revisions: &BTreeMap<Place, u64>) {
        for (place, revision) in revisions {
            let known = self.revisions.entry(*place).or_default();
            *known = (*known).max(*revision);
        }
    }
}

/// The sessions of all clients.
#[derive(Debug)]
pub struct Sessions {
    /// The rule of the keyspace with several shards.
    pub sharding: Sharding,
    clients: Vec<Session>,
    /// Revisions known to the writer of each value.
    causes: BTreeMap<Vec<u8>, BTreeMap<Place, u64>>,
    /// For each client, a shard of another keyspace of which the client learnt a newer revision by its last read:
    /// the writer of the value knew that revision.
    learnt: Vec<Option<Place>>,
}

/// Returns the shard of a key.
pub fn place(sharding: Sharding, keyspace: usize, key: &str) -> Place {
    (keyspace, if keyspace == SHARDED { sharding.shard_of(key.as_bytes()) } else { 0 })
}

impl Sessions {
    /// Creates empty sessions for this number of clients.
    pub fn new(clients: usize, sharding: Sharding) -> Sessions {
        Sessions {
            sharding,
            clients: vec![Session::default(); clients],
            causes: BTreeMap::new(),
            learnt: vec![None; clients],
        }
    }

    /// Returns a client's session.
    pub fn of(&self, client: usize) -> &Session {
        &self.clients[client]
    }

    /// Starts a new session for a client.
    pub fn forget(&mut self, client: usize) {
        let life = self.clients[client].life + 1;
        self.clients[client] = Session { life, ..Session::default() };
    }

    /// Adds everything that one client has seen to another client's session.
    pub fn share_session(&mut self, from: usize, to: usize) {
        let other = self.clients[from].clone();
        self.clients[to].join(&other);
    }

    /// Returns the shard with the cause of the value that the client last read, if the client did not know that
    /// cause.
    pub fn take_learnt(&mut self, client: usize) -> Option<Place> {
        self.learnt[client].take()
    }

    /// Records what a client knows when it writes a value.
    pub fn on_write(&mut self, client: usize, value: &str) {
        let known = self.clients[client].revisions.clone();
        self.causes.insert(value.as_bytes().to_vec(), known);
    }

    /// Checks a response, and adds it to the client's session.
    ///
    /// # Errors
    /// If a causal read missed something that its session had seen.
    pub fn on_reply(&mut self, asked: &Session, waiting: &PendingOp, reply: &Reply) -> Result<(), Violation> {
        let (key, causal) = match &waiting.client_op {
            ClientOp::One(action) => (Some(action.key()), false),
            ClientOp::Stale { key, read } => (Some(key.as_str()), *read == Read::Causal),
            _ => (None, false),
        };
        let mut seen = BTreeMap::new();
        if let (Some(key), Some(revision)) = (key, reply.receipt.revision)
            && !reply.receipt.deduplicated
        {
            let place = place(self.sharding, waiting.keyspace, key);
            let known = asked.revision(place);
            if causal && revision < known {
                let message = format!(
                    "{:?} with session {}: it knows revision {known}, and was answered of {revision}: {:?}",
                    waiting.client_op, asked.token, reply.receipt
                );
                Err(Violation::safety("causal_reads_see_the_session", message)).unless_left_out()?;
            }
            seen.insert(place, revision);
        }
        let session = &mut self.clients[waiting.client];
        session.token.join(&reply.receipt.session);
        session.learn(&seen);
        if let ReplyBody::Answer(keyspace::QueryAnswer::Get { row: Some(row), .. }) = &reply.body
            && let Some(causes) = self.causes.get(&row.value)
        {
            let news = |(place, revision): &(&Place, &u64)| {
                place.0 != waiting.keyspace && session.revision(**place) < **revision
            };
            let learnt = causes.iter().find(news).map(|(place, _)| *place);
            session.learn(causes);
            self.learnt[waiting.client] = learnt;
        }
        Ok(())
    }
}

impl Clients {
    /// Draws a freshness weaker than strong.
    pub(crate) fn stale_read(&mut self) -> Read {
        match self.dice.below(3) {
            0 => Read::Causal,
            1 => Read::Bounded(self.dice.pick(&[50, 500, 3_000])),
            _ => Read::Eventual,
        }
    }
}

/// Checks that the receipt of a read is possible for the node that answered.
///
/// # Errors
/// If the receipt claims more than the node can know.
pub fn check_read_receipt(client_op: &ClientOp, reply: &Reply, quorum: u32) -> Result<(), Violation> {
    let receipt = &reply.receipt;
    let requested = match client_op {
        ClientOp::Stale { read, .. } | ClientOp::Tally(Tally::Read { read, .. }) => read.guarantee(),
        _ => Guarantee::Linearizable,
    };
    let linearizable = receipt.delivered == Guarantee::Linearizable;
    // A result made durable by a write came from a leader, which may have been deposed since.
    let written = receipt.acks.durable >= quorum;
    // A follower answers strong reads after a leader with a confirmed majority has sent it the index to reach.
    let led = written || matches!(receipt.role, Role::Leader | Role::Follower);
    let backed = receipt.acks.got >= quorum || receipt.read_lease.is_some();
    let confirmed = led && backed && receipt.staleness_ms == Some(0);
    let kept = receipt.delivered <= requested && receipt.requested == requested;
    if kept && (!linearizable || confirmed) {
        return Ok(());
    }
    Err(Violation::safety("receipt_is_true", format!("{client_op:?} was answered with {receipt:?}")))
}

/// Returns the largest age that a response may have according to its receipt and the request, in milliseconds;
/// `None` if any age is allowed.
pub fn age_allowed_ms(client_op: &ClientOp, reply: &Reply) -> Option<u64> {
    let asked = match (client_op, reply.receipt.delivered) {
        (ClientOp::Stale { read: Read::Bounded(bound_ms), .. }, Guarantee::Bounded) => Some(*bound_ms),
        _ => None,
    };
    let of_receipt =
        reply.receipt.staleness_ms.filter(|_| reply.receipt.delivered != Guarantee::Linearizable);
    asked.into_iter().chain(of_receipt).min()
}
