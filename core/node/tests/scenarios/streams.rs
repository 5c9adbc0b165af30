//! Streams on whole nodes: waiting fetches, catching up, repair, and the share of keys.

use bytes::Bytes;
use keyspace::{Command, Query, Txn};
use node::{Op, ReplyBody, Request};
use storage::{Files, MemFiles};
use stream::{Ack, Change, Contract, Fetch, FetchPart, NewRecord, Partition, Refusal, TxnPart, TxnStep};
use types::{Applied, ErrorCode, Limits, NodeId};
use wire::PeerBody;

use crate::cluster::{Answer, Cluster, put};

pub fn change(change: Change) -> Op {
    Op::Command(Command::Stream(change.into()))
}

pub fn append(bytes: usize) -> Op {
    let record = NewRecord { value: Some(vec![7; bytes].into()), ..NewRecord::default() };
    change(Change::Append { stream: "s".into(), records: vec![record] })
}

pub fn fetch(offset: u64, wait_ms: u64) -> Op {
    let parts = vec![FetchPart { at: Partition::new("s", 0), offset, max_bytes: u64::MAX }];
    Op::Fetch(Fetch { parts, min_bytes: 1, wait_ms, max_bytes: u64::MAX, committed: true })
}

pub fn batches(answer: &Answer) -> Result<Vec<Bytes>, Refusal> {
    let ReplyBody::Records(located) = answer.clone().unwrap().body else { panic!("{answer:?}") };
    located.load().remove(0).map(|fetched| fetched.batches)
}

/// A cluster with a stream, which checkpoints often; its leader; a follower.
fn with_stream(ack: Option<Ack>) -> (Cluster, NodeId, NodeId) {
    with_contract(Contract { segment_bytes: 16 * 1024, ack, ..Contract::default() })
}

fn with_contract(contract: Contract) -> (Cluster, NodeId, NodeId) {
    let limits = Limits {
        segment_bytes: 256 * 1024,
        log_bytes_per_checkpoint: 16 * 1024,
        log_cache_bytes_max: 16 * 1024,
        unapplied_bytes_max: 64 * 1024,
        ..Limits::default()
    };
    let mut cluster = Cluster::new(3, limits);
    let leader = cluster.elect();
    let contract = Box::new(contract);
    cluster.call(leader, change(Change::Create { stream: "s".into(), contract })).unwrap();
    cluster.run_ms(100);
    (cluster, leader, NodeId((leader.0 + 1) % 3))
}

fn fill(cluster: &mut Cluster, leader: NodeId) {
    (0..20).for_each(|_| drop(cluster.call(leader, append(4_000)).unwrap()));
    cluster.run_ms(100);
}

pub fn segments(disk: &MemFiles) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.starts_with("seg-")).collect()
}

#[test]
fn a_fetch_waits_for_records_and_for_its_session() {
    let (mut cluster, leader, follower) = with_stream(None);
    let [short, long] = [100, 4_000].map(|wait_ms| cluster.ask(follower, fetch(0, wait_ms), 5_000));
    cluster.run_ms(200);
    assert_eq!(batches(cluster.answer(follower, short).unwrap()), Ok(Vec::new()));
    assert!(cluster.answer(follower, long).is_none());
    cluster.call(leader, append(1)).unwrap();
    cluster.run_ms(100);
    assert_eq!(batches(cluster.answer(follower, long).unwrap()).unwrap().len(), 1);

    cluster.isolate(follower);
    let mut request = Request::new("default", fetch(0, 0));
    request.options.session = cluster.call(leader, append(1)).unwrap().receipt.session;
    let [short, long] =
        [100, 5_000].map(|timeout_ms| cluster.ask_request(follower, request.clone(), timeout_ms));
    cluster.run_ms(200);
    assert_eq!(cluster.answer(follower, short).unwrap().as_ref().unwrap_err().code, ErrorCode::TooStale);
    cluster.cut.clear();
    cluster.run_ms(500);
    assert_eq!(batches(cluster.answer(follower, long).unwrap()).unwrap().len(), 2);
}

#[test]
fn a_lagging_replica_copies_only_the_blocks_that_it_lacks() {
    let (mut cluster, leader, follower) = with_stream(None);
    fill(&mut cluster, leader);
    let disk = cluster.kill(follower);
    let had = segments(&disk);
    fill(&mut cluster, leader);
    // The leader's copy of one of them is damaged, so the third node has to send it.
    let files = &cluster.machines[&leader].files;
    files.flip(&segments(files)[had.len() + 1], 100, 1);
    cluster.boot(follower, disk);
    cluster.run_ms(2_000);
    let name =
        |block: &wire::message::SegmentBlock| storage::segments::file_name(cluster.group(), block.file);
    let copied = cluster.sent.iter().filter_map(|(.., message)| match &message.body {
        Some(PeerBody::Block(block)) => Some(name(block)),
        _ => None,
    });
    assert!(copied.min().expect("blocks were copied") >= had[had.len() - 1]);
    let disk = cluster.kill(follower);
    disk.crash(&mut || 0);
    cluster.boot(follower, disk);
    cluster.run_ms(500);
    assert_eq!(batches(&cluster.call(follower, fetch(0, 0))).unwrap().len(), 40);
}

