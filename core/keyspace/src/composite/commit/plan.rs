//! The division of a request among shards. It depends only on the request, so every retry has the same home.

use std::collections::{BTreeMap, BTreeSet};

use types::{Problem, Sharding, limits::TXN_READ_BYTES_MAX, shard::NO_REVISION};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::layout::{Draft, Layout, Source, TxnLayout, read_bytes};
use super::part::Part;
use super::step::{Age, Decide, Step};
use crate::dispatch::{command::Command, fingerprint::client_fingerprint};
use crate::features::lease::{GuestCommand, LeaseCommand, guest_shards, lock_shard};
use crate::features::txn::{Keys, Txn, TxnOp};
use crate::keys::fence::Fence;
use crate::outcome::Outcome;
use crate::outcome::step::{Assigned, AttemptId, Branches, Premise, Vote};
use crate::outcome::txn::{TxnOutcome, TxnRefusal};
use crate::rows::{entry_limits::EntryLimits, range::KeyRange, validation::invalid};

/// Most bytes of one branch's results that a Decide carries for an idempotency record. It exceeds the record's limit,
/// because each shard returns a whole page of a range.
const RESULTS_BYTES_MAX: usize = 512 * 1024;

/// The deciding shard of a request that spans shards; `None` if one shard can run it. `addressed` is the shard of a
/// [`Command::Stream`].
///
/// # Errors
/// `INVALID_ARGUMENT` if the request cannot be divided.
pub fn home(
    command: &Command,
    fence: Option<&Fence>,
    sharding: Sharding,
    addressed: u32,
) -> Result<Option<u32>, Problem> {
    let (home, has_others) = match command {
        _ if sharding.shards == 1 => return Ok(None),
        // All runs of a client's function must meet the same idempotency record, whichever keys they use.
        Command::Txn(txn) if txn.remembers_success() => (0, shards_of(txn, sharding)?.last() > Some(&0)),
        Command::Txn(txn) => {
            let shards = shards_of(txn, sharding)?;
            let home = last_written(txn).map(|key| sharding.shard_of(key)).or(shards.first().copied());
            (home.unwrap_or(0), shards.len() > 1)
        }
        Command::StreamTxn { txn, streams } => {
            let home = streams.home(sharding.shards).filter(|_| !txn.remembers_success()).unwrap_or(0);
            (
                home,
                shards_of(txn, sharding)?.union(&streams.shards(sharding.shards)).any(|shard| *shard != home),
            )
        }
        Command::Lease(LeaseCommand::Guest(own)) => {
            (own.shard(sharding)?, own.part().is_some_and(|(guests, _)| guests != 0))
        }
        _ if fence.is_none() => return Ok(None),
        Command::Stream(_) => (addressed, false),
        Command::Put { .. } | Command::Delete { .. } | Command::Operate { .. } | Command::Lease(_) => {
            (command.shard(sharding)?, false)
        }
        _ => return Ok(None),
    };
    let of_lock = fence.map(|fence| lock_shard(&fence.name, sharding)).transpose()?;
    Ok((has_others || of_lock.is_some_and(|shard| shard != home)).then_some(home))
}

/// A request that spans shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The deciding shard.
    pub home: u32,
    /// The part of each shard, including the home.
    pub parts: BTreeMap<u32, Part>,
    layout: Layout,
    fingerprint: [u8; 16],
    streams: BTreeSet<String>,
}

impl Plan {
    /// Divides a request for which [`home`] returns a shard.
    ///
    /// # Errors
    /// As for [`home`].
    pub fn of(
        command: &Command,
        fence: Option<&Fence>,
        sharding: Sharding,
        addressed: u32,
    ) -> Result<Option<Plan>, Problem> {
        let Some(home) = home(command, fence, sharding, addressed)? else { return Ok(None) };
        let mut commands = BTreeMap::new();
        let mut layout = Layout::Home;
        let mut names = BTreeSet::new();
        match command {
            Command::Txn(txn) => {
                let (txns, of_txn) = split(txn, home, sharding)?;
                commands.extend(txns.into_iter().map(|(shard, txn)| (shard, Command::Txn(txn))));
                layout = Layout::Txn(of_txn);
            }
            Command::StreamTxn { txn, streams } => {
                names.extend(streams.steps().map(|step| step.stream().to_owned()));
                let (mut txns, of_txn) = split(txn, home, sharding)?;
                for shard in streams.shards(sharding.shards) {
                    let txn = txns.remove(&shard).unwrap_or_default();
                    let streams = streams.of_shard(shard, sharding.shards);
                    commands.insert(shard, Command::StreamTxn { txn, streams });
                }
                commands.extend(txns.into_iter().map(|(shard, txn)| (shard, Command::Txn(txn))));
                let [then, otherwise] =
                    [true, false].map(|succeeded| streams.append_shards(succeeded, sharding.shards));
                layout = Layout::Txn(TxnLayout { appends: Some(Branches { then, otherwise }), ..of_txn });
            }
            Command::Lease(LeaseCommand::Guest(own)) if let Some((guests, part)) = own.part() => {
                commands.extend(guest_shards(guests).map(|shard| (shard, part.clone().into())));
                if matches!(own, GuestCommand::End { .. }) {
                    layout = Layout::LeaseEnd;
                }
            }
            _ => {}
        }
        commands.entry(home).or_insert_with(|| command.clone());
        let mut parts: BTreeMap<u32, Part> = commands
            .into_iter()
            .map(|(shard, command)| (shard, Part { command: Some(command), fence: None }))
            .collect();
        if let Some(fence) = fence {
            parts.entry(lock_shard(&fence.name, sharding)?).or_default().fence = Some(fence.clone());
        }
        Ok(Some(Plan {
            home,
            parts,
            layout,
            fingerprint: client_fingerprint(command, sharding),
            streams: names,
        }))
    }

