//! Random histories are exported and restored. The copy must answer and continue like the original.

use std::collections::BTreeSet;

use backup::{
    Kind, Section,
    stream_records::{Segment, StreamCheck},
};
use bytes::Bytes;
use fastrand::Rng;
use stream::batch::{self, Codec};
use stream::consume::Streams;
use stream::*;

use crate::replica::{ALL, Replica, done, record};

/// The partitions of the histories. `plain` has transactions, `keyed` is compacted, and `queue` has deliveries.
const PARTITIONS: [(&str, u32); 5] = [("plain", 0), ("plain", 1), ("keyed", 0), ("queue", 0), ("dead", 0)];
const GROUPS: [&str; 2] = ["readers", "workers"];
/// The transactional IDs of the first two producers. The third producer is only idempotent.
const IDS: [&str; 2] = ["first", "second"];

fn run(replica: &Replica, change: Change) -> Result<ChangeResult, Refusal> {
    done(replica.command(change.into()))?
}

fn step(replica: &Replica, step: RestoreStep) -> Result<ChangeResult, Refusal> {
    let command = Command::from(Change::Restore { backup: "b".into(), step });
    assert_eq!(decode(&encode(&command, Vec::new())), Ok(command.clone()));
    done(replica.command(command))?
}

pub fn send(replica: &Replica, section: &Section) -> Result<(), Refusal> {
    let newest = |one| match one {
        RestoreStep::Delayed(records) if replica.rules.get() >= RuleSet::Sixth => {
            RestoreStep::AllDelayed(records)
        }
        other => other,
    };
    RestoreStep::of_section(section, 1)?
        .0
        .into_iter()
        .try_for_each(|one| step(replica, newest(one)).map(drop))
}

pub fn finish(replica: &Replica) -> Result<(), Refusal> {
    while step(replica, RestoreStep::Finish)? == ChangeResult::Unfinished {}
    Ok(())
}

fn fetch(replica: &Replica, at: &Partition, offset: u64, committed: bool) -> Result<FetchedBatches, Refusal> {
    let parts = vec![FetchPart { at: at.clone(), offset, max_bytes: u64::MAX }];
    done(replica.fetch(Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes: u64::MAX, committed }))?.remove(0)
}

/// The clients of a history.
#[derive(Clone)]
struct Clients {
    rng: Rng,
    producers: [Producer; 3],
    /// The next sequence number of each producer in each partition of `plain`.
    sequences: [[i32; 2]; 3],
}

impl Clients {
    fn begin(seed: u64) -> (Replica, Clients) {
        let replica = Replica::empty(1_000);
        let small = Contract { segment_bytes: 1_024, retention_s: Some(40), ..Contract::default() };
        let queue = Contract { attempts_max: Some(3), dead_letter: Some("dead".into()), ..small.clone() };
        let keyed = Contract { cleanup: vec![Cleanup::Compact], tombstone_retention_s: 5, ..small.clone() };
        let plain = Contract { partitions: 2, ..small.clone() };
        let contracts =
            [("gone", small.clone()), ("plain", plain), ("keyed", keyed), ("dead", small), ("queue", queue)];
        for (name, contract) in contracts {
            replica.change(Change::Create { stream: name.into(), contract: contract.into() });
        }
        let delayed = NewRecord { due: Due::At(1 << 30), ..record("k", None) };
        replica.change(Change::Append { stream: "gone".into(), records: vec![record("k", None), delayed] });
        let offsets = vec![(Partition::new("gone", 0), 1)];
        replica.change(Change::Reset { group: GROUPS[0].into(), offsets, backwards: false });
        replica.change(Change::Delete { stream: "gone".into(), version: None });
        let ChangeResult::Producer(producer) = replica.change(Change::NewProducer) else { panic!() };
        let mut clients =
            Clients { rng: Rng::with_seed(seed), producers: [producer; 3], sequences: [[0; 2]; 3] };
        (0..2).for_each(|number| drop(clients.init(&replica, number, None)));
        (replica, clients)
    }