#[test]
fn damaged_and_missing_files_are_repaired_and_trimmed_ones_removed() {
    let (mut cluster, leader, _) = with_stream(None);
    fill(&mut cluster, leader);
    let (all, disk) =
        (batches(&cluster.call(leader, fetch(0, 0))).unwrap(), cluster.machines[&leader].files.clone());
    disk.flip(&segments(&disk)[0], 3, 1);
    disk.remove(&segments(&disk)[1]).unwrap();
    assert!(matches!(batches(&cluster.call(leader, fetch(0, 0))), Err(Refusal::Damaged(_))));
    cluster.run_ms(100);
    assert_eq!(batches(&cluster.call(leader, fetch(0, 0))).unwrap(), all[..4]);
    cluster.run_ms(100);
    assert_eq!(batches(&cluster.call(leader, fetch(0, 0))).unwrap(), all);
    cluster.call(leader, change(Change::Trim { at: Partition::new("s", 0), before: None })).unwrap();
    cluster.run_ms(2_500);
    assert!(cluster.machines.values().all(|machine| segments(&machine.files).is_empty()));
}

#[test]
fn a_block_that_readers_want_in_parts_is_read_once_and_its_damage_is_never_served() {
    let (mut cluster, leader, _) =
        with_contract(Contract { segment_bytes: 64 * 1024, ..Contract::default() });
    (0..3).for_each(|_| fill(&mut cluster, leader));
    let all = batches(&cluster.call(leader, fetch(0, 0))).unwrap();
    assert_eq!(batches(&cluster.call(leader, fetch(1, 0))).unwrap(), all[1..]);
    let disk = cluster.machines[&leader].files.clone();
    segments(&disk)[..2].iter().for_each(|name| disk.flip(name, 10_000, 1));

    // Only the first block was wanted in part, so the fetch ends before the second.
    let kept = batches(&cluster.call(leader, fetch(2, 0))).unwrap();
    assert!((10..20).contains(&kept.len()) && kept == all[2..2 + kept.len()], "{} batches", kept.len());
    cluster.run_ms(500);
    assert_eq!(batches(&cluster.call(leader, fetch(2, 0))).unwrap(), all[2..]);
}

#[test]
fn a_put_passes_waiting_appends_which_stay_in_order() {
    let (mut cluster, leader, _) = with_stream(None);
    cluster.slow.extend((0..3).map(NodeId));
    let appends: Vec<_> = (0..30).map(|_| cluster.ask(leader, append(4_000), 5_000)).collect();
    let put = cluster.ask(leader, put("k", "v"), 5_000);
    cluster.slow.clear();
    cluster.run_ms(500);
    let index = |token| {
        cluster.answer(leader, token).unwrap().as_ref().unwrap().receipt.session.seen(cluster.group())
    };
    assert!(appends.iter().map(|token| index(*token)).is_sorted());
    assert!(index(put) < index(appends[3]));
}

/// Number of appends that one client completes in 200 ms, if a sync takes 2 ms.
fn appends_done(stream_share_percent: u64, bytes: usize, uses_keys: bool) -> usize {
    let mut cluster =
        Cluster::new(1, Limits { segment_bytes: 1 << 20, stream_share_percent, ..Limits::default() });
    let leader = cluster.elect();
    cluster.call(leader, change(Change::Create { stream: "s".into(), contract: Box::default() })).unwrap();
    let (mut pending, mut done) = (None, 0);
    for step in 0..100 {
        cluster.slow.insert(leader);
        if step % 10 == 0 {
            cluster.machines.get_mut(&leader).unwrap().node.handle(cluster.now, node::Input::Tick).unwrap();
        }
        let put = uses_keys.then(|| cluster.ask(leader, put("k", "v"), 5_000));
        let token = *pending.get_or_insert_with(|| cluster.ask(leader, append(bytes), 5_000));
        cluster.settle();
        cluster.now.mono_ms += 2;
        cluster.slow.clear();
        cluster.settle();
        assert!(put.is_none_or(|put| cluster.answer(leader, put).is_some()), "a put never waits for a pause");
        if let Some(answer) = cluster.answer(leader, token) {
            assert!(answer.is_ok());
            (pending, done) = (None, done + 1);
        }
    }
    done
}

