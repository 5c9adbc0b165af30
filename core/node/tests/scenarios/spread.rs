//! Streams in a keyspace with several shards, on whole nodes.

use keyspace::{Command, Txn, TxnOp};
use node::{CatalogOp, Op, ReplyBody};
use stream::{Change, Fetch, FetchPart, NewRecord, Partition, TxnPart};
use types::{Contract, ErrorCode, Feature, Limits, NodeId};

use super::streams::change;
use crate::cluster::{Answer, Cluster};

const KEYSPACE: &str = "wide";

fn call(cluster: &mut Cluster, at: u64, op: Op) -> Answer {
    let token = cluster.ask_keyspace(NodeId(at), KEYSPACE, op, 5_000);
    cluster.run_until("the response", |cluster| cluster.answer(NodeId(at), token).is_some());
    cluster.answer(NodeId(at), token).unwrap().clone()
}

fn with_shards(mut cluster: Cluster) -> Cluster {
    cluster.elect();
    call(&mut cluster, 0, Op::Catalog(CatalogOp::Create(Contract { shards: 3, ..Contract::default() })))
        .unwrap();
    cluster
}

fn create() -> Op {
    let contract = stream::Contract { partitions: 3, ..stream::Contract::default() };
    change(Change::Create { stream: "s".into(), contract: contract.into() })
}

#[test]
fn a_record_in_any_shard_ends_a_fetch_of_all_shards() {
    let mut cluster = with_shards(Cluster::new(3, Limits::default()));
    call(&mut cluster, 0, create()).unwrap();
    for written in 0..3 {
        let part = |partition| FetchPart {
            at: Partition::new("s", partition),
            offset: (partition < written).into(),
            max_bytes: 1_000,
        };
        let fetch = Fetch {
            parts: (0..3).map(part).collect(),
            min_bytes: 1,
            wait_ms: 10_000,
            max_bytes: 1_000,
            committed: true,
        };
        let token = cluster.ask_keyspace(NodeId(1), KEYSPACE, Op::Fetch(fetch), 20_000);
        cluster.run_ms(600);
        assert!(cluster.answer(NodeId(1), token).is_none());
        let records = vec![NewRecord { partition: Some(written), ..NewRecord::default() }];
        call(&mut cluster, 2, change(Change::Append { stream: "s".into(), records })).unwrap();
        cluster.run_ms(80);
        let ReplyBody::Records(located) = cluster.answer(NodeId(1), token).unwrap().clone().unwrap().body
        else {
            panic!("a fetch has records")
        };
        for (partition, fetched) in (0..).zip(located.load()) {
            assert_eq!(fetched.unwrap().batches.len(), usize::from(partition == written));
        }
    }
}

#[test]
fn a_transaction_with_keys_in_another_shard_is_told_a_tag_that_works() {
    let mut cluster = with_shards(Cluster::new(1, Limits::default()));
    let mut transact = |key: &str| {
        let txn = Txn { then: vec![TxnOp::put(key.as_bytes().to_vec(), *b"v")], ..Txn::default() };
        call(&mut cluster, 0, Op::Command(Command::StreamTxn { txn, streams: TxnPart::default() }))
    };
    let problem = ["a", "b", "c", "d"].into_iter().find_map(|key| transact(key).err()).unwrap();
    let tag = problem.message.split(' ').find(|word| word.starts_with('{')).unwrap();
    transact(&format!("{tag}/total")).unwrap();
}

#[test]
fn streams_in_several_shards_wait_for_the_upgrade() {
    let mut cluster = with_shards(Cluster::knowing(Feature::SpreadStreams.since() - 1, 3, Limits::default()));
    for op in [create(), change(Change::NewProducer)] {
        assert_eq!(call(&mut cluster, 0, op).unwrap_err().code, ErrorCode::UnsupportedVersion);
    }
}
