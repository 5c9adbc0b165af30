//! The contract of the keyspace that degrades, and the random requests of its clients.

use keyspace::{
    Command, Expect, IdempotencyKey, KeyRange, LeaseCommand, Query,
    provisional::{ProvisionalCommand, Verdict},
};
use node::{CatalogOp, ContractChange, Op, Request, degrade::Lookup};
use types::{
    Contract,
    contract::{Ack, OnPartition, Read, Reconcile, Values},
};
use values::{Operation, Part};

use super::{DEGRADE_AFTER_MS, DegradeClients, NAME};
use crate::world::dice::Dice;

/// Longest filler of a value, in bytes. With it, a difference is stored in several pieces.
const FILLER_BYTES_MAX: u64 = 700;

/// Returns a contract that degrades with this rule.
pub fn degrading(contract: Contract, rule: Reconcile) -> Contract {
    let (degrade_after_ms, reconcile) = (Some(DEGRADE_AFTER_MS), Some(rule));
    Contract { on_partition: OnPartition::Degrade, degrade_after_ms, reconcile, ..contract }
}

/// Draws the keyspace's first contract.
pub fn contract(dice: &mut Dice) -> Contract {
    let values = dice.pick(&[Values::Register, Values::Counter, Values::Set]);
    let contract = Contract {
        values,
        shards: dice.pick(&[1, 1, 1, 2]),
        read: dice.pick(&[Read::Strong, Read::Strong, Read::Eventual]),
        lease_reads: dice.chance(200),
        quota_bytes: (values == Values::Register && dice.chance(300)).then_some(FILLER_BYTES_MAX),
        at_least: dice.pick(&[None, Some(0), Some(5)]).filter(|_| values == Values::Counter),
        ..Contract::default()
    };
    degrading(contract, rule(dice, values))
}

fn rule(dice: &mut Dice, values: Values) -> Reconcile {
    let merges = values != Values::Register && dice.chance(400);
    if merges { Reconcile::Merge } else { dice.pick(&[Reconcile::Refuse, Reconcile::Apply, Reconcile::Hold]) }
}

/// Returns a request that names no level.
pub fn request(op: Op) -> Request {
    let mut request = Request::new(NAME, op);
    request.options.may_degrade = true;
    request
}

fn key(number: u64) -> Vec<u8> {
    format!("k{number}").into_bytes()
}

impl DegradeClients {
    /// Draws a request for a node. Most requests that a degraded node would reject go to the others.
    pub(super) fn draw(&mut self, is_degraded: bool) -> Request {
        let key = key(self.dice.below(self.keys));
        let kinds = if is_degraded && self.dice.chance(800) { 80 } else { 100 };
        match self.dice.below(kinds) {
            0..18 if self.contract.values == Values::Counter => self.reservation(is_degraded),
            0..42 => self.write(key),
            42..68 => self.read(key),
            68..80 => request(Op::Provisional(self.lookup(key))),
            80 => self.alter(),
            81 => request(Op::Command(Command::Lease(LeaseCommand::Grant {
                id: None,
                ttl_ms: 2_000,
                beside: key,
                owner: None,
            }))),
            _ => self.settle(),
        }
    }

    /// Returns the reads with which a node shows its whole state after the faults.
    pub(super) fn last_reads(&self) -> Vec<Request> {
        let lookups = (0..self.contract.shards).flat_map(|shard| {
            [
                Lookup::Pending { shard, after: None },
                Lookup::Decisions { shard, after: 0 },
                Lookup::Differences { shard, after: 0 },
            ]
        });
        let reads = (0..self.keys).map(|number| Op::Query(self.query(key(number))));
        lookups.map(Op::Provisional).chain(reads).map(request).collect()
    }

    fn query(&self, key: Vec<u8>) -> Query {
        if self.contract.values == Values::Register {
            Query::Get { key }
        } else {
            Query::Value { key, part: Part::Whole }
        }
    }

    fn read(&mut self, key: Vec<u8>) -> Request {
        let query = match self.dice.below(10) {
            0..2 => {
                Query::Range { range: KeyRange::default(), limit: 1_000, keys_only: false, descending: false }
            }
            2 => Query::At {
                revision: self.dice.between(1, self.revision),
                query: Box::new(Query::Get { key }),
            },
            _ => self.query(key),
        };
        let mut request = request(Op::Query(query));
        match self.dice.below(20) {
            0..6 => {
                let levels = [Read::Strong, Read::Strong, Read::Causal, Read::Bounded(5_000), Read::Eventual];
                request.options.read = Some(self.dice.pick(&levels));
            }
            6 => request.options.may_degrade = false,
            _ => {}
        }
        request
    }

