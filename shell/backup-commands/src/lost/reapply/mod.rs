//! `quorate reapply`: writes the keys and records of old disks' lists again.
//!
//! Each write is made once, because a [receipt](receipts) is written with it. The command can thus be killed at any
//! time, and several commands can run at once. The plan takes the same steps, without the writes.

mod keys;
mod lists;
mod receipts;
mod records;
mod repeats;
mod report;
mod since;
mod typed;

use cli_support::{
    client::{Call, CallError, for_long_requests},
    failure::Failure,
};
use quorate::{
    Ack, Client, Entry, Keyspace, Read, WriteCall,
    api::keyspaces::{self as api, Contract},
};
use types::{GroupId, contract::Values};

use self::{
    lists::Lists,
    repeats::Repeats,
    report::{Outcome, Report},
};
use crate::args::Reapply;

/// Beginning of the keys with receipts.
const RECEIPTS_PREFIX: &str = "quorate/reapplied/";
/// Number of transactions in flight. They hide the round trips, and leave the cluster room for its clients.
const AT_ONCE: usize = 8;
/// Most writes in a transaction, and most of their bytes. The rest of a transaction's limits is for the receipts.
const BATCH: (usize, usize) = (256, 512 * 1024);

/// Runs `quorate reapply`.
///
/// # Errors
/// If a list is invalid, the cluster is not the recovered one or does not answer, or writes were left out.
pub async fn run(args: Reapply, json: bool) -> Result<(), Failure> {
    let lists = Lists::read(&args)?;
    let client = for_long_requests(&args.connection.client()?);
    let keyspaces = recovered_keyspaces(&client, &lists).await?;
    let report = Report::new(&lists, args.yes, json);
    let mut targets = Vec::new();
    for (name, writes) in &lists.keyspaces {
        let target = Target::of(&client, name, &keyspaces, &args, &lists, &report)?;
        if let Ok(target) = &target {
            target.refuse_other_receipts(&client, &keyspaces).await?;
        }
        targets.push((name, writes, target));
    }
    let applied = async {
        for (name, writes, target) in targets {
            match target {
                Ok(target) => {
                    keys::reapply(&target, &writes.keys).await?;
                    records::reapply(&target, &writes.partitions).await?;
                }
                Err(reason) => {
                    writes.names().for_each(|write| report.add(name, &write, &Outcome::manual(reason)))
                }
            }
        }
        Ok(())
    };
    let applied = applied.await;
    report.finish(applied)
}

/// The cluster's keyspaces. The old side has the same cluster ID, and would get its own records twice.
async fn recovered_keyspaces(client: &Client, lists: &Lists) -> Result<Vec<api::Keyspace>, Failure> {
    let cluster = client.status().send().await?.into_result().cluster;
    let listed = client.keyspaces().send().await?.into_result();
    let problem = if cluster != lists.cluster {
        format!("the lists are of cluster {}, and the endpoints of cluster {cluster}", lists.cluster)
    } else if listed.receipt.revision.is_none_or(|revision| revision < lists.recovery) {
        "the nodes at the endpoints have not had the recovery of these lists".to_owned()
    } else {
        return Ok(listed.keyspaces);
    };
    Err(Failure::usage(format!("{problem}; nothing was written"))
        .next("name the recovered nodes with --endpoints"))
}

/// A keyspace of the recovered cluster.
struct Target<'a> {
    keyspace: Keyspace,
    contract: &'a Contract,
    /// Whether a transaction can write keys. The keyspace then has its own receipts.
    is_transactional: bool,
    /// The keyspace with the receipts, and the beginning of their keys.
    receipts: (Keyspace, String),
    /// Whether the keyspace is newer than the recovery, and the operator has not named it.
    is_successor: bool,
    repeats: &'a Repeats,
    args: &'a Reapply,
    report: &'a Report,
}

fn is_transactional(contract: &Contract) -> bool {
    contract.replication.as_deref() == Some("raft")
        && contract.values.as_deref() == Some(Values::Register.name())
}

