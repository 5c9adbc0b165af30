//! Translates requests of clients into commands and queries. Those that the keyspace would accept can be written to
//! the log, and are unchanged when they are read back.
#![no_main]

use etcd::{
    election, json,
    kv::{
        change::{self, Compaction},
        range::{Range, ResponseBuilder},
        txn,
    },
    lease, lock,
    pb::{etcdserverpb as pb, v3electionpb, v3lockpb},
    watch,
};
use fuzz::Method;
use keyspace::{Command, Item, Query};
use prost::Message;
use serde::de::DeserializeOwned;

// The first byte chooses the method. A message that begins with a brace is JSON.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((method, bytes)) = Method::choose(input) else { return };
    let (_, name) = method.path.rsplit_once('/').expect("a path has a service and a method");
    match name {
        "Range" => of(bytes, |request: pb::RangeRequest| range(&request)),
        "Put" => of(bytes, |request| commanded(change::put(&request).ok())),
        "DeleteRange" => of(bytes, |request| commanded(change::delete(&request).ok())),
        "Txn" => of(bytes, |request| {
            txn::is_serializable(&request);
            commanded(txn::txn(&request).ok().map(Command::Txn));
        }),
        "Compact" => of(bytes, |request: pb::CompactionRequest| match change::compact(request.revision) {
            Ok(Compaction::To(command)) => commanded(Some(command)),
            Ok(Compaction::ToTheBeginning(txn)) => queried(Query::Txn(txn)),
            Err(_) => {}
        }),
        "Watch" => of(bytes, |request: pb::WatchRequest| {
            if let Some(pb::watch_request::RequestUnion::CreateRequest(create)) = &request.request_union {
                let _ = watch::asked(create);
            }
        }),
        "LeaseGrant" => of(bytes, |request| commanded(lease::grant(&request).ok().map(Command::Lease))),
        "Unlock" => of(bytes, |request: v3lockpb::UnlockRequest| commanded(lock::unlock(&request.key).ok())),
        "Proclaim" => of(bytes, |request: v3electionpb::ProclaimRequest| {
            let leader = request.leader.unwrap_or_default();
            commanded(Some(Command::Txn(election::proclaim(&leader, request.value.to_vec()))));
        }),
        "Resign" => of(bytes, |request: v3electionpb::ResignRequest| {
            commanded(Some(Command::Txn(election::resign(&request.leader.unwrap_or_default()))));
        }),
        _ => {}
    }
});

fn of<M: Message + Default + DeserializeOwned>(bytes: &[u8], translate: impl Fn(M)) {
    let message = if bytes.starts_with(b"{") { json::decode(bytes).ok() } else { M::decode(bytes).ok() };
    message.into_iter().for_each(translate);
}

fn commanded(command: Option<Command>) {
    if let Some(command) = command.filter(|command| command.validate().is_ok()) {
        let written = keyspace::codec::encode_command(&command);
        assert_eq!(keyspace::codec::decode_command(&written).as_ref(), Ok(&command));
    }
}

fn queried(query: Query) {
    if query.validate().is_ok() {
        let written = keyspace::codec::encode_query(&query);
        assert_eq!(keyspace::codec::decode_query(&written).as_ref(), Ok(&query));
    }
}

/// Answers a range read from a few keys, at once and in pieces. No response may have more keys than the request
/// allows.
fn range(request: &pb::RangeRequest) {
    let Ok(range) = Range::of(request) else { return };
    let (_, _, _) = (range.keys(), range.key_range(), range.revision());
    let mut filling = ResponseBuilder::new(range.clone());
    filling.take((0..8).map(item));
    if range.is_in_key_order() && !request.count_only {
        filling.piece();
    }
    filling.take((8..12).map(item));
    let answer = filling.finish(None, 12);
    assert!(request.limit <= 0 || answer.kvs.len() as i64 <= request.limit);
    assert!(!request.keys_only || answer.kvs.iter().all(|kv| kv.value.is_empty()));
}

fn item(number: u8) -> Item {
    let revision = u64::from(number) + 1;
    let value = vec![number % 3; usize::from(number)];
    let value_bytes = value.len() as u64;
    let row = storage::Row {
        create_revision: revision,
        mod_revision: revision * 2,
        version: 2,
        lease: None,
        value,
    };
    Item { key: vec![b'k', number], row, value_bytes, redis_only: None, expires: false }
}