    fn adopt(
        &mut self,
        number: usize,
        result: Result<ChangeResult, Refusal>,
    ) -> Result<ChangeResult, Refusal> {
        if let Ok(ChangeResult::Producer(producer)) = result {
            (self.producers[number], self.sequences[number]) = (producer, [0; 2]);
        }
        result
    }

    fn init(
        &mut self,
        replica: &Replica,
        number: usize,
        current: Option<Producer>,
    ) -> Result<ChangeResult, Refusal> {
        let timeout_ms = RuleSet::Second.limits().transaction_ms;
        self.adopt(
            number,
            run(replica, Change::InitTransactions { id: IDS[number].into(), timeout_ms, current }),
        )
    }

    fn by(&self, number: usize) -> Transactional {
        Transactional { id: IDS[number].into(), producer: self.producers[number], connection: 1 }
    }

    fn record(&mut self) -> NewRecord {
        let value = "v".repeat(self.rng.usize(..400));
        record(&self.rng.u8(..6).to_string(), (self.rng.u8(..8) > 0).then_some(value.as_str()))
    }

    /// Sends a producer's next batch, or repeats its last. Only the first transactional producer uses partition 1.
    fn produce(&mut self, replica: &Replica) -> Result<ChangeResult, Refusal> {
        let number = self.rng.usize(..3);
        let partition = if number == 1 { 0 } else { self.rng.usize(..2) };
        let next = self.sequences[number][partition];
        let sequence = if next > 0 && self.rng.u8(..4) == 0 { next - 1 } else { next };
        let plain = batch::encode_from(self.producers[number], sequence, number < 2, &[&self.record()], 7);
        let packed =
            batch::repack(&plain, [Codec::None, Codec::Zstd][self.rng.usize(..2)], |_| true).unwrap();
        let batches = vec![(Partition::new("plain", partition as u32), packed.into())];
        let result = run(replica, Change::Produce { batches, joins: true });
        if matches!(&result, Ok(ChangeResult::Produced(each)) if each[0].is_ok()) {
            self.sequences[number][partition] = sequence + 1;
        }
        result
    }

    /// Claims the next record of `queue`, and perhaps commits it. Tokens differ after a restore, so none is returned.
    fn deliver(&mut self, replica: &Replica) -> Result<ChangeResult, Refusal> {
        let (group, at, member) = (GROUPS[1].to_owned(), Partition::new("queue", 0), "m".to_owned());
        let query = Query::Offer { group: group.clone(), stream: at.stream.clone(), member: member.clone() };
        let Answer::Offer { offer: Some(offer), .. } = done(replica.query(query))? else {
            return Err(Refusal::Taken);
        };
        let purpose = match offer.attempts {
            0..3 => Purpose::Deliver { member, lease_ms: 500 },
            _ => Purpose::DeadLetter(self.record().into()),
        };
        let until = offer.from + 1;
        let claim =
            Change::Claim { group: group.clone(), at: at.clone(), token: offer.token, until, purpose };
        match run(replica, claim)? {
            ChangeResult::Claimed { token } if self.rng.u8(..3) == 0 => {
                run(replica, Change::Settle { group, at, token, next: Some(until), retry_in_ms: None })
            }
            _ => Ok(ChangeResult::Done),
        }
    }