impl<'a> Target<'a> {
    /// The inner error is the reason why the keyspace takes no writes.
    fn of(
        client: &Client,
        name: &str,
        keyspaces: &'a [api::Keyspace],
        args: &'a Reapply,
        lists: &'a Lists,
        report: &'a Report,
    ) -> Result<Result<Target<'a>, &'static str>, Failure> {
        let recovery = lists.recovery;
        let listed = |name: &str| keyspaces.iter().find(|it| it.name == name);
        let contract_of = |name| listed(name).map(|it| &it.contract);
        let contract = match contract_of(name) {
            None => return Ok(Err("the keyspace does not exist; create it, and name it with --keyspace")),
            Some(contract) if contract.replication.as_deref() == Some("leaderless") => {
                return Ok(Err(
                    "a leaderless key has no revision to compare; restore a `quorate backup --data-dir`",
                ));
            }
            Some(contract) => contract,
        };
        let home = if is_transactional(contract) { name } else { &args.receipts_in };
        if !contract_of(home).is_some_and(is_transactional) {
            let message =
                format!("keyspace {home:?} cannot keep the receipts of {name:?}; nothing was written");
            return Err(Failure::usage(message).next("name a Raft keyspace of registers with --receipts-in"));
        }
        Ok(Ok(Target {
            keyspace: client.keyspace(name),
            contract,
            is_transactional: home == name,
            receipts: (client.keyspace(home), format!("{RECEIPTS_PREFIX}{recovery}/{name}/")),
            is_successor: listed(name).is_some_and(|it| GroupId(it.group).create_revision() > recovery)
                && args.connection.named_keyspace().is_none(),
            repeats: &lists.repeats[name],
            args,
            report,
        }))
    }

    /// Sends a write whose repetition is harmless. A named level keeps the write from being early or provisional.
    async fn send<T>(&self, call: WriteCall<T>) -> Result<T, Failure> {
        let ack = if self.contract.ack.as_deref() == Some("all") { Ack::All } else { Ack::Quorum };
        Ok(call.ack(ack).repeatable().send().await?.into_result())
    }

    /// The outcome of a write that neither its key nor its stream forbids.
    fn unless_doubtful(&self, doubt: Option<&'static str>) -> Outcome {
        if self.is_successor {
            return Outcome::manual(
                "the keyspace was created or resharded after the recovery; to write to it, name it with --keyspace",
            );
        }
        doubt.filter(|_| !self.args.include_doubtful).map_or(Outcome::Write, Outcome::Doubtful)
    }
}

/// Reads a key that may be missing.
async fn read_entry(keyspace: &Keyspace, key: &[u8]) -> Result<Entry, Failure> {
    Ok(keyspace.get(key).read(Read::Strong).await.map_err(|error| CallError::of_read(&error))?)
}

/// Passes consecutive batches of writes to `attempt`. A batch that the cluster rejects is halved, until the rejection
/// concerns a single write. That write goes to `rejected`.
async fn in_batches<T>(
    mut rest: &[T],
    bytes: impl Fn(&T) -> usize,
    attempt: impl AsyncFn(&[T]) -> Result<(), Failure>,
    rejected: impl Fn(&T, Outcome),
) -> Result<(), Failure> {
    let mut count_max = BATCH.0;
    while !rest.is_empty() {
        let mut sum = 0;
        let fitting = rest.iter().take(count_max).take_while(|write| {
            sum += bytes(write);
            sum <= BATCH.1
        });
        let (batch, later) = rest.split_at(fitting.count().max(1));
        match (attempt(batch).await, batch) {
            (Ok(()), _) => {}
            (Err(failure), _) if !failure.is_unsupported() => return Err(failure),
            (Err(failure), [write]) => rejected(write, Outcome::Manual(failure.message)),
            (Err(_), _) => {
                count_max = batch.len() / 2;
                continue;
            }
        }
        (rest, count_max) = (later, BATCH.0.min(2 * count_max));
    }
    Ok(())
}