    /// Hashes of the keys that the request writes outside its home; `None` if it cannot be in a convoy. The Prepare of
    /// a convoy has the lowest limits, and the event loop applies it. Its parts must therefore be small transactions.
    pub fn shared_keys(&self) -> Option<Vec<u64>> {
        let mut keys = Vec::new();
        for (&shard, part) in self.parts.iter().filter(|(shard, _)| **shard != self.home) {
            let Some(command) = &part.command else { continue };
            let mut add = |key: &[u8]| keys.push(xxh3_64_with_seed(key, shard.into()));
            command.txn().filter(|_| EntryLimits::of(command, || 0) == EntryLimits::First)?.visit_ops(
                &mut |op| {
                    if let TxnOp::Put { key, .. }
                    | TxnOp::Increment { key, .. }
                    | TxnOp::Delete { keys: Keys::One(key), .. } = op
                    {
                        add(key);
                    }
                },
            );
            if let Command::StreamTxn { streams, .. } = command {
                streams.holds().iter().filter(|hold| hold.is_exclusive).for_each(|hold| add(&hold.key));
            }
        }
        matches!(self.layout, Layout::Txn(_)).then_some(keys)
    }

    /// The size of the parts outside the home, in bytes.
    pub fn prepared_bytes(&self) -> usize {
        let others = self.parts.iter().filter(|(shard, _)| **shard != self.home);
        others.map(|(_, part)| stream::encoded_bytes(part)).sum()
    }

    /// The Decide for the home. Without all votes, it only looks up its idempotency key.
    pub fn decide(
        &self,
        attempt: AttemptId,
        age: Age,
        (votes, premises): (&BTreeMap<u32, Vote>, &BTreeMap<u32, Premise>),
        has_key: bool,
    ) -> Command {
        let mut decide = Decide {
            attempt,
            age,
            part: self.parts[&self.home].clone(),
            votes: votes.clone(),
            is_complete: self.parts.keys().filter(|shard| **shard != self.home).eq(votes.keys()),
            layout: self.layout.clone(),
            read_bytes: Branches::default(),
            has_results: Branches::default(),
            fingerprint: self.fingerprint,
            premises: premises.clone(),
            streams: if has_key { self.streams.clone() } else { BTreeSet::new() },
        };
        for succeeded in [true, false] {
            // Results enter the log of the home only if an idempotency record needs them.
            let outcomes = take_outcomes(&mut decide.votes, succeeded);
            if has_key && stream::encoded_bytes(&outcomes) <= RESULTS_BYTES_MAX {
                *decide.has_results.get_mut(succeeded) = true;
                for (vote, whole) in decide.votes.values_mut().zip(votes.values()) {
                    vote.branches.get_mut(succeeded).clone_from(whole.branches.get(succeeded));
                }
            }
            if let Layout::Txn(layout) = &self.layout {
                *decide.read_bytes.get_mut(succeeded) = read_bytes(&layout.merge(succeeded, outcomes));
            }
        }
        Step::Decide(Box::new(decide)).at(self.home)
    }

    /// The response after [`crate::commit::StepOutcome::Decided`], given the numbers of every shard that writes.
    pub fn outcome(
        &self,
        succeeded: bool,
        own: Outcome,
        mut votes: BTreeMap<u32, Vote>,
        assigned: &BTreeMap<u32, Assigned>,
    ) -> Outcome {
        let tried = take_outcomes(&mut votes, succeeded);
        Draft { layout: self.layout.clone(), succeeded, home: self.home, own, tried }.complete(assigned)
    }

    /// The response to a transaction that only reads, given each part's [vote](crate::commit::read_vote) of one
    /// instant.
    ///
    /// # Panics
    /// If the request is no transaction.
    pub fn evaluate(&self, mut votes: BTreeMap<u32, Vote>) -> TxnOutcome {
        let Layout::Txn(layout) = &self.layout else { unreachable!("only transactions are evaluated") };
        let outcome = match self
            .layout
            .keys_hold(votes.iter().map(|(shard, vote)| (*shard, vote.compares.as_slice())))
        {
            Err(refused) => refused.clone(),
            Ok(succeeded) => match votes.values().find_map(|vote| vote.branches.get(succeeded).refusal()) {
                Some(refused) => refused.clone(),
                None => layout.merge(succeeded, take_outcomes(&mut votes, succeeded)),
            },
        };
        let fits = read_bytes(&outcome) <= TXN_READ_BYTES_MAX;
        match outcome {
            Outcome::Txn(txn) | Outcome::Across { txn, .. } if fits => txn,
            _ => TxnOutcome::Refused { revision: NO_REVISION, refusal: TxnRefusal::TooManyBytes },
        }
    }
}

