//! A restore through a node whose replica of the meta group lags.

use std::time::Duration;

use backup::{Kind, Section, Shard};
use backups::{Call, NodeCalls, Target, restore_shard};
use futures_util::{FutureExt, future::BoxFuture};
use node::{CatalogAnswer, CatalogOp, KeyspaceInfo, Op, Reply, ReplyBody, Request};
use serde_json::json;
use types::{Applied, Contract, ErrorCode, GroupId, Problem, contract::Read};

const CREATED: GroupId = GroupId(256);

/// A node that routes the keyspace's requests to this group. It refuses every step after the keyspace's lookup.
struct NodeWith(GroupId);

fn refused<'a, T: Send + 'a>() -> Call<'a, T> {
    Box::pin(async { Err(Problem::not_applied(ErrorCode::Overloaded, "the restore has begun", "wait")) })
}

impl NodeCalls for NodeWith {
    fn request(&self, request: Request, _: Duration, _: Option<&str>) -> Call<'_, Reply> {
        if request.op != Op::Catalog(CatalogOp::Show) {
            return refused();
        }
        let group = if request.options.read == Some(Read::Eventual) { self.0 } else { CREATED };
        let contract = Contract::default();
        let shown =
            KeyspaceInfo { name: request.keyspace, group, version: 1, contract, fixed_replicas: None };
        let receipt = json!({
            "keyspace": "meta", "requested": "eventual", "delivered": "eventual", "served_by": 0, "role": "follower",
            "acks": { "required": 0, "got": 0, "of": 3, "durable": 0 }, "term": 1, "attempts": 1,
        });
        let body = ReplyBody::Catalog(CatalogAnswer::Shown(shown));
        Box::pin(async { Ok(Reply { body, receipt: serde_json::from_value(receipt).unwrap() }) })
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn wall_ms(&self) -> u64 {
        0
    }

    fn unique_wall_us(&self) -> u64 {
        0
    }

    fn cluster_version(&self) -> u32 {
        types::versions::FLOOR
    }

    fn knows_fact(&self, _: &str, _: &[u8]) -> bool {
        false
    }

    fn admit_restore<'a>(&'a self, _: &'a Target<'a>, _: bool) -> Call<'a, ()> {
        refused()
    }

    fn counts_keys<'a>(&'a self, _: &'a Target<'a>) -> Call<'a, bool> {
        refused()
    }

    fn restore_etcd_users<'a>(&'a self, _: &'a Target<'a>, _: &'a [u8]) -> Call<'a, Vec<String>> {
        refused()
    }
}

#[test]
fn a_node_that_knows_only_the_deleted_keyspace_takes_no_section() {
    for (known, code) in [(GroupId(128), ErrorCode::Unavailable), (CREATED, ErrorCode::Overloaded)] {
        let node = NodeWith(known);
        let target = Target::new(&node, "shop".into(), "01".into(), Duration::from_secs(1));
        let restored = restore_shard(&target, Section::of(Kind::Shard, &Shard::default()));
        let problem = restored.now_or_never().expect("nothing waits").unwrap_err();
        assert_eq!((problem.code, problem.applied), (code, Applied::NotApplied));
    }
}