    fn write(&mut self, key: Vec<u8>) -> Request {
        let conditions = [Expect::Absent, Expect::Absent, Expect::Present, Expect::Revision(self.revision)];
        let expect = if self.dice.chance(100) { self.dice.pick(&conditions) } else { Expect::Anything };
        let command = if self.dice.chance(120) {
            Command::Delete { key, expect }
        } else if self.contract.values == Values::Register {
            let filler = if self.dice.chance(200) { self.dice.below(FILLER_BYTES_MAX) } else { 0 };
            let value = format!("o{}{}", self.sent.len(), ".".repeat(filler as usize)).into_bytes();
            Command::Put { key, value, expect, lease: None }
        } else {
            let operations = (0..self.dice.pick(&[1, 1, 2])).map(|_| self.operation()).collect();
            Command::Operate { key, operations, expect }
        };
        // Now and then a client uses the key of its previous write for another write.
        self.idempotency_keys += u64::from(self.dice.chance(950));
        let mut request = self.perhaps_once(format!("write-{}", self.idempotency_keys), command);
        match self.dice.below(25) {
            0..2 => request.options.ack = Some(Ack::Quorum),
            2 => request.options.may_degrade = false,
            3..6 => request.options.reconcile = Some(self.dice.pick(&[Reconcile::Refuse, Reconcile::Hold])),
            _ => {}
        }
        request
    }

    fn operation(&mut self) -> Operation {
        let members = vec![format!("m{}", self.dice.below(5)).into_bytes()];
        match (self.contract.values, self.dice.below(10)) {
            (Values::Counter, 0) => Operation::Reset,
            (Values::Counter, _) => Operation::Add { by: self.dice.below(60) as i64 - 20 },
            (_, 0..4) => Operation::Remove { members },
            _ => Operation::Insert { members },
        }
    }

    fn perhaps_once(&mut self, key: String, command: Command) -> Request {
        let key = IdempotencyKey::new(key.into_bytes()).expect("it is short");
        request(if self.dice.chance(400) { Op::Once(key, command) } else { Op::Command(command) })
    }

    fn reservation(&mut self, is_degraded: bool) -> Request {
        // Most requests are about one counter, so that nodes have reservations of it when they are cut off.
        let key = key(self.dice.chance(100).into());
        if !is_degraded && self.dice.chance(250) {
            let operations = vec![Operation::Add { by: 60 }];
            return request(Op::Command(Command::Operate { key, operations, expect: Expect::Anything }));
        }
        let command = match self.dice.below(if is_degraded { 9 } else { 30 }) {
            0..7 => ProvisionalCommand::Spend { key, amount: self.dice.between(1, 6) },
            7 => ProvisionalCommand::Release { key },
            _ => ProvisionalCommand::Reserve { key, amount: self.dice.between(4, 16), holder: None },
        };
        self.perhaps_once(format!("draw-{}", self.sent.len()), Command::Provisional(command))
    }

    fn lookup(&mut self, key: Vec<u8>) -> Lookup {
        let (shard, after) = (self.dice.below(self.contract.shards.into()) as u32, self.dice.below(8));
        match self.dice.below(8) {
            0..4 if !self.accepted.is_empty() => Lookup::Write(self.dice.pick(&self.accepted)),
            4 => Lookup::Pending { shard, after: None },
            5 => Lookup::Decisions { shard, after },
            6 if self.contract.values == Values::Counter => Lookup::Reservations { key },
            _ => Lookup::Differences { shard, after },
        }
    }

    /// Draws an operator's step: a decision, an undo or an acknowledgement of a difference from the last list.
    fn settle(&mut self) -> Request {
        if self.differences.is_empty() || self.dice.chance(150) {
            let shard = self.dice.below(self.contract.shards.into()) as u32;
            return request(Op::Provisional(Lookup::Differences { shard, after: 0 }));
        }
        // An undo succeeds only while its key is unchanged, which is likeliest for the newest differences.
        let from = if self.dice.chance(600) { self.differences.len().saturating_sub(3) } else { 0 };
        let decision = self.dice.pick(&self.differences[from..]);
        let (id, last) = (decision.id, decision.number);
        let decides = self.dice.chance(if decision.verdict == Verdict::Held { 700 } else { 50 });
        let command = match self.dice.below(4) {
            choice if decides => ProvisionalCommand::Decide { id, apply: choice > 0, if_revision: None },
            0 => ProvisionalCommand::Acknowledge { shard: id.shard, first: self.dice.between(1, last), last },
            _ => ProvisionalCommand::Undo { id },
        };
        // Two keys of one entry are forgotten in alphabetical order, and the replay expects that of the write first.
        self.perhaps_once(format!("write-settled-{}", self.sent.len()), Command::Provisional(command))
    }

    pub(super) fn alter(&mut self) -> Request {
        self.rejects = !self.rejects && self.dice.chance(250);
        let rule = if self.rejects { Reconcile::Refuse } else { rule(&mut self.dice, self.contract.values) };
        self.rules.push(rule);
        let changes = match self.rejects {
            true => r#"{"on_partition":"reject"}"#.to_owned(),
            false => format!(
                r#"{{"on_partition":"degrade","degrade_after_ms":{DEGRADE_AFTER_MS},"reconcile":"{rule}"}}"#
            ),
        };
        let to = ContractChange::But(serde_json::from_str(&changes).expect("they are changes"));
        request(Op::Catalog(CatalogOp::Alter { to, version: None }))
    }
}
