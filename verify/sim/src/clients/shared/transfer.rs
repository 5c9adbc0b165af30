//! Sends the sections of a backup to the server's importer, in the order of the command line.

use std::time::Duration;

use backup::{End, Kind, Section};
use backups::{Target, restore_shard};
use keyspace::{
    Command, Outcome, Restore,
    reshard::{Census, DroppedData, Router},
};
use node::{CatalogOp, FactOp, Op, Reply, ReplyBody, Request};
use types::{Applied, ErrorCode, GroupId, Sharding};

use super::{Customer, KEYSPACE, backup::Backup, server::Server};
use crate::world::failure::Violation;

/// Number of refusals after which a section fails. A lagging node or a late copy of the section can cause a few.
const REFUSALS_MAX: u32 = 8;

/// The destination of sections.
pub(super) struct Transfer<'a> {
    client: &'a Customer,
    keyspace: &'a str,
    id: String,
    replace: bool,
}

impl Backup {
    /// Sorts the records into other shards.
    pub fn moved(&self, to: Sharding) -> Backup {
        let (from, saved) = (self.contract().sharding(), || self.0.iter().map(|(_, section)| section));
        let mut census = Census::new(from, to, DroppedData::default(), Box::new(Vec::<[u64; 3]>::new()));
        saved().try_for_each(|section| census.add(section)).expect("the sections are valid");
        let mut routed = census.first_sections();
        for pass in census.passes() {
            let mut router = Router::new(&census, *pass);
            routed.extend(saved().flat_map(|section| router.add(section).expect("the sections are valid")));
            routed.extend(router.finish());
        }
        routed.extend(census.last_sections());
        Backup(routed)
    }
}

impl<'a> Transfer<'a> {
    pub fn new(client: &'a Customer, keyspace: &'a str, replace: bool) -> Transfer<'a> {
        Transfer { client, keyspace, id: format!("{:016x}", client.unique()), replace }
    }

    /// Restores a backup. Returns `None` if the keyspace has been deleted, or after a recovery.
    pub async fn send_all(&self, backup: &Backup) -> Option<()> {
        for (shard, section) in &backup.0 {
            self.send(*shard, section).await?;
        }
        self.send(0, &Section::of(Kind::End, &End::default())).await
    }

    /// Repeats a section until a node has restored it.
    pub async fn send(&self, shard: u32, section: &Section) -> Option<()> {
        let (client, mut refusals) = (self.client, 0);
        while !client.is_cut() {
            if let Some(server) = Server::reach(client).await {
                // Some deadlines fall between the steps of a section.
                let time_ms = if client.chance(50) { 1 + client.below(30) } else { client.timeout_ms() };
                // The command's attempts are long. Between two regions, a section takes dozens of round trips.
                let time_ms = if client.in_chaos() { time_ms } else { 4 * time_ms };
                let first = Target::new(
                    &server,
                    self.keyspace.into(),
                    self.id.clone(),
                    Duration::from_millis(time_ms),
                );
                let target = Target { shard, replace: self.replace, is_read_in_order: true, ..first };
                let result = server.run(client, restore_shard(&target, section.clone())).await;
                let is_refused =
                    matches!(&result, Some(Err(problem)) if problem.applied == Applied::NotApplied);
                server.replies().iter().for_each(|(request, reply)| self.follow(request, reply, is_refused));
                match result {
                    Some(Ok(_)) => return Some(()),
                    Some(Err(problem)) => {
                        let is_deleted = problem.code == ErrorCode::KeyspaceNotFound;
                        let is_final =
                            matches!(problem.code, ErrorCode::Conflict | ErrorCode::InvalidArgument);
                        refusals += u32::from(is_deleted || is_final);
                        if refusals == REFUSALS_MAX {
                            // A restore cannot continue in the new shards of a reshard.
                            client.expect(is_deleted || client.shop.reshard.borrow().is_some(), || {
                                format!("{:?} of shard {shard}: {problem}", section.kind())
                            });
                            return None;
                        }
                    }
                    None => {}
                }
            }
            client.back_off().await;
            client.choose_node();
        }
        None
    }

    /// Records a step of a section. A section that ends `not_applied` has no step with an effect.
    fn follow(&self, request: &Request, reply: &Reply, is_refused: bool) {
        let has_effect = match (&request.op, &reply.body) {
            (Op::Command(Command::Restore { restore, .. }), ReplyBody::Outcome(Outcome::Restored { .. })) => {
                !matches!(restore, Restore::Times(_))
            }
            (op, _) => matches!(op, Op::Catalog(CatalogOp::Fact(FactOp::Put { .. }))),
        };
        if is_refused && has_effect {
            let message = format!("a section is not applied, after its step {:?}", request.op);
            self.client.require(Err(Violation::safety("refused_writes_never_happen", message)));
        }
        if self.keyspace != KEYSPACE && matches!(request.op, Op::Command(_)) {
            let shards = reply.receipt.session.iter().filter(|(group, _)| *group != GroupId::META);
            self.client.shop.copied_indexes.borrow_mut().extend(shards);
        }
    }
}