    fn act(&mut self, replica: &Replica) -> Result<ChangeResult, Refusal> {
        let (stream, partition) = PARTITIONS[self.rng.usize(..PARTITIONS.len())];
        let (at, number) = (Partition::new(stream, partition), self.rng.usize(..2));
        let offset = CommittedOffset { next: self.rng.u64(..12), leader_epoch: None, metadata: "m".into() };
        let (group, offsets) = (GROUPS[0].to_owned(), vec![Commit { at: at.clone(), offset }]);
        match self.rng.u8(..24) {
            0..7 => {
                let delay_ms = self.rng.u64(..200_000);
                let deliver_at_ms = (self.rng.u8(..6) == 0).then_some(replica.now_ms() + delay_ms);
                let record = NewRecord {
                    partition: Some(partition),
                    due: Due::of(deliver_at_ms, None),
                    ..self.record()
                };
                run(replica, Change::Append { stream: stream.into(), records: vec![record] })
            }
            7..12 => self.produce(replica),
            12 => run(replica, Change::StageAhead { by: self.by(number), group, offsets, joins: true }),
            13 | 14 => {
                let end = Change::End { by: self.by(number), commit: self.rng.bool(), bumps: true };
                self.adopt(number, run(replica, end))
            }
            15 => run(replica, Change::CommitAhead { group, offsets, reset: false }),
            16..19 => self.deliver(replica),
            19 => run(replica, Change::Trim { at, before: Some(self.rng.u64(..8)) }),
            20 => {
                let Answer::Stream { stream, .. } =
                    done(replica.query(Query::Stream { stream: "keyed".into() }))?
                else {
                    panic!("not a stream")
                };
                done(compact::compact(replica, &stream, 0, 100)).map(|_| ChangeResult::Done)
            }
            _ => {
                replica.pass(self.rng.u64(..4_000));
                Ok(ChangeResult::Done)
            }
        }
    }
}

/// The answers to queries and fetches, without the leader epochs, files and tokens that a restore changes.
fn observe(replica: &Replica) -> Vec<String> {
    let mut queries = vec![Query::Streams { after: None }, Query::Groups { after: None }];
    queries.push(Query::Transactions { after: None });
    queries.extend(GROUPS.map(|group| Query::Offsets { group: group.into(), after: None }));
    let mut seen = Vec::new();
    for (stream, partition) in PARTITIONS {
        let at = Partition::new(stream, partition);
        let Ok(Answer::Stream { stream, partitions }) =
            done(replica.query(Query::Stream { stream: stream.into() }))
        else {
            continue;
        };
        let Some(&Bounds { start, end, .. }) = partitions.get(partition as usize) else { continue };
        for (offset, committed) in [(start, false), (start, true), (start.midpoint(end), true)] {
            let mut fetched = fetch(replica, &at, offset, committed);
            for batch in fetched.iter_mut().flat_map(|fetched| &mut fetched.batches) {
                let (base_offset, mut bytes) =
                    (batch::Header::parse(batch).unwrap().base_offset, batch.to_vec());
                batch::set_position(&mut bytes, base_offset, 0);
                *batch = Bytes::from(bytes);
            }
            seen.push(format!("{fetched:?}"));
        }
        queries.extend([
            Query::Seek { at: at.clone(), time_ms: None },
            Query::Seek { at: at.clone(), time_ms: Some(20_000) },
            Query::SegmentAge { at: at.clone(), offset: start },
            Query::Segments { at, after: 0 },
            Query::Producers { partitions: vec![(stream.id, partition)], after: None },
        ]);
    }
    for query in queries {
        let mut answer = done(replica.query(query));
        if let Ok(Answer::Segments { segments, .. }) = &mut answer {
            segments.iter_mut().for_each(|segment| segment.file = 0);
        }
        seen.push(format!("{answer:?}"));
    }
    seen
}

fn history(seed: u64) -> (Replica, Clients) {
    let (replica, mut clients) = Clients::begin(seed);
    for _ in 0..clients.rng.usize(..400) {
        let _ = clients.act(&replica);
    }
    (replica, clients)
}

/// The numbers of the producers with an open transaction, in the order of their first records.
fn open_transactions(replica: &Replica, clients: &Clients) -> Vec<usize> {
    let query = |query| done(replica.query(query)).unwrap();
    let Answer::Stream { stream, .. } = query(Query::Stream { stream: "plain".into() }) else { panic!() };
    let Answer::Producers { producers, .. } =
        query(Query::Producers { partitions: vec![(stream.id, 0)], after: None })
    else {
        panic!("not a list of producers")
    };
    let is_open = |number: &usize| match query(Query::Transaction { id: IDS[*number].into() }) {
        Answer::Transaction(Some((info, _))) => matches!(info.state, TransactionState::Open { .. }),
        other => panic!("{other:?}"),
    };
    let mut open: Vec<usize> = (0..2).filter(is_open).collect();
    open.sort_by_key(|number| {
        producers.iter().find(|info| info.producer.id == clients.producers[*number].id)?.open_from
    });
    open
}

