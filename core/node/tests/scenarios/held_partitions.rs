//! Reads of several partitions while a stopped shard's open transaction holds some of them.

use keyspace::{Command, Outcome, QueryAnswer, Txn};
use node::{CatalogOp, Op, Options, ReplyBody, Request};
use stream::{Answer, Change, ChangeResult, NewRecord, Partition, Purpose, Query, TxnPart, TxnStep};
use types::{Contract, GroupId, Limits, NodeId, Problem, Reason};

use super::{keyspaces::call, streams::change};
use crate::cluster::Cluster;

const KEYSPACE: &str = "wide";
const SHARDS: u32 = 3;
const PARTITIONS: u32 = 6;
/// The shard that stops while it decides the transaction.
const HOME: u32 = 1;

/// A keyspace whose stream `s` has one record in each partition.
struct Streams {
    cluster: Cluster,
    stream: stream::Stream,
    home: GroupId,
}

impl Streams {
    fn new(is_spread: bool) -> Streams {
        let mut cluster = Cluster::new(3, Limits::default());
        let at = cluster.elect();
        let op = CatalogOp::Create(Contract { shards: SHARDS, ..Contract::default() });
        call(&mut cluster, at, KEYSPACE, Op::Catalog(op)).unwrap();
        let stream = create(&mut cluster, "s", is_spread);
        for partition in 0..PARTITIONS {
            let append = change(Change::Append { stream: "s".into(), records: vec![record(partition)] });
            call(&mut cluster, at, KEYSPACE, append).unwrap();
        }
        let home = cluster.machines[&at].node.keyspace_group(KEYSPACE).unwrap().shard(HOME);
        Streams { cluster, stream, home }
    }

    fn partitions_in(&self, shard: u32) -> Vec<u32> {
        (0..PARTITIONS).filter(|partition| self.stream.shard_of(*partition, SHARDS) == shard).collect()
    }

    /// Stops the home while it decides a transaction with a record for each of these partitions.
    fn hold(&mut self, held: &[u32]) {
        // The first record selects the home.
        let leading = create(&mut self.cluster, "leading", true);
        let first = (0..PARTITIONS).find(|partition| leading.shard_of(*partition, SHARDS) == HOME).unwrap();
        let append =
            |name: &str, partition| TxnStep::Append { stream: name.into(), record: record(partition) };
        let then = [append("leading", first)].into_iter().chain(held.iter().map(|held| append("s", *held)));
        let streams = TxnPart { then: then.collect(), ..TxnPart::default() };
        let command = Command::StreamTxn { txn: Txn::default(), streams };
        let (leader, _) = self.cluster.machines[&NodeId(0)].node.leader_of(self.home).unwrap();
        self.cluster.mute = Some(self.home);
        let options = Options { may_cross: true, ..Options::default() };
        self.cluster.ask_request(
            leader,
            Request { options, ..Request::new(KEYSPACE, Op::Command(command)) },
            5_000,
        );
    }

    /// The answer, and the partitions that it lacks. All of them must name the home.
    fn query(
        &mut self,
        at: NodeId,
        query: Query,
        allows_partial: bool,
        timeout_ms: u64,
    ) -> Result<(Answer, Vec<u32>), Problem> {
        let request = Request {
            options: Options { allows_partial, ..Options::default() },
            ..Request::new(KEYSPACE, Op::Query(keyspace::Query::Stream(query)))
        };
        let token = self.cluster.ask_request(at, request, timeout_ms);
        self.cluster.run_until("the response", |cluster| cluster.answer(at, token).is_some());
        let body = self.cluster.answer(at, token).unwrap().clone()?.body;
        let ReplyBody::Answer(QueryAnswer::Stream { result, .. }) = body else { panic!("{body:?}") };
        let (answer, unavailable) = result?.into_parts();
        assert!(unavailable.iter().all(|it| it.shard == HOME && it.at.stream == "s"), "{unavailable:?}");
        Ok((answer, unavailable.into_iter().map(|it| it.at.partition).collect()))
    }

    /// Claims records until none is offered. Returns their partitions, sorted. Each offer must lack `lacking`.
    fn drain(&mut self, at: NodeId, group: &str, lacking: &[u32]) -> Vec<u32> {
        let mut claimed = Vec::new();
        loop {
            let query = Query::Offer { group: group.into(), stream: "s".into(), member: "m".into() };
            let (answer, unavailable) = self.query(at, query, true, 500).unwrap();
            let Answer::Offer { offer, idle, .. } = answer else { panic!("{answer:?}") };
            assert_eq!(unavailable, lacking);
            assert!(idle.iter().all(|(partition, _)| !lacking.contains(partition)), "{idle:?}");
            let Some(stream::Offer { partition, token, until, .. }) = offer else {
                claimed.sort_unstable();
                return claimed;
            };
            let place = Partition::new("s", partition);
            let claim =
                Change::Claim { group: group.into(), at: place, token, until, purpose: Purpose::Skip };
            call(&mut self.cluster, at, KEYSPACE, change(claim)).unwrap();
            claimed.push(partition);
        }
    }
}

