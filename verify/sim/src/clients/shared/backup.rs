//! Backups of the shop, by the server's exporter: of a cut, of a frozen shard, and of single shards.

use std::{collections::BTreeSet, time::Duration};

use backup::{Kind, Origin, Row, Section, Shard};
use backups::{Authority, ExportError, Majority, ShardExport};
use node::{
    Op, ReplyBody,
    backup::{ShardView, ViewOutcome, no_checkpoint},
    cuts::{BackupOp, CutReply},
};
use scenario::swarm::Feature;
use types::{Contract, ErrorCode, Problem, SessionToken};

use super::{
    Customer, KEYSPACE, generation,
    liveness::key_in,
    once, operator, request,
    server::Server,
    users::{ACCOUNTS, number_in},
};
use crate::world::{
    failure::Violation,
    plan::{MS, SECOND},
};

/// Time limit for the strong read, and for the checkpoint, with which an export begins.
const BEGIN_US: u64 = SECOND;

/// The state that an export reads.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// A checkpoint with all acknowledged writes.
    Majority,
    /// The fork with this cut and index.
    Fork(u64, u64),
}

/// The sections of shards, each with its shard's number.
#[derive(Clone, Default)]
pub(super) struct Backup(pub Vec<(u32, Section)>);

impl Backup {
    pub fn heads(&self) -> impl Iterator<Item = Shard> {
        self.of_kind(Kind::Shard).flat_map(Section::record)
    }

    pub fn contract(&self) -> Contract {
        let head = self.heads().next().expect("a backup has a shard");
        serde_json::from_str(&head.contract).expect("a head has a contract")
    }

    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Section> {
        self.0.iter().map(|(_, section)| section).filter(move |section| section.kind() == kind)
    }

    /// Returns the keys without pages or a deadline.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        self.of_kind(Kind::Rows).flat_map(Section::records).flatten()
    }

    /// Returns the sum of the accounts.
    pub fn total(&self) -> i64 {
        self.rows()
            .filter(|row| row.key.starts_with(ACCOUNTS.as_bytes()))
            .filter_map(|row| number_in(&row.value))
            .sum()
    }
}

fn stopped() -> Problem {
    Problem::not_applied(ErrorCode::Unavailable, "the node has stopped", "use another node")
}

/// Exports a shard from the client's node.
pub(super) async fn export(client: &Customer, shard: u32, source: Source) -> Result<Backup, Problem> {
    client.shop.exported.borrow_mut().insert((client.node.get(), shard));
    let server = Server::reach(client).await.ok_or_else(stopped)?;
    let majority = Majority { node: &server, keyspace: KEYSPACE, shard };
    let (view, cut) = match source {
        Source::Majority => {
            let session = server.run(client, majority.session(Duration::from_micros(BEGIN_US))).await;
            (checkpointed(client, shard, session.ok_or_else(stopped)??).await?, None)
        }
        Source::Fork(cut, index) => {
            let view = client.inspect(move |node, _| node.forked_shard(KEYSPACE, shard, cut, index)).await;
            (view.ok_or_else(stopped)??, Some(cut))
        }
    };
    let export = ShardExport {
        keyspace: KEYSPACE,
        shard,
        view: &view,
        users: None,
        known: &BTreeSet::new(),
        authority: Authority::Majority(majority),
        origin: Origin::default(),
        cut,
    };
    let mut sections = Vec::new();
    let mut emit = |section| {
        sections.push((shard, section));
        Ok(())
    };
    let exported = server.run(client, export.run(&mut emit)).await;
    match exported {
        Some(Ok(())) => Ok(Backup(sections)),
        Some(Err(ExportError::Failed(problem))) => Err(problem),
        Some(Err(ExportError::Disconnected)) | None => Err(stopped()),
    }
}

async fn checkpointed(client: &Customer, shard: u32, session: SessionToken) -> Result<ShardView, Problem> {
    let (until_us, mut index) = (client.now_us() + BEGIN_US, None);
    while client.now_us() < until_us {
        let session = session.clone();
        let outcome =
            client.inspect(move |node, now| node.view_shard(now, KEYSPACE, shard, &session, index)).await;
        match outcome.ok_or_else(stopped)?? {
            ViewOutcome::Now(view) => return Ok(*view),
            ViewOutcome::Later(entry) => index = Some(entry),
        }
        client.pause(20 * MS).await;
    }
    Err(no_checkpoint())
}

/// Tries to save all shards with whole transactions. The accounts of the backup must add up.
pub(super) async fn take_whole(client: &Customer) -> Option<Backup> {
    let began_us = client.now_us();
    let backup = match operator::show(client).await?.contract.shards {
        1 => export(client, 0, Source::Majority).await.ok().filter(|it| it.contract().shards == 1)?,
        _ => take_cut(client).await?,
    };
    client.check_total(backup.total(), began_us);
    (!client.is_cut()).then_some(backup)
}

async fn take_cut(client: &Customer) -> Option<Backup> {
    let cut = client.unique();
    client.shop.open_cuts.update(|count| count + 1);
    let body = client.call(request(Op::Backup(BackupOp::Fork { cut }))).await.ok()?.body;
    let ReplyBody::Cut(CutReply::Forked { nodes, indexes }) = body else {
        return client.unexpected("a cut", &body);
    };
    let mut shards = Vec::new();
    for (shard, (node, index)) in (0..).zip(nodes.iter().zip(indexes)) {
        client.node.set(*node);
        shards.push(export(client, shard, Source::Fork(cut, index)).await.ok().map(|saved| saved.0));
    }
    client.shop.open_cuts.update(|count| count - 1);
    for node in nodes {
        client.node.set(node);
        client.send(request(Op::Backup(BackupOp::Release { cut })), 100);
    }
    shards.into_iter().collect::<Option<Vec<_>>>().map(|shards| Backup(shards.concat()))
}

pub(super) async fn take_cuts(client: Customer) {
    while client.begin_round().await {
        let running = client.enter(Feature::BackupCut);
        take_whole(&client).await;
        drop(running);
        client.think().await;
        client.think().await;
    }
}

/// Saves single shards. A [lasting outage](super::liveness) demands this of each healthy shard.
pub(super) async fn take_partial(client: Customer) {
    while client.begin_round().await {
        save_any_shard(&client).await;
        client.think().await;
        client.think().await;
    }
}

/// The backup must have a write that was acknowledged just before.
async fn save_any_shard(client: &Customer) -> Option<()> {
    let (keyspace, _running) = (operator::show(client).await?, client.enter(Feature::PartialBackup));
    let shard = client.below(keyspace.contract.shards.into()) as u32;
    let key = key_in(keyspace.contract.sharding(), shard, "saved");
    let written = client.obtain(&once(client.unique(), client.put(key.clone(), None))).await?;
    client.choose_node();
    let backup = export(client, shard, Source::Majority).await.ok()?;
    let is_comparable = generation(&written) == keyspace.group.create_revision()
        && backup.contract().sharding() == keyspace.contract.sharding();
    let found = backup.rows().find(|row| row.key == key.as_bytes()).map(|row| row.mod_revision);
    if is_comparable && !client.is_cut() && found < written.receipt.revision {
        let message = format!("shard {shard} has {key} at {found:?}, after {:?}", written.body);
        client.require(Err(Violation::safety("backups_are_whole", message)));
    }
    Some(())
}