#[test]
fn a_restored_copy_answers_and_continues_like_the_original() {
    let (mut kinds, mut aborted) = (BTreeSet::new(), 0);
    for seed in 0..60 {
        let (original, mut clients) = history(seed);
        let sections = original.export(&BTreeSet::new());
        let mut check = StreamCheck::new(false);
        sections.iter().for_each(|section| check.add(section).unwrap());
        let open = open_transactions(&original, &clients);
        let counts = check.finish().unwrap();
        assert_eq!((counts.streams, counts.open_transactions), (4, open.len() as u64), "seed {seed}");
        kinds.extend(sections.iter().map(|section| section.kind() as u32));

        // The first attempt is interrupted. The second sends each section twice.
        let copy = Replica::empty(original.now_ms());
        let interrupted = &sections[..clients.rng.usize(..sections.len())];
        for section in interrupted.iter().chain(sections.iter().flat_map(|section| [section, section])) {
            assert_eq!(send(&copy, section), Ok(()), "seed {seed}");
        }
        assert_eq!(finish(&copy).and_then(|()| finish(&copy)), Ok(()), "seed {seed}");
        sections.iter().for_each(|section| send(&copy, section).unwrap());

        for number in open {
            let commit = Change::End { by: clients.by(number), commit: true, bumps: true };
            assert_eq!(run(&copy, commit), Err(Refusal::TimedOut), "seed {seed}");
            let current = Some(clients.producers[number]);
            clients.init(&original, number, current).unwrap();
            clients.clone().init(&copy, number, None).unwrap();
            clients.init(&original, number, None).unwrap();
            aborted += 1;
        }
        let mut copy_clients = clients.clone();
        for replica in [&original, &copy] {
            replica.pass(2_000);
        }
        assert_eq!(observe(&copy), observe(&original), "seed {seed}");
        for _ in 0..150 {
            assert_eq!(copy_clients.act(&copy), clients.act(&original), "seed {seed}");
        }
        for ms in [0, 30_000, 300_000] {
            for replica in [&original, &copy] {
                replica.pass(ms);
            }
            assert_eq!(observe(&copy), observe(&original), "seed {seed}, {ms} ms later");
        }
    }
    assert!(kinds.into_iter().eq(10..20) && aborted > 0);
}

#[test]
fn damaged_records_are_refused_or_harmless() {
    let mut refused = 0;
    for seed in 0..8 {
        let (original, mut clients) = history(seed);
        let sections = original.export(&BTreeSet::new());
        for round in 0..40 {
            println!("seed {seed}, round {round}");
            let (copy, rng) = (Replica::empty(original.now_ms()), &mut clients.rng);
            let kind = sections[rng.usize(..sections.len())].kind();
            let victim = rng.usize(..sections.len());
            let mut results = Vec::new();
            for (number, section) in sections.iter().enumerate() {
                let mut content =
                    zstd::bulk::decompress(&section.encode()[16..], section.content_bytes()).unwrap();
                if number == victim || section.kind() == kind && rng.u8(..3) == 0 {
                    let at = rng.usize(..content.len());
                    content[at] = [0, 1, 0x7f, rng.u8(..)][rng.usize(..4)];
                }
                results.push(send(&copy, &Section::of_content(section.kind(), content)));
            }
            results.push(finish(&copy));
            refused += usize::from(results.iter().any(Result::is_err));
            let mut clients = clients.clone();
            for _ in 0..40 {
                let _ = clients.act(&copy);
            }
            observe(&copy);
            copy.pass(1 << 40);
        }
    }
    assert!(refused > 50, "only {refused} damaged backups were refused");
}