fn create(cluster: &mut Cluster, name: &str, is_spread: bool) -> stream::Stream {
    let mut contract = stream::Contract { partitions: PARTITIONS, ..stream::Contract::default() };
    contract.set_spread(is_spread);
    let create = change(Change::Create { stream: name.into(), contract: contract.into() });
    let created = call(cluster, NodeId(0), KEYSPACE, create).unwrap().body;
    let ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Stream(stream)), .. }) = created else {
        panic!("{created:?}")
    };
    *stream
}

fn record(partition: u32) -> NewRecord {
    NewRecord { partition: Some(partition), ..NewRecord::default() }
}

fn describe() -> Query {
    Query::Stream { stream: "s".into() }
}

#[test]
fn reads_of_several_partitions_lack_only_the_held_and_the_stopped_ones() {
    let mut streams = Streams::new(true);
    // Each held partition shares its shard with a free partition.
    let (stopped, held) = (streams.partitions_in(HOME), [0, 2].map(|shard| streams.partitions_in(shard)[0]));
    streams.hold(&held);
    streams.cluster.run_ms(5_000);
    let (lacking, free): (Vec<u32>, Vec<u32>) =
        (0..PARTITIONS).partition(|partition| stopped.contains(partition) || held.contains(partition));
    for at in (0..3).map(NodeId) {
        assert_eq!(streams.query(at, describe(), true, 500).unwrap().1, lacking);
        let group = format!("g{at}");
        assert_eq!(streams.drain(at, &group, &lacking), free);
        assert_eq!(streams.query(at, Query::Offsets { group, after: None }, true, 500).unwrap().1, lacking);
        let bounds = Query::Bounds { at: Partition::new("s", held[0]) };
        assert!(streams.query(at, bounds, true, 500).is_err());
        assert!(streams.query(at, describe(), false, 500).is_err());
    }

    streams.cluster.mute = None;
    streams.cluster.run_ms(5_000);
    assert_eq!(streams.drain(NodeId(0), "g0", &[]), lacking);
}

#[test]
fn a_stream_in_one_shard_lacks_only_its_held_partition() {
    let mut streams = Streams::new(false);
    streams.hold(&[4]);
    streams.cluster.run_ms(5_000);
    for at in (0..3).map(NodeId) {
        assert_eq!(streams.query(at, describe(), true, 500).unwrap().1, [4]);
        let group = format!("g{at}");
        assert_eq!(streams.drain(at, &group, &[4]), [0, 1, 2, 3, 5]);
        assert_eq!(streams.query(at, Query::Offsets { group, after: None }, true, 500).unwrap().1, [4]);
    }
    let node = &streams.cluster.machines[&NodeId(0)].node;
    let (leader, _) = node.leader_of(node.keyspace_group(KEYSPACE).unwrap()).unwrap();
    assert_eq!(streams.query(leader, describe(), false, 500).unwrap_err().reason, Reason::Held);
}

#[test]
fn a_partial_read_waits_for_a_transaction_that_has_not_stalled() {
    let mut streams = Streams::new(false);
    streams.hold(&[4]);
    streams.cluster.run_ms(100);
    assert!(streams.query(NodeId(0), describe(), true, 500).is_err());
    // A read that waits passes the part once it has stalled.
    assert_eq!(streams.query(NodeId(0), describe(), true, 5_000).unwrap().1, [4]);
}

#[test]
fn a_record_for_any_partition_avoids_the_held_ones() {
    let mut streams = Streams::new(true);
    let held = [streams.partitions_in(0), vec![streams.partitions_in(2)[0]]].concat();
    streams.hold(&held);
    streams.cluster.run_ms(5_000);
    for at in (0..9).map(|number| NodeId(number % 3)) {
        let append = change(Change::Append { stream: "s".into(), records: vec![NewRecord::default()] });
        let body = call(&mut streams.cluster, at, KEYSPACE, append).unwrap().body;
        let ReplyBody::Outcome(Outcome::Stream { result: Ok(ChangeResult::Appended(positions)), .. }) = body
        else {
            panic!("{body:?}")
        };
        assert_eq!(positions[0].partition, streams.partitions_in(2)[1]);
    }
}
