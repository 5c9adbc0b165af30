//! The scripts in `testdata/streams` and `testdata/spread`, on real stores. A line is a change or query of streams by
//! its name, with its fields as JSON in which `'` stands for `"`; or one of the words in [`Shard::step`].
//!
//! `digest` shows hashes of all entries and rows. If it changes, data of earlier releases would be read differently.

use std::sync::Arc;

use keyspace::{
    Command, Effect, Outcome, Query, QueryAnswer, Terms, Txn, TxnOp, codec,
    entry::encode_entry,
    recovery::{self, Jump},
};
use serde::de::DeserializeOwned;
use storage::{Files, MemFiles, ReadRows, Store, StoreOptions, segments::KEY_PREFIX};
use stream::{
    Answer, Change, ChangeResult, Fetch, FetchPart, NewRecord, Partition, Producer, RuleSet, batch,
};
use types::{GroupId, LogPosition, Now, Sharding};

const GROUP: GroupId = GroupId(64);

struct Shard {
    group: GroupId,
    sharding: Option<Sharding>,
    files: MemFiles,
    store: Store,
    log: Vec<(LogPosition, Vec<u8>)>,
    term: u64,
    stream_rules: RuleSet,
    now: Now,
    /// The last producer's ID, and the tokens of the last offer and the last two claims.
    producer: i64,
    offer: u64,
    claims: [u64; 2],
}

fn open(files: &MemFiles) -> Store {
    Store::open(Arc::new(files.clone()), StoreOptions { cache_bytes: 1 << 20 }).unwrap()
}

fn parse<T: DeserializeOwned>(name: &str, fields: &str) -> serde_json::Result<T> {
    serde_json::from_str(&if fields.is_empty() {
        format!("{name:?}")
    } else {
        format!("{{{name:?}: {{{fields}}}}}")
    })
}

impl Shard {
    fn new(number: u32, shards: u32) -> Shard {
        let files = MemFiles::new();
        Shard {
            group: GROUP.shard(number),
            sharding: (shards > 1).then(|| Sharding::xxh3(shards)),
            store: open(&files),
            files,
            log: Vec::new(),
            term: 1,
            stream_rules: RuleSet::First,
            now: Now { mono_ms: 0, wall_ms: 1_000_000 },
            producer: 0,
            offer: 0,
            claims: [0; 2],
        }
    }

    fn step(&mut self, line: &str) -> String {
        let line = (line.replace("$AT", "'at': $S0").replace("$S0", "{'stream': 's', 'partition': 0}"))
            .replace("$P", &self.producer.to_string())
            .replace("$OFFER", &self.offer.to_string())
            .replace("$CLAIM", &self.claims[1].to_string())
            .replace("$EARLIER", &self.claims[0].to_string())
            .replace('\'', "\"");
        let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
        let number = |at: usize| rest.split(' ').nth(at).unwrap().parse::<u64>().unwrap();
        let record =
            |bytes: u64| NewRecord { value: Some(vec![b'x'; bytes as usize].into()), ..NewRecord::default() };
        match word {
            // RECORDS BYTES
            "append" => self.change(Change::Append {
                stream: "s".into(),
                records: vec![record(number(1)); number(0) as usize],
            }),
            // EPOCH SEQUENCE [transactional] [joins]
            "produce" => {
                let producer = Producer { id: self.producer, epoch: number(0) as i16 };
                let batch = batch::encode_from(
                    producer,
                    number(1) as i32,
                    rest.contains("transactional"),
                    &[&record(1)],
                    0,
                );
                self.change(Change::Produce {
                    batches: vec![(Partition::new("s", 0), batch.into())],
                    joins: rest.contains("joins"),
                })
            }
            // Also puts a key.
            "transact" => {
                let txn = Txn { then: vec![TxnOp::put(*b"k", *b"v")], ..Txn::default() };
                let streams = serde_json::from_str(&format!("{{{rest}, \"otherwise\": []}}")).unwrap();
                let outcome = self.apply(&Command::StreamTxn { txn, streams });
                format!("{outcome:?}")
            }
            // OFFSET BYTES
            "fetch" => self.fetch(number(0), number(1)),
            // Pass seconds: `wait` on both clocks, `jump` on the wall clock only, `failover` until another leader takes
            // over.
            "wait" => self.pass(number(0) * 1_000, number(0) * 1_000),
            "jump" => self.pass(0, number(0) * 1_000),
            "failover" => {
                self.term += 1;
                self.pass(number(0) * 1_000, 0)
            }
            "checkpoint" => self.checkpoint(),
            "repeat" => (0..number(0)).fold(String::new(), |_, _| self.step(rest.split_once(' ').unwrap().1)),
            "trims" => format!(
                "{:?}",
                stream::due_trims(&self.store, self.group, (0, 0)).unwrap().transactions.keys()
            ),
            "recover" => self.recover(),
            "crash" => self.crash(),
            "digest" => {
                let entries: Vec<u8> = self.log.iter().flat_map(|(_, entry)| entry.clone()).collect();
                format!(
                    "{:x} {:x}",
                    xxhash_rust::xxh3::xxh3_64(&entries),
                    self.store.state(self.group).state_hash
                )
            }
            _ => match parse(word, rest) {
                Ok(query) => self.query(query),
                Err(_) => self.change(parse(word, rest).unwrap_or_else(|error| panic!("{line}: {error}"))),
            },
        }
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let position = LogPosition { index: self.log.len() as u64 + 1, term: self.term };
        let entry = encode_entry(
            &Terms {
                now: Some(self.now),
                sharding: self.sharding,
                stream_rules: self.stream_rules,
                ..Terms::default()
            },
            command,
        );
        let effect = keyspace::apply(&mut self.store, self.group, position, &entry).unwrap();
        self.log.push((position, entry));
        let Some(Effect::Done { outcome, .. }) = effect else { panic!("{effect:?}") };
        codec::decode_outcome(&codec::encode_outcome(&outcome)).unwrap()
    }