/// A replica with the stream `s`, which has 20 records in several segments.
fn with_records() -> Replica {
    let (replica, _) = Replica::with(Contract { segment_bytes: 1_024, ..Contract::default() });
    (0..20).for_each(|_| replica.append(&[record("k", Some(&"v".repeat(200)))], Codec::None));
    replica
}

#[test]
fn the_limit_of_delayed_records_stops_new_records_and_no_restore() {
    let (original, _) = Replica::with(Contract::default());
    let delayed = NewRecord { due: Due::At(1 << 30), ..record("k", None) };
    let append = Change::Append { stream: "s".into(), records: vec![delayed] };
    original.change(append.clone());
    let copy = Replica::empty(0);
    copy.change(Change::NewProducer);
    copy.count_delayed(limits::DELAYED_MAX);
    let mut restored = 0;
    for section in original.export(&BTreeSet::new()) {
        for one in RestoreStep::of_section(&section, 1).unwrap().0 {
            if let RestoreStep::Delayed(records) = &one {
                assert!(step(&copy, one.clone()).is_err(), "an earlier entry keeps its effect");
                restored += records.len();
                step(&copy, RestoreStep::AllDelayed(records.clone())).unwrap();
            } else {
                step(&copy, one).unwrap();
            }
        }
    }
    finish(&copy).unwrap();
    let sections = copy.export(&BTreeSet::new());
    assert!(restored == 1 && sections.iter().any(|section| section.kind() == Kind::Delayed));
    assert!(run(&copy, append).is_err());
}

#[test]
fn a_half_restored_stream_is_neither_used_nor_trimmed() {
    let (original, copy) = (with_records(), Replica::empty(0));
    let sections = original.export(&BTreeSet::new());
    let last = sections.iter().rposition(|section| section.kind() == Kind::Batches).unwrap();
    sections[..last].iter().for_each(|section| send(&copy, section).unwrap());
    let restoring = Err(Refusal::Restoring("s".into()));
    assert_eq!(
        run(&copy, Change::Append { stream: "s".into(), records: vec![record("k", None)] }),
        restoring
    );
    assert_eq!(run(&copy, Change::Create { stream: "s".into(), contract: Box::default() }), restoring);
    assert!(matches!(fetch(&copy, &Partition::new("s", 0), 0, true), Err(Refusal::Restoring(_))));
    assert!(matches!(finish(&copy), Err(Refusal::Inconsistent(_))));
    copy.pass(1 << 40);
    sections.iter().for_each(|section| send(&copy, section).unwrap());
    finish(&copy).unwrap();
    assert_eq!(copy.records(), original.records());
}

#[test]
fn batches_wait_for_their_segment_and_forged_offsets_are_refused() {
    let (sections, copy) = (with_records().export(&BTreeSet::new()), Replica::empty(0));
    let first = sections.iter().position(|section| section.kind() == Kind::Segment).unwrap();
    assert_eq!(send(&copy, &sections[first]), Err(Refusal::NoRestore));
    sections[..first].iter().for_each(|section| send(&copy, section).unwrap());
    assert_eq!(send(&copy, &sections[first + 1]), Err(Refusal::Taken));
    let segment: Segment = sections[first].record().unwrap();
    let forged = |segment| send(&copy, &Section::of(Kind::Segment, &segment));
    assert!(matches!(forged(Segment { end: u64::MAX, ..segment.clone() }), Err(Refusal::Inconsistent(_))));
    forged(Segment { start: 1, ..segment.clone() }).unwrap();
    assert!(matches!(forged(Segment { end: segment.end + 1, ..segment }), Err(Refusal::Inconsistent(_))));
    assert!(matches!(send(&copy, &sections[first + 1]), Err(Refusal::Inconsistent(_))));
}

