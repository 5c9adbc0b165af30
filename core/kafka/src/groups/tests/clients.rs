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
        Model { claim: Claim { member, ..Claim::default() }, classic, instance, ..Model::default() }
    }

    /// Restarts the process. Returns the last request of an orderly stop.
    pub(super) fn restart(&mut self, rng: &mut Rng) -> Request {
        let old = std::mem::replace(self, Model::start(self.classic, self.instance.clone(), rng));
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
            NextRequest::Join => Request::Join(join(member, self.instance.as_deref())),
            NextRequest::Heartbeat => heartbeat(member, *generation),
            NextRequest::Sync(members) => {
                // Each assignment differs, so that a repeated generation shows as two owners.
                let mut parts = all_parts(partitions);
                rng.shuffle(&mut parts);
                let shares = members.iter().enumerate().map(|(position, member)| {
                    let share = parts.iter().skip(position).step_by(members.len());
                    let assignment = share.flat_map(|&(id, index)| [id, index]).collect();
                    MemberAssignment { member_id: member.member_id.clone(), assignment }
                });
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
                self.claim =
                    Claim { member: joined.member_id, generation: joined.generation_id, owned: Parts::new() };
                self.next = NextRequest::Sync(joined.members);
            }
            (Code::NONE, Reply::Sync(synced)) => {
                self.claim.owned = synced.assignment.chunks(2).map(|part| (part[0], part[1])).collect();
                self.next = NextRequest::Heartbeat;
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
            (Code::REBALANCE_IN_PROGRESS | Code::ILLEGAL_GENERATION, _) => self.next = NextRequest::Join,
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