#[test]
fn a_busy_stream_keeps_to_its_share_while_clients_use_keys() {
    assert_eq!([30, 50, 100].map(|share| appends_done(share, 40_000, true)), [30, 50, 100]);
    assert_eq!(appends_done(30, 40_000, false), 100, "alone, it has all the time");
    assert_eq!(appends_done(30, 1_000, true), 100, "a slow stream never pauses");
}

#[test]
fn a_filling_disk_refuses_appends_before_puts_and_consumers() {
    let (mut cluster, leader, _) = with_stream(None);
    let record = NewRecord { due: stream::Due::At(cluster.now.wall_ms + 500), ..NewRecord::default() };
    cluster.call(leader, change(Change::Append { stream: "s".into(), records: vec![record] })).unwrap();
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), 100 << 20));
    cluster.run_ms(1_000);
    assert_eq!(batches(&cluster.call(leader, fetch(0, 0))), Ok(Vec::new()), "the delayed record waits");
    (0..3).for_each(|node| cluster.disk_free(NodeId(node), 400 << 20));
    assert_eq!(batches(&cluster.call(leader, fetch(0, 500))).unwrap().len(), 1);
    let leader = cluster.elect();
    let then = vec![
        TxnStep::Append { stream: "s".into(), record: NewRecord::default() },
        TxnStep::CommitOffset { group: "g".into(), at: Partition::new("s", 0), next: 1 },
    ];
    let streams = TxnPart { then, ..TxnPart::default() };
    cluster.call(leader, Op::Command(Command::StreamTxn { txn: Txn::default(), streams })).unwrap();
    assert_eq!(cluster.call(leader, append(1)).unwrap_err().code, ErrorCode::NoSpace);
    cluster.call(leader, put("k", "v")).unwrap();
}

#[test]
fn a_stream_with_ack_all_waits_for_every_replica() {
    let (mut cluster, leader, follower) = with_stream(Some(Ack::All));
    assert_eq!(cluster.call(leader, append(1)).unwrap().receipt.acks.required, 3);
    cluster.kill(follower);
    assert_eq!(cluster.call(leader, append(1)).unwrap_err().applied, Applied::Applied);
}

#[test]
fn a_dead_letter_waits_as_its_own_stream_says() {
    let (mut cluster, leader, _) = with_stream(Some(Ack::All));
    let contract =
        Box::new(Contract { attempts_max: Some(1), dead_letter: Some("s".into()), ..Contract::default() });
    cluster.call(leader, change(Change::Create { stream: "jobs".into(), contract })).unwrap();
    let records = vec![NewRecord::default()];
    let appended = cluster.call(leader, change(Change::Append { stream: "jobs".into(), records }));
    assert_eq!(appended.unwrap().receipt.acks.required, 2);
    let query = stream::Query::Offer { group: "g".into(), stream: "jobs".into(), member: "m".into() };
    let ReplyBody::Answer(keyspace::QueryAnswer::Stream {
        result: Ok(stream::Answer::Offer { offer: Some(offer), .. }),
        ..
    }) = cluster.call(leader, Op::Query(Query::Stream(query))).unwrap().body
    else {
        panic!("no offer")
    };
    let (at, purpose) = (Partition::new("jobs", 0), stream::Purpose::DeadLetter(Box::default()));
    let claim = Change::Claim { group: "g".into(), at, token: offer.token, until: offer.until, purpose };
    assert_eq!(cluster.call(leader, change(claim)).unwrap().receipt.acks.required, 3);
    assert_eq!(batches(&cluster.call(leader, fetch(0, 0))).unwrap().len(), 1);
}

#[test]
fn a_block_that_no_running_node_has_does_not_cost_the_majority() {
    let (mut cluster, leader, follower) = with_stream(None);
    let (lagging, third) = (cluster.kill(follower), NodeId((leader.0 + 2) % 3));
    fill(&mut cluster, leader);
    let (intact, files) = (cluster.kill(third), &cluster.machines[&leader].files);
    files.flip(&segments(files)[0], 100, 1);
    cluster.boot(follower, lagging);
    cluster.run_ms(8_000);
    cluster.call(leader, put("k", "v")).unwrap();
    cluster.boot(third, intact);
    assert!(matches!(batches(&cluster.call(follower, fetch(0, 0))), Err(Refusal::Damaged(_))));
    cluster.run_ms(2_000);
    assert_eq!(batches(&cluster.call(follower, fetch(0, 0))).unwrap().len(), 20);
}