#[test]
fn a_stream_is_replaced_only_on_request_and_its_group_loses_its_members() {
    let original = with_records();
    let summary =
        GroupSummary { kind: "classic".into(), protocol_type: "c".into(), generation: 7, members: 2 };
    let membership = Bytes::from_static(b"members");
    original.change(Change::StoreGroup { group: "g".into(), summary: summary.clone(), membership });
    let (copy, old) = Replica::with(Contract::default());
    for section in original.export(&BTreeSet::new()) {
        if let [RestoreStep::Stream { stream, .. }] = &RestoreStep::of_section(&section, 1).unwrap().0[..] {
            assert_eq!(send(&copy, &section), Err(Refusal::Exists("s".into())));
            step(&copy, RestoreStep::Stream { stream: stream.clone(), replaces: true }).unwrap();
        }
        send(&copy, &section).unwrap();
    }
    finish(&copy).unwrap();
    copy.pass(1);
    assert_eq!(copy.records(), original.records());
    let at = Partition::new("s", 0);
    let fetched = fetch(&copy, &at, 0, true).unwrap();
    assert!(fetched.id > old.id);
    assert_eq!(batch::Header::parse(&fetched.batches[0]).unwrap().leader_epoch, 0);
    copy.append(&[record("k", None)], Codec::None);
    assert_eq!(done(copy.query(Query::EpochEnd { at, epoch: 0 })), Ok(Answer::EpochEnd(20)));
    let membership = Bytes::from_static(&[EMPTIED_MEMBERSHIP, 7, 0, 0, 0]);
    let group = Answer::Group { summary: GroupSummary { members: 0, ..summary }, membership };
    assert_eq!(done(copy.query(Query::Group { group: "g".into() })), Ok(group));
}

#[test]
fn a_reader_gets_the_new_records_after_each_restore_of_a_backup() {
    let read = |replica: &Replica, from| {
        let page = done(consume::read(replica, &Partition::new("s", 0), from, ALL)).unwrap();
        (page.records.len(), page.next)
    };
    for original in [with_records(), Replica::with(Contract::default()).0] {
        let (sections, saved) = (original.export(&BTreeSet::new()), original.records());
        original.append(&vec![record("lost", None); 5], Codec::None);
        let mut position = read(&original, saved.len() as u64).1;
        for now_ms in [1_000, 2_000] {
            let copy = Replica::empty(now_ms);
            sections.iter().for_each(|section| send(&copy, section).unwrap());
            assert_eq!(step(&copy, RestoreStep::FinishWithGaps), Ok(ChangeResult::Done));
            assert_eq!(copy.records(), saved);
            copy.append(&vec![record("new", None); 8], Codec::None);
            let (count, next) = read(&copy, position);
            assert_eq!(count, 8);
            position = next;

            let offsets = vec![(Partition::new("s", 0), 0)];
            copy.change(Change::Reset { group: "g".into(), offsets, backwards: false });
            let Ok(Answer::Offsets { offsets, .. }) =
                done(copy.query(Query::Offsets { group: "g".into(), after: None }))
            else {
                panic!("no offsets")
            };
            let mut check = StreamCheck::new(false);
            copy.export(&BTreeSet::new()).iter().for_each(|section| check.add(section).unwrap());
            assert_eq!([offsets[0].lag, check.finish().unwrap().offsets], [saved.len() as u64 + 8; 2]);
        }
    }
}

#[test]
fn retention_passes_the_gap_of_a_restore_only_with_a_later_record() {
    let (original, _) = Replica::with(Contract { retention_s: Some(10), ..Contract::default() });
    original.append(&vec![record("old", None); 5], Codec::None);
    let (copy, at) = (Replica::empty(1_000), Partition::new("s", 0));
    copy.rules.set(RuleSet::Sixth);
    original.export(&BTreeSet::new()).iter().for_each(|section| send(&copy, section).unwrap());
    assert_eq!(step(&copy, RestoreStep::FinishWithGaps), Ok(ChangeResult::Done));
    let expire = || (0..3).for_each(|_| copy.pass(20_000));
    expire();
    assert!(matches!(fetch(&copy, &at, 0, true), Err(Refusal::OutOfRange { start: 5, .. })));
    copy.append(&[record("new", None)], Codec::None);
    assert_eq!(done(consume::read(&copy, &at, 5, ALL)).unwrap().records.len(), 1);
    expire();
    assert!(
        matches!(fetch(&copy, &at, 5, true), Err(Refusal::OutOfRange { start, end, .. }) if start == end)
    );
}