    fn change(&mut self, change: Change) -> String {
        let command = Command::Stream(change.into());
        if let Err(problem) = command.validate() {
            return problem.message;
        }
        let Outcome::Stream { result, .. } = self.apply(&command) else { panic!("another outcome") };
        match result {
            Ok(ChangeResult::Stream(stream)) => format!("id {} version {}", stream.id, stream.version),
            Ok(ChangeResult::Producer(Producer { id, epoch })) => {
                self.producer = id;
                format!("epoch {epoch}")
            }
            Ok(ChangeResult::Claimed { token }) => {
                self.claims = [self.claims[1], token];
                "claimed".to_owned()
            }
            Ok(ChangeResult::Appended(all)) => {
                format!("{:?}", all.iter().map(|at| at.offset).collect::<Vec<_>>())
            }
            Ok(ChangeResult::Produced(all)) => {
                format!("{:?}", all[0].as_ref().map(|at| (at.offset, at.duplicate)))
            }
            Ok(changed) => format!("{changed:?}"),
            Err(refusal) => refusal.to_string(),
        }
    }

    fn query(&mut self, query: stream::Query) -> String {
        let query = codec::decode_query(&codec::encode_query(&Query::Stream(query))).unwrap();
        let answer = codec::encode_answer(&keyspace::answer(&self.store, self.group, &query).unwrap());
        let Ok(QueryAnswer::Stream { result, .. }) = codec::decode_answer(&answer) else {
            panic!("another answer")
        };
        match result {
            Ok(Answer::Stream { partitions, .. }) => format!("{partitions:?}"),
            Ok(Answer::Offer { offer: None, idle, .. }) => format!("idle {idle:?}"),
            Ok(Answer::Offer { offer: Some(offer), .. }) => {
                self.offer = offer.token;
                format!("{}..{} after {} attempts", offer.from, offer.until, offer.attempts)
            }
            Ok(Answer::Offsets { offsets, .. }) => {
                let show = |at: stream::GroupOffset| {
                    format!("{:?} lag {} staged {}", at.committed.map(|own| own.next), at.lag, at.staged)
                };
                format!("{:?}", offsets.into_iter().map(show).collect::<Vec<_>>())
            }
            Ok(answer) => format!("{answer:?}"),
            Err(refusal) => refusal.to_string(),
        }
    }

    fn fetch(&self, offset: u64, max_bytes: u64) -> String {
        let parts = vec![FetchPart { at: Partition::new("s", 0), offset, max_bytes }];
        let fetch = Fetch { parts, min_bytes: 0, wait_ms: 0, max_bytes, committed: true };
        match stream::locate(&self.store, self.group, &fetch).unwrap().load().remove(0) {
            Ok(fetched) => {
                let headers = fetched.batches.iter().map(|batch| batch::Header::parse(batch).unwrap());
                let aborted: Vec<_> = fetched.aborted.iter().map(|(_, first)| first).collect();
                format!(
                    "{:?} aborted {aborted:?}",
                    headers.map(|head| head.base_offset..head.end()).collect::<Vec<_>>()
                )
            }
            Err(refusal) => refusal.to_string(),
        }
    }

