//! A client that follows a key with watches, and resumes from its position at any node and in any era.

use keyspace::{Keys, Query, QueryAnswer};
use node::{Input, Op, ReplyBody, WatchEvent, WatchRequest};
use scenario::swarm::Feature;
use types::{ErrorCode, SessionToken, limits::WATCH_BUFFER_BYTES_MAX};

use super::{Customer, KEYSPACE, liveness::touch, request};
use crate::world::{failure::Violation, plan::MS};

/// An account, which payments hold, and which Redis commands and rewinds write too.
const KEY: &str = "a/0";

/// The key as of a revision of its shard.
#[derive(Clone, Debug)]
struct Mirror {
    revision: u64,
    /// The revision and the value of its last write.
    version: Option<(u64, Vec<u8>)>,
}

async fn read(client: &Customer) -> Option<Mirror> {
    match client.obtain(&request(Op::Query(Query::Get { key: KEY.into() }))).await?.body {
        ReplyBody::Answer(QueryAnswer::Get { revision, row }) => {
            Some(Mirror { revision, version: row.map(|row| (row.mod_revision, row.value)) })
        }
        body => client.unexpected(KEY, &body),
    }
}

pub(super) async fn run(client: Customer) {
    let mut mirror = None;
    loop {
        let is_last = !client.begin_round().await;
        if mirror.is_none() {
            mirror = read(&client).await;
        }
        if follow(&client, &mut mirror).await == Some(true) && is_last {
            return;
        }
    }
}

/// Watches for a while. Returns whether the watch has reached a strong read. `COMPACTED` drops the mirror.
async fn follow(client: &Customer, kept: &mut Option<Mirror>) -> Option<bool> {
    let (mirror, _open) = (kept.as_mut()?, client.enter(Feature::Watches));
    let watch = WatchRequest {
        keyspace: KEYSPACE.into(),
        keys: Keys::One(KEY.into()),
        shard: None,
        from: Some(mirror.revision + 1),
        prev: true,
        outline: false,
        session: SessionToken::default(),
        buffer_bytes: WATCH_BUFFER_BYTES_MAX,
    };
    client.choose_node();
    let (node, token) = (client.node.get(), client.token());
    client.tell(node, Input::Watch { token, request: watch });
    client.think().await;
    client.choose_node();
    drop(client.attempt(touch([KEY.to_owned()].into_iter())).await);
    let truth = read(client).await;
    client.pause(100 * MS + client.below(500 * MS)).await;
    client.tell(node, Input::Unwatch { token });
    for event in client.take_events(token) {
        let before = mirror.clone();
        let mut is_right = true;
        match &event {
            WatchEvent::Changed(changed) => {
                let versions = [&changed.events[0].prev, &changed.events[0].put];
                let [prev, version] =
                    versions.map(|it| it.as_ref().map(|it| (it.mod_revision, it.value.to_vec())));
                is_right = prev == before.version && changed.revision > before.revision;
                *mirror = Mirror { revision: changed.revision, version };
            }
            WatchEvent::Progress(revision) => mirror.revision = before.revision.max(*revision),
            WatchEvent::Ended(problem) if problem.code == ErrorCode::Compacted => {
                return kept.take().and(None);
            }
            _ => {}
        }
        if let Some(truth) = truth.as_ref().filter(|_| !client.is_cut()) {
            let is_passed = (before.revision + 1..mirror.revision).contains(&truth.revision);
            is_right &= !is_passed || before.version == truth.version;
            is_right &= mirror.revision != truth.revision || mirror.version == truth.version;
        }
        if !is_right {
            let message = format!("{event:?} follows {before:?}; a strong read found {truth:?}");
            client.require(Err(Violation::safety("watches_miss_nothing", message)));
        }
    }
    let truth = truth?;
    Some(mirror.version == truth.version)
}
