//! Seeded runs with lost messages, paused and restarted consumers, failed stores and failovers.

use fastrand::Rng;

use super::{
    clients::{Claim, Model},
    *,
};

const SEEDS: u64 = 60;
const STEP_MS: u64 = 500;
const CONSUMERS: usize = 4;

/// The protocols with which consumers start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocols {
    Classic,
    Consumer,
    /// Each start draws a protocol.
    Both,
}

impl Protocols {
    fn draw_is_classic(self, rng: &mut Rng) -> bool {
        self == Protocols::Classic || (self == Protocols::Both && rng.u8(..3) > 0)
    }
}

struct World {
    rng: Rng,
    broker: Broker,
    protocols: Protocols,
    partitions: [u8; 3],
    storing: Option<Bytes>,
    models: Vec<Model>,
    paused_until_ms: [u64; CONSUMERS],
    /// All claims so far, since a commit can be delayed for any time.
    claims: BTreeSet<Claim>,
}

impl World {
    fn new(seed: u64, protocols: Protocols) -> World {
        let (mut rng, partitions) = (Rng::with_seed(seed), [3, 0, 4]);
        let start = |number: usize| {
            Model::start(
                protocols.draw_is_classic(&mut rng),
                rng.bool().then(|| number.to_string()),
                &mut rng,
            )
        };
        let models = (0..CONSUMERS).map(start).collect();
        let (storing, paused_until_ms, claims) = Default::default();
        World {
            rng,
            broker: Broker::new(partitions),
            protocols,
            partitions,
            storing,
            models,
            paused_until_ms,
            claims,
        }
    }

    fn fault(&mut self) {
        let victim = self.rng.usize(..CONSUMERS);
        match self.rng.u8(..100) {
            0..3 => self.interrupt(true),
            3..12 if self.storing.is_some() => self.interrupt(self.broker.now_ms.is_multiple_of(2 * STEP_MS)),
            12..16 => {
                let farewell =
                    self.models[victim].restart(self.protocols.draw_is_classic(&mut self.rng), &mut self.rng);
                if self.rng.u8(..4) > 0 {
                    self.broker.send(5, farewell);
                }
            }
            16 => self.paused_until_ms[victim] = self.broker.now_ms + self.rng.u64(..60_000),
            17 if self.protocols == Protocols::Consumer => {
                self.partitions[victim % NAMES.len()] += 1;
                self.broker.alter(self.partitions);
            }
            70.. => self.models[victim].disconnect(),
            _ => {}
        }
    }

    /// A failover or a failed store. The running store may have taken effect.
    fn interrupt(&mut self, failover: bool) {
        let landed = self.storing.take().filter(|_| self.rng.bool()).map(|bytes| self.broker.disk = bytes);
        if failover {
            self.broker.fail_over();
        } else {
            self.broker.group.store_failed(self.broker.now_ms, landed.is_some());
        }
        self.models.iter_mut().for_each(Model::disconnect);
    }

    fn step(&mut self) {
        self.broker.pass(STEP_MS);
        if let Some(bytes) = self.storing.take() {
            self.broker.disk = bytes;
            self.broker.group.stored();
        }
        for (model, paused_until_ms) in self.models.iter_mut().zip(self.paused_until_ms) {
            if model.waiting.is_none() && paused_until_ms <= self.broker.now_ms {
                model.waiting = Some(self.broker.send(9, model.request(self.partitions, &mut self.rng)));
            }
            self.storing = self.storing.take().or_else(|| Some(self.broker.group.begin_store()?.1));
        }
        for (ticket, reply) in self.broker.group.replies() {
            if let Some(model) = self.models.iter_mut().find(|model| model.waiting == Some(ticket)) {
                model.receive(reply);
            }
        }
        let before = self.claims.len();
        self.claims.extend(self.models.iter().map(|model| model.claim.clone()));
        if self.claims.len() > before {
            self.check_owners();
        }
    }

    /// Checks that a leader which started now would accept commits for a partition from at most one member, and that
    /// its generation is not below any generation that a member knows.
    fn check_owners(&self) {
        let generation = stored::Membership::load(&self.broker.disk, 0).unwrap().0.summary().generation;
        let mut group = Group::load(&self.broker.disk, 0, 0, 0).unwrap();
        let mut owners = BTreeMap::new();
        for claim in &self.claims {
            assert!(claim.generation <= generation, "{claim:?} is not stored");
            let by = Committer { transactional: true, ..committer(&claim.member, claim.generation) };
            if group.check_commit(0, by).is_ok() {
                for part in &claim.owned {
                    assert_eq!(
                        *owners.entry(part).or_insert(&claim.member),
                        &claim.member,
                        "owners of {part:?}"
                    );
                }
            }
        }
    }

    fn run(&mut self, time_ms: u64) {
        (0..time_ms / STEP_MS).for_each(|_| self.step());
    }

    /// Checks that the live consumers share all partitions evenly, and can commit.
    fn settled(&mut self) -> Vec<Claim> {
        assert_eq!(self.broker.group.state(), State::Stable);
        assert_eq!(self.broker.group.describe_classic().is_some(), self.models.iter().all(Model::is_classic));
        let claims: Vec<_> = self.models.iter().map(|model| model.claim.clone()).collect();
        let mut owned: Vec<_> = claims.iter().flat_map(|claim| claim.owned.clone()).collect();
        owned.sort_unstable();
        assert_eq!(owned, all_parts(self.partitions));
        for claim in &claims {
            assert!((owned.len() / CONSUMERS..=owned.len().div_ceil(CONSUMERS)).contains(&claim.owned.len()));
            let by = committer(&claim.member, claim.generation);
            assert_eq!(self.broker.group.check_commit(self.broker.now_ms, by), Ok(()));
        }
        claims
    }
}

fn survive(protocols: Protocols, timeouts_ms: u64) {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = World::new(seed, protocols);
        for _ in 0..400 {
            world.fault();
            world.step();
        }
        world.paused_until_ms.fill(0);
        world.run(timeouts_ms + 30 * STEP_MS);
        let claims = world.settled();

        world.interrupt(true);
        world.run(timeouts_ms + STEP_MS);
        assert_eq!(world.settled(), claims, "the failover caused a rebalance");

        world.broker.fail_over();
        world.broker.pass(timeouts_ms);
        assert_eq!(world.broker.departures().len(), CONSUMERS);
        assert_eq!(world.broker.group.deadline_ms(), None);
    }
}

#[test]
fn classic_groups_keep_one_owner_and_converge() {
    survive(Protocols::Classic, 2 * SESSION_MS);
}

#[test]
fn consumer_groups_keep_one_owner_and_converge() {
    survive(Protocols::Consumer, limits::CONSUMER_SESSION_MS);
}

#[test]
fn groups_whose_members_change_their_protocol_keep_one_owner_and_converge() {
    survive(Protocols::Both, limits::CONSUMER_SESSION_MS + 2 * SESSION_MS);
}