#[test]
fn a_trim_passes_the_gap_of_a_restore_only_with_a_later_record() {
    let (original, _) = Replica::with(Contract::default());
    original.append(&vec![record("old", None); 5], Codec::None);
    let (copy, at) = (Replica::empty(1_000), Partition::new("s", 0));
    copy.rules.set(RuleSet::Sixth);
    original.export(&BTreeSet::new()).iter().for_each(|section| send(&copy, section).unwrap());
    assert_eq!(step(&copy, RestoreStep::FinishWithGaps), Ok(ChangeResult::Done));
    let trim = || run(&copy, Change::Trim { at: at.clone(), before: None }).unwrap();
    trim();
    assert!(matches!(fetch(&copy, &at, 0, true), Err(Refusal::OutOfRange { start: 5, .. })));
    copy.append(&[record("new", None)], Codec::None);
    assert_eq!(done(consume::read(&copy, &at, 5, ALL)).unwrap().records.len(), 1);
    trim();
    assert!(
        matches!(fetch(&copy, &at, 5, true), Err(Refusal::OutOfRange { start, end, .. }) if start == end)
    );
}

#[test]
fn known_closed_segments_come_without_their_batches() {
    let replica = with_records();
    let of_kind = |sections: &[Section], kind| -> Vec<Section> {
        sections.iter().filter(|section| section.kind() == kind).cloned().collect()
    };
    let first = replica.export(&BTreeSet::new());
    let digest =
        |section: &Section| <[u8; 16]>::try_from(section.record::<Segment>().unwrap().digest).unwrap();
    let known = of_kind(&first, Kind::Segment).iter().map(digest).collect();
    replica.pass(1_000);
    assert_eq!(of_kind(&replica.export(&BTreeSet::new()), Kind::Batches), of_kind(&first, Kind::Batches));
    let second = replica.export(&known);
    assert_eq!(of_kind(&second, Kind::Batches).len(), 1, "only the active segment");
    let check = |allows_left_out| {
        let mut check = StreamCheck::new(allows_left_out);
        second.iter().try_for_each(|section| check.add(section)).and_then(|()| check.finish())
    };
    assert!(check(true).is_ok() && check(false).is_err());
}

#[test]
fn the_defaults_of_topics_are_restored_unless_the_keyspace_has_its_own() {
    let defaults = |value: &str| TopicDefaults::from([("retention.ms".to_owned(), value.to_owned())]);
    let [original, empty, other] = [0; 3].map(Replica::empty);
    original.change(Change::SetDefaults { old: [].into(), new: defaults("1") });
    other.change(Change::SetDefaults { old: [].into(), new: defaults("2") });
    for (target, expected) in [(empty, "1"), (other, "2")] {
        original.export(&BTreeSet::new()).iter().for_each(|section| send(&target, section).unwrap());
        let overview = Overview { defaults: defaults(expected), ..Overview::default() };
        assert_eq!(done(target.query(Query::Overview)), Ok(Answer::Overview(overview)));
    }
}

#[test]
fn a_restore_waits_for_a_prepared_append_to_the_stream_that_it_replaces() {
    let stream = Box::new(Replica::with(Contract::default()).1);
    let append =
        TxnStep::routed(Partition::new("s", 0), stream.route(2), PartitionAction::Append(record("k", None)));
    let held = TxnPart::from(vec![append]).holds();
    for step in [RestoreStep::KeptStream(stream.clone()), RestoreStep::Stream { stream, replaces: true }] {
        let needed = Change::Restore { backup: "b".into(), step }.holds();
        assert!(needed.iter().any(|need| need.is_exclusive && held.iter().any(|hold| hold.key == need.key)));
    }
}
