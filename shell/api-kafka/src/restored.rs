//! Responses that keep librdkafka going while a restore, a reshard or a recovery replaces its topics.

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use kafka::{Failure, Topics, groups::Restores};
use node::catalog::deleted_terms::follows_deletion;
use stream::{
    Query, Refusal,
    batch::{self, Header},
};
use types::contract::Read;

use super::{api::KafkaApi, keyspace::FIRST_SHARD};

/// Most missing topics of one request that are looked up among the hidden streams.
const LOOKUPS_MAX: usize = 16;

/// Whether these missing topics may be about to return. They must not be reported as unknown then: librdkafka would drop
/// their partitions, and can wait forever for the records in them. `allows_creation` marks a producer's request.
pub(super) async fn may_return(
    kafka_api: &KafkaApi,
    topics: &Topics,
    missing: Vec<String>,
    allows_creation: bool,
) -> bool {
    // A restore into a new keyspace sends all keys before any stream.
    if allows_creation
        && topics.iter().next().is_none()
        && (is_recovered(kafka_api) || topics.version() == 0 && is_recreated(kafka_api))
    {
        return true;
    }
    let look_up = |name| kafka_api.keyspace().stream(name);
    let answers = join_all(missing.into_iter().take(LOOKUPS_MAX).map(look_up)).await;
    answers.iter().any(|answer| !matches!(answer, Err(Failure::Refused(Refusal::NoStream(_)))))
}

/// Whether transactional producers may run although the keyspace has none of their IDs.
pub(super) async fn may_have_lost_producers(kafka_api: &KafkaApi) -> bool {
    // A shard refuses this query until its first restore.
    let restored = Query::RestoredId { id: 0 };
    is_recovered(kafka_api)
        || is_recreated(kafka_api)
        || kafka_api.keyspace().query_prechecked(Some(FIRST_SHARD), restored, Read::Eventual).await.is_ok()
}

/// The keyspace's restores, by the fact that marks a running restore.
pub(super) fn restores(kafka_api: &KafkaApi) -> Restores {
    let Ok(view) = kafka_api.gateway().view() else { return Restores::default() };
    let facts = view.facts().borrow();
    let mark = facts.get(&format!("restore/{}", kafka_api.config().keyspace));
    mark.map(|mark| Restores { version: mark.revision, is_running: !mark.value.is_empty() })
        .unwrap_or_default()
}

/// Whether the last change of the nodes was a recovery.
fn is_recovered(kafka_api: &KafkaApi) -> bool {
    let view = kafka_api.gateway().view();
    view.is_ok_and(|view| view.topology().borrow().stages.last().is_some_and(|stage| stage.is_recovery))
}

fn is_recreated(kafka_api: &KafkaApi) -> bool {
    let known = kafka_api.gateway().view().ok().zip(kafka_api.keyspace().lead(FIRST_SHARD));
    known.is_some_and(|(view, first)| {
        follows_deletion(&view.facts().borrow(), &kafka_api.config().keyspace, first.group)
    })
}

/// The leader epoch that clients see in a batch. A copied batch is stored with 0, and is sent without an epoch: librdkafka
/// orders positions by their epochs, and would commit none that is below its last commit.
pub(super) fn visible_epoch(stored: i32) -> i32 {
    if stored == 0 { -1 } else { stored }
}

/// Gives consecutive batches their [`visible_epoch`]. Copied batches precede all others.
pub(super) fn with_visible_epochs(batches: Bytes) -> Bytes {
    let copied = |rest: &[u8]| Header::parse(rest).ok().filter(|header| header.leader_epoch == 0);
    if copied(&batches).is_none() {
        return batches;
    }
    let (mut batches, mut at) = (BytesMut::from(batches), 0);
    while let Some(header) = copied(&batches[at..]) {
        batch::set_position(&mut batches[at..], header.base_offset, visible_epoch(header.leader_epoch));
        at += header.bytes;
    }
    batches.freeze()
}
