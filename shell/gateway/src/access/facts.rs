//! The facts of the meta group that hold users.

use std::time::Duration;

use etcd::auth::Store;
use host::{
    admission::{Priority, QueueKey},
    run::NodeLink,
};
use kafka::sasl::Users;
use node::{CatalogAnswer, CatalogOp, Fact, FactOp, Op, ReplyBody, Request};
use tokio::time::Instant;
use types::{ErrorCode, Problem};

use super::entropy;

/// The fact with the stored users.
pub(crate) const RECORD_FACT: &str = "access";
/// The fact with the users of Kafka's own scheme.
pub(crate) const KAFKA_FACT: &str = "kafka/users";

/// The fact with the users of etcd's own scheme.
pub(crate) fn etcd_fact(keyspace: &str) -> String {
    format!("etcd/{keyspace}")
}

pub(crate) fn etcd_store(fact: &Fact) -> Result<Store, Problem> {
    if fact.revision == 0 {
        return Ok(Store::default());
    }
    Store::decode(&fact.value).map_err(|_| unreadable("the users of the etcd API"))
}

pub(crate) fn kafka_users(fact: &Fact) -> Result<Users, Problem> {
    if fact.revision == 0 {
        return entropy().map(Users::new);
    }
    Users::decode(&fact.value).ok_or_else(|| unreadable("the Kafka users"))
}

fn unreadable(what: &str) -> Problem {
    let message = format!("this release cannot read {what}");
    Problem::not_applied(ErrorCode::UnsupportedVersion, message, "upgrade this node")
}

/// Reads or writes a fact. The request has a flow of its own, so that the load of clients does not delay a proof.
pub(super) async fn ask(
    link: &NodeLink,
    name: &str,
    op: FactOp,
    time_limit: Duration,
) -> Result<Fact, Problem> {
    let request = Box::new(Request::new(name, Op::Catalog(CatalogOp::Fact(op))));
    let key = QueueKey::new("access", name, Priority::High).apart();
    match link.answer(request, key, 0, Instant::now() + time_limit).await?.body {
        ReplyBody::Catalog(CatalogAnswer::Fact(fact)) => Ok(fact),
        _ => unreachable!("the node answers a request about a fact with the fact"),
    }
}