    fn pass(&mut self, mono_ms: u64, wall_ms: u64) -> String {
        self.now = Now { mono_ms: self.now.mono_ms + mono_ms, wall_ms: self.now.wall_ms + wall_ms };
        while stream::wants_tick(&self.store, self.group, self.term, self.now).unwrap() {
            assert_eq!(self.change(Change::Tick), "Done");
        }
        String::new()
    }

    /// Shows the number of segment files, and the letter of each row.
    fn checkpoint(&mut self) -> String {
        if let Some(job) = self.store.begin_checkpoint() {
            self.store.finish_checkpoint(job.run().unwrap());
        }
        self.store.scrub_job(self.group).run().unwrap();
        let mut letters = String::new();
        let mut note = |key: &[u8], _| {
            letters.push(key[KEY_PREFIX.len()].into());
            true
        };
        self.store.scan_meta(self.group, &KEY_PREFIX, None, &mut note).unwrap();
        format!(
            "{} files, rows {letters}",
            self.files.list().unwrap().iter().filter(|name| name.starts_with("seg-")).count()
        )
    }

    /// Jumps as after a lost majority below cluster version 12, whose digests the scripts keep.
    fn recover(&mut self) -> String {
        self.term += 1;
        let position = LogPosition { index: self.log.len() as u64 + 1, term: self.term };
        let jump = Jump {
            position,
            revision: 1_000,
            has_streams: true,
            by: 1_000,
            floor: 0,
            ids_from: 0,
            wall_ms: self.now.wall_ms,
        };
        recovery::jump(&mut self.store, self.group, &jump, &[]).unwrap();
        self.log.push((position, Vec::new()));
        String::new()
    }

    fn crash(&mut self) -> String {
        let before = self.store.state(self.group);
        self.files.crash(&mut || 0);
        self.store = open(&self.files);
        for (position, entry) in &self.log[self.store.state(self.group).applied_index as usize..] {
            keyspace::apply(&mut self.store, self.group, *position, entry).unwrap();
        }
        assert_eq!(self.store.state(self.group), before);
        String::new()
    }
}

/// The shards of a keyspace. A line goes to shard 0, or with a prefix such as `1:` to another shard. `copy` lets shard 0
/// bring that shard up to date, and `late` repeats the first copy that any shard has got. `finalize` begins the rules
/// of cluster version 10. `changes VERSION` sends the journal after that version.
struct Keyspace {
    shards: Vec<Shard>,
    first_copy: Option<Change>,
}

impl Keyspace {
    fn step(&mut self, line: &str) -> String {
        let prefixed = line.split_once(": ").and_then(|(number, rest)| Some((number.parse().ok()?, rest)));
        let (number, line): (usize, _) = prefixed.unwrap_or((0, line));
        self.shards[number].producer = self.shards[0].producer;
        match line {
            "copy" => self.copy(number),
            "finalize" => {
                self.shards.iter_mut().for_each(|shard| shard.stream_rules = RuleSet::Third);
                String::new()
            }
            _ if let Some(known) = line.strip_prefix("changes ") => {
                match stream::copy_of_changes(&self.shards[0].store, GROUP, known.parse().unwrap()).unwrap() {
                    Some((copy, version)) => {
                        format!("{} up to version {version}", self.shards[number].change(copy))
                    }
                    None => "needs a comparison".to_owned(),
                }
            }
            "late" => self.shards[number].change(self.first_copy.clone().unwrap()),
            _ => self.shards[number].step(line),
        }
    }

    fn copy(&mut self, number: usize) -> String {
        let [first, other] = self.shards.get_disjoint_mut([0, number]).unwrap();
        loop {
            let answer =
                stream::answer(&other.store, other.group, &stream::Query::Copies { with_starts: true });
            let Ok(Ok(Answer::Copies(copies))) = answer else { panic!("{answer:?}") };
            if let Some(starts) = stream::new_starts(&first.store, GROUP, &copies).unwrap() {
                assert_eq!(first.change(starts), "Done");
            }
            let Some(copy) = stream::next_copy(&first.store, GROUP, &copies).unwrap() else {
                return format!("version {} streams {:?}", copies.version, copies.streams);
            };
            self.first_copy.get_or_insert_with(|| copy.clone());
            assert_eq!(other.change(copy), "Done");
        }
    }
}

fn check_scripts(folder: &str, shards: u32) {
    scripts::check(folder, |script| {
        let mut keyspace = Keyspace {
            shards: (0..shards).map(|number| Shard::new(number, shards)).collect(),
            first_copy: None,
        };
        scripts::beside(script, |line| Some(keyspace.step(line)).filter(|result| !result.is_empty()))
    });
}

#[test]
fn scripts_of_streams() {
    check_scripts(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/streams"), 1);
}

#[test]
fn scripts_of_spread_streams() {
    check_scripts(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/spread"), 2);
}
