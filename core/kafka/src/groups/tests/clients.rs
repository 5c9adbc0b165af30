//! A model of consumers, which follow either protocol as Kafka's clients do.

use fastrand::Rng;

use super::*;

/// The next request of a classic member.
#[derive(Debug, Default)]
enum NextRequest {
    #[default]
    Join,
    Sync(Vec<JoinedMember>),
    Heartbeat,
}

/// A consumer's belief that it may process partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) member: String,
    pub(super) generation: i32,
    pub(super) owned: Parts,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) claim: Claim,
    pub(super) waiting: Option<Ticket>,
    classic: bool,
    /// Whether a classic member keeps its partitions while it joins.
    cooperative: bool,
    instance: Option<String>,
    next: NextRequest,
    /// The last assignment of KIP-848, until the consumer has revoked everything else.
    unreconciled: Option<Parts>,
    /// Whether the coordinator has answered a heartbeat that had all current fields.
    reported: bool,
}

impl Model {
    pub(super) fn start(classic: bool, instance: Option<String>, rng: &mut Rng) -> Model {
        let member = if classic { String::new() } else { rng.u32(..).to_string() };
        Model {
            claim: Claim { member, ..Claim::default() },
            classic,
            cooperative: rng.bool(),
            instance,
            ..Model::default()
        }
    }

    pub(super) fn is_classic(&self) -> bool {
        self.classic
    }

    /// Restarts the process with a protocol. Returns the last request of an orderly stop.
    pub(super) fn restart(&mut self, classic: bool, rng: &mut Rng) -> Request {
        let old = std::mem::replace(self, Model::start(classic, self.instance.clone(), rng));
        if old.classic {
            return leave(&old.claim.member, None);
        }
        Request::Consumer(beat(
            &old.claim.member,
            if old.instance.is_some() { -2 } else { -1 },
            &Parts::new(),
        ))
    }

    pub(super) fn request(&mut self, partitions: [u8; 3], rng: &mut Rng) -> Request {
        if let Some(assigned) = self.unreconciled.take_if(|_| rng.bool()) {
            (self.claim.owned, self.reported) = (assigned, false);
        }
        if self.classic && matches!(self.next, NextRequest::Join) && !self.cooperative {
            self.claim.owned.clear();
        }
        let Claim { member, generation, owned } = &self.claim;
        if !self.classic {
            let (member_id, member_epoch) = (member.clone(), *generation);
            let short = ConsumerGroupHeartbeatRequest { member_id, member_epoch, ..Default::default() };
            let fields = if self.reported { short } else { beat(member, member_epoch, owned) };
            return Request::Consumer(ConsumerGroupHeartbeatRequest {
                instance_id: self.instance.clone(),
                ..fields
            });
        }
        match &self.next {
            NextRequest::Join => Request::Join(join_owning(member, self.instance.as_deref(), owned)),
            NextRequest::Heartbeat => heartbeat(member, *generation),
            NextRequest::Sync(members) => {
                let owned: Vec<_> = members.iter().map(|member| owned_by(member.metadata.clone())).collect();
                let shares = members.iter().zip(assign(&owned, partitions, rng));
                let shares = shares.map(|(member, share)| share_of(&member.member_id, &share));
                sync(member, *generation, shares.collect())
            }
        }
    }

    /// The connection broke.
    pub(super) fn disconnect(&mut self) {
        (self.waiting, self.reported) = (None, false);
        if matches!(self.next, NextRequest::Sync(_)) {
            self.next = NextRequest::Join;
        }
    }

    pub(super) fn receive(&mut self, reply: Reply) {
        self.waiting = None;
        match (code(&reply), reply) {
            (Code::NONE, Reply::Join(joined)) => {
                (self.claim.member, self.claim.generation) = (joined.member_id, joined.generation_id);
                self.next = NextRequest::Sync(joined.members);
            }
            (Code::NONE, Reply::Sync(response)) => {
                let before = std::mem::replace(&mut self.claim.owned, synced(response));
                let has_revoked = !before.is_subset(&self.claim.owned);
                self.next = if has_revoked { NextRequest::Join } else { NextRequest::Heartbeat };
            }
            (Code::NONE, Reply::Consumer(response)) => {
                (self.claim.generation, self.reported) = (response.member_epoch, true);
                if let Some(assigned) = assigned(&response) {
                    // A client acknowledges each new assignment, even one that takes back an unfinished one.
                    let new = self.unreconciled.is_some() || assigned != self.claim.owned;
                    self.unreconciled = new.then_some(assigned);
                }
            }
            (Code::NONE, _) => {}
            (Code::MEMBER_ID_REQUIRED, Reply::Join(joined)) => self.claim.member = joined.member_id,
            (Code::REBALANCE_IN_PROGRESS, _) => self.next = NextRequest::Join,
            (Code::ILLEGAL_GENERATION, _) => {
                (self.next, self.claim.owned) = (NextRequest::Join, Parts::new())
            }
            (Code::COORDINATOR_LOAD_IN_PROGRESS, Reply::Consumer(_)) => {}
            // As in Kafka, a member is fenced if it starts on partitions whose withdrawal it has missed.
            (Code::UNKNOWN_MEMBER_ID | Code::UNRELEASED_INSTANCE_ID | Code::FENCED_MEMBER_EPOCH, _) => {
                let member = if self.classic { String::new() } else { self.claim.member.clone() };
                self.claim = Claim { member, ..Claim::default() };
                (self.next, self.unreconciled, self.reported) = (NextRequest::Join, None, false);
            }
            (_, reply) => panic!("a correct client got {reply:?}"),
        }
    }
}

fn owned_by(metadata: Bytes) -> Parts {
    let mut reader = Reader::new(metadata, 0, false);
    ConsumerMetadata::read(&mut reader).unwrap();
    numbered(ConsumerOwnership::read(&mut reader).unwrap().owned)
}

/// A cooperative assignor: members keep their partitions up to an even share, and a partition that has to move stays
/// unassigned for one round. Free partitions go to random members, so that a repeated generation shows as two owners.
fn assign(owned: &[Parts], partitions: [u8; 3], rng: &mut Rng) -> Vec<Parts> {
    let mut free = all_parts(partitions);
    let (total, owners) =
        (free.len(), |part: &(u8, u8)| owned.iter().filter(|own| own.contains(part)).count());
    free.retain(|part| owners(part) == 0);
    rng.shuffle(&mut free);
    let mut order: Vec<_> = (0..owned.len()).collect();
    order.sort_by_key(|member| std::cmp::Reverse(owned[*member].len()));
    let mut shares = vec![Parts::new(); owned.len()];
    for (rank, member) in order.into_iter().enumerate() {
        let kept = owned[member].iter().copied().filter(|part| owners(part) == 1);
        let size = (total - rank.min(total)).div_ceil(owned.len());
        shares[member] = kept.chain(std::iter::from_fn(|| free.pop())).take(size).collect();
    }
    shares
}