/// Removes the outcomes of a branch from votes, and leaves the refusals.
fn take_outcomes(votes: &mut BTreeMap<u32, Vote>, succeeded: bool) -> BTreeMap<u32, Outcome> {
    let trials = votes.iter_mut().map(|(shard, vote)| (*shard, vote.branches.get_mut(succeeded)));
    trials
        .filter(|(_, trial)| trial.refusal().is_none())
        .filter_map(|(shard, trial)| Some((shard, trial.outcome.take()?)))
        .collect()
}

/// The last single key that a transaction writes, preferably in its first branch.
fn last_written(txn: &Txn) -> Option<&[u8]> {
    txn.otherwise.iter().chain(&txn.then).rev().find_map(|op| match op {
        TxnOp::Put { key, .. }
        | TxnOp::Increment { key, .. }
        | TxnOp::Delete { keys: Keys::One(key), .. } => Some(key.as_slice()),
        TxnOp::Txn(nested) => last_written(nested),
        _ => None,
    })
}

fn shards_of(txn: &Txn, sharding: Sharding) -> Result<BTreeSet<u32>, Problem> {
    let mut shards = BTreeSet::new();
    for keys in txn.compared_keys() {
        shards.extend(Source::of_keys(keys, sharding).shards(sharding));
    }
    for op in txn.ops() {
        shards.extend(Source::of_op(op, sharding)?.into_iter().flat_map(|source| source.shards(sharding)));
    }
    Ok(shards)
}

/// One transaction for each shard with keys, and for the home.
fn split(txn: &Txn, home: u32, sharding: Sharding) -> Result<(BTreeMap<u32, Txn>, TxnLayout), Problem> {
    let shards = shards_of(txn, sharding)?;
    let key_shard = (shards.len() <= 1).then(|| shards.first().copied().unwrap_or(home));
    let mut txns = BTreeMap::from([(home, Txn::default())]);
    let mut layout = TxnLayout { key_shard, ..TxnLayout::default() };
    for compare in &txn.compares {
        let source = if compare.target.is_mark() {
            Source::One(home)
        } else {
            Source::of_keys(&compare.keys, sharding)
        };
        source
            .shards(sharding)
            .for_each(|shard| txns.entry(shard).or_default().compares.push(compare.clone()));
        layout.compares.push(source);
    }
    for (succeeded, ops) in [(true, &txn.then), (false, &txn.otherwise)] {
        for op in ops {
            if succeeded && op.is_boundary() {
                let used =
                    txns.values_mut().filter(|own| own.then.last().is_some_and(|last| !last.is_boundary()));
                used.for_each(|own| own.then.push(op.clone()));
                layout.ops.then.push(Source::Boundary);
                continue;
            }
            let source = Source::of_op(op, sharding)?.unwrap_or(Source::One(home));
            for shard in source.shards(sharding) {
                let own = txns.entry(shard).or_default();
                let own = if succeeded { &mut own.then } else { &mut own.otherwise };
                own.push(op.clone());
            }
            layout.ops.get_mut(succeeded).push(source);
        }
    }
    Ok((txns, layout))
}

impl Source {
    fn of_range(range: &KeyRange, limit: u32, sharding: Sharding) -> Source {
        range.only_shard(sharding).map_or(Source::All { limit }, Source::One)
    }

    fn of_keys(keys: &Keys, sharding: Sharding) -> Source {
        match keys {
            Keys::One(key) => Source::One(sharding.shard_of(key)),
            Keys::Range(range) => Source::of_range(range, 0, sharding),
        }
    }

    /// `None` for a nested transaction without keys.
    fn of_op(op: &TxnOp, sharding: Sharding) -> Result<Option<Source>, Problem> {
        Ok(match op {
            TxnOp::Put { key, .. } | TxnOp::Increment { key, .. } | TxnOp::Get { key } => {
                Some(Source::One(sharding.shard_of(key)))
            }
            TxnOp::Delete { keys, .. } => Some(Source::of_keys(keys, sharding)),
            TxnOp::Range { range, at: Some(revision), .. } if range.only_shard(sharding).is_none() => {
                let message = format!(
                    "a range without a tag has keys in all shards, and revision {revision} can only be of one shard"
                );
                return Err(invalid(message, "omit the revision, or list the range at a position"));
            }
            TxnOp::Range { range, limit, .. } => Some(Source::of_range(range, *limit, sharding)),
            TxnOp::Txn(nested) => nested.shard(sharding, "a nested transaction")?.map(Source::One),
        })
    }

    fn shards(self, sharding: Sharding) -> std::ops::Range<u32> {
        if let Source::One(shard) = self { shard..shard + 1 } else { 0..sharding.shards }
    }
}
