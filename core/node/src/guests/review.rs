//! A leader's check that the home of each of its guests lists that guest.
//!
//! A recovery or a backup without a cut can lose a list or a lease. An unlisted guest would never end. Each leader
//! therefore checks its guests once, and again after a restore. The repairs are transactions that check the lease
//! themselves, so a late or needless repair is harmless.

use std::collections::{BTreeMap, BTreeSet};

use keyspace::{
    LeaseOutcome, Outcome,
    lease::{GuestCommand, leases},
};
use types::{GroupId, LeaseId, Role, limits::SHARDS_MAX};

use super::{across, reads::find};
use crate::{
    api::ReplyBody,
    tasks::{LocalState, Task},
};

/// Leases that are read at once. It bounds the concurrent repairs.
const PAGE_LEASES: usize = 256;
const STEP_TIMEOUT_MS: u64 = 5_000;
/// Pause before another try with the homes that have failed.
const RETRY_MS: u64 = 500;

/// Some guests of a shard.
struct GuestPage {
    keyspace: String,
    by_home: BTreeMap<u32, Vec<LeaseId>>,
    /// The last lease that was read, unless no other follows.
    last: Option<LeaseId>,
}

/// Runs until each guest is listed or has ended, or until this node no longer leads the group in this term.
pub(crate) async fn review(mut task: Task, group: GroupId, term: u64) {
    let mut homes: BTreeSet<u32> = (0..SHARDS_MAX).collect();
    while !homes.is_empty() {
        let (mut failed, mut after) = (BTreeSet::new(), None);
        loop {
            let Some(page) = task.read(move |local| read_page(local, group, term, after)).await else {
                return;
            };
            for (home, ids) in page.by_home {
                if !homes.contains(&home) {
                    continue;
                }
                let is_done = repair(&mut task, &page.keyspace, group, (home, ids)).await;
                failed.extend((is_done != Some(true)).then_some(home));
                // A repair that has failed at a held key does not delay the home's other guests.
                if is_done.is_none() {
                    homes.remove(&home);
                }
            }
            after = page.last;
            if after.is_none() {
                break;
            }
            task.sleep(1).await;
        }
        homes = failed;
        task.sleep(if homes.is_empty() { 0 } else { RETRY_MS }).await;
    }
}

fn read_page(local: &LocalState<'_>, group: GroupId, term: u64, after: Option<LeaseId>) -> Option<GuestPage> {
    let own =
        local.raft.get(group).filter(|own| own.raft().role() == Role::Leader && own.raft().term() == term)?;
    let shards = local.directory.get(own.name())?.contract.shards;
    let (mut page, mut count) =
        (GuestPage { keyspace: own.name().to_owned(), by_home: BTreeMap::new(), last: None }, 0);
    leases(local.store, group, after, &mut |id, lease| {
        if lease.is_guest() {
            page.by_home.entry(id.shard(shards)).or_default().push(id);
        }
        count += 1;
        page.last = (count == PAGE_LEASES).then_some(id);
        page.last.is_none()
    })
    .ok()?;
    Some(page)
}

/// Lists or ends the guests of one home. Returns whether none needs another try, or `None` without the home.
async fn repair(
    task: &mut Task,
    keyspace: &str,
    group: GroupId,
    (home, ids): (u32, Vec<LeaseId>),
) -> Option<bool> {
    task.set_deadline(task.now_ms() + STEP_TIMEOUT_MS);
    let found = find(task, keyspace, home, ids.clone()).await.ok()?;
    let (guests, mut sent) = (1_u64 << group.shard_number().unwrap_or(0), 0);
    for id in ids {
        let command = match found.get(&id) {
            Some((_, listed)) if listed & guests != 0 => continue,
            Some((lease, _)) => GuestCommand::Admit { id, guests, ttl_ms: lease.ttl_ms },
            None => GuestCommand::Evict { id, guests },
        };
        task.send(across(keyspace, command));
        sent += 1;
    }
    let mut is_done = true;
    for _ in 0..sent {
        let body = task.receive().await.1.map(|reply| reply.body);
        is_done &= matches!(body, Ok(ReplyBody::Outcome(Outcome::Lease(LeaseOutcome::Listed { .. }))));
    }
    Some(is_done)
}
