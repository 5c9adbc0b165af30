//! Random schedules of clients and faults, checked against an account of the responses. A failure prints its seed.

use std::collections::{BTreeMap, BTreeSet};

use leaderless::{Change, Limits, Reply, Request, RequestError};
use proptest::prelude::*;
use types::clock::VersionVector;
use values::{Answer, Body, Kind, Operation, Value};

use crate::world::{Faults, Random, World};

const KEYS: u64 = 6;

/// Limits so small that each of them is reached.
const SMALL: Limits = Limits {
    outbox_bytes_max: 2_000,
    window_bytes: 600,
    waiting_bytes_max: 1_500,
    answer_bytes: 400,
    requests_max: 1_000,
};

/// A client that remembers the changes it has seen, and moves from replica to replica.
#[derive(Clone, Debug, Default)]
struct Client {
    context: VersionVector,
    /// Marks that it must find, by key.
    known: BTreeSet<Mark>,
    /// Marks that were known to a session when a reply dropped a part of it.
    doubted: BTreeSet<Mark>,
    waits_for: Option<(u64, PendingRequest)>,
}

impl Client {
    /// Adopts the context of a causal request's reply. Returns whether the reply has dropped a part of the session.
    fn follow(&mut self, context: &VersionVector) -> bool {
        let has_dropped = self.context.dots().any(|dot| !context.contains(dot));
        if has_dropped {
            self.doubted.extend(&self.known);
        }
        self.context = context.clone();
        has_dropped
    }
}

#[derive(Clone, Debug)]
enum PendingRequest {
    Mark {
        key: u64,
        mark: u64,
        copies: u32,
        at: usize,
    },
    Unmark {
        key: u64,
        mark: u64,
    },
    Delete,
    /// A read, with the marks that it must find given its number of copies.
    Read {
        key: u64,
        due: BTreeSet<u64>,
        is_causal: bool,
        asked_ms: u64,
    },
}

/// A key, and a mark in its value.
type Mark = (u64, u64);

/// The history as clients know it.
#[derive(Clone, Debug, Default)]
struct Account {
    /// The amount that a mark adds to its key's counter, and the marks that its writer knew.
    marks: BTreeMap<Mark, (i64, BTreeSet<Mark>)>,
    /// Acknowledged marks, with the number of disks that have the change and the replica that owns one of these disks.
    acknowledged: BTreeMap<Mark, (u32, usize)>,
    /// Time at which each mark's acknowledgement was seen.
    known_ms: BTreeMap<Mark, u64>,
    /// Marks whose removal a client requested.
    maybe_removed: BTreeSet<Mark>,
    /// Marks that existed and were removed.
    removed: BTreeSet<Mark>,
    /// Deletions that may yet happen, by request, with their keys. Each removes the marks that exist when it is
    /// applied.
    deleting: BTreeMap<u64, u64>,
    /// For each mark whose writer got a reply, the causes that its writer doubted.
    doubted_causes: BTreeMap<Mark, BTreeSet<Mark>>,
    /// Doubted marks that a causal read has missed. They must have been lost with their disk.
    missed: BTreeSet<Mark>,
}

fn name(key: u64) -> Vec<u8> {
    format!("key {key}").into_bytes()
}

fn field_of(mark: u64) -> Vec<u8> {
    [&b"mark "[..], &mark.to_be_bytes()].concat()
}

fn within(field: &str, operation: Operation) -> Operation {
    Operation::Within { field: field.into(), operation: Box::new(operation) }
}

/// The marks in a value, and its counter. A mark is either a member of the set `marks`, or a field of its own whose
/// name begins with `mark `.
fn read(value: Option<&Value>) -> (BTreeSet<u64>, i128) {
    let Some(value) = value else { return (BTreeSet::new(), 0) };
    let Body::Map(map) = value.body() else { panic!("values are maps") };
    let marks = map.field(b"marks").and_then(|field| field.set.as_ref());
    let marks = marks.iter().flat_map(|set| set.members_from(b""));
    let own = map.fields().filter_map(|(name, _)| name.strip_prefix(b"mark "));
    let marks = marks.chain(own).map(|mark| u64::from_be_bytes(mark.try_into().unwrap())).collect();
    let sum = map.field(b"sum").and_then(|field| field.counter.as_ref());
    (marks, sum.map_or(0, |counter| counter.get()))
}

fn weather(random: &mut Random) -> Faults {
    Faults {
        loss: random.below(40),
        repeat: random.below(30),
        delay_ms: random.below(300),
        sync_ms: random.below(200),
    }
}

struct Run {
    world: World,
    clients: Vec<Client>,
    account: Account,
    next_mark: u64,
    /// Whether marks are removed and keys deleted.
    removals: bool,
    /// Whether each mark is a field of its own. Values then have many fields, and replicas switch to keeping them in
    /// parts.
    fields: bool,
}

impl Run {
    fn new(machines: usize, removals: bool, seed: u64) -> Run {
        let mut world = World::new(Kind::Map, machines, SMALL, seed);
        world.faults = weather(&mut world.random);
        Run {
            world,
            clients: vec![Client::default(); 4],
            account: Account::default(),
            next_mark: 1,
            removals,
            fields: seed % 4 < 2,
        }
    }

    fn ask(&mut self, number: usize) {
        let random = &mut self.world.random;
        let (at, key) = (random.below(self.world.machines.len() as u64) as usize, random.below(KEYS));
        let (copies, what, by) = (1 + random.below(3) as u32, random.below(10), random.below(9) as i64 - 4);
        if self.world.machines[at].replica.is_none() {
            return;
        }
        let after = self.clients[number].context.clone();
        let known: Vec<u64> =
            self.clients[number].known.iter().filter(|(of, _)| *of == key).map(|(_, mark)| *mark).collect();
        let (change, asked) = match what {
            0..5 => {
                let mark = self.next_mark;
                self.next_mark += 1;
                self.account.marks.insert((key, mark), (by, self.clients[number].known.clone()));
                if self.account.deleting.values().any(|of| *of == key) {
                    self.account.maybe_removed.insert((key, mark));
                }
                let operations = vec![within("sum", Operation::Add { by }), self.mark(mark)];
                (Change::Operate(operations), PendingRequest::Mark { key, mark, copies, at })
            }
            5 if self.removals && !known.is_empty() => {
                let mark = known[random.below(known.len() as u64) as usize];
                self.account.maybe_removed.insert((key, mark));
                let members = vec![mark.to_be_bytes().to_vec()];
                let operations = vec![match self.fields {
                    true => Operation::RemoveField { field: field_of(mark) },
                    false => within("marks", Operation::Remove { members }),
                }];
                (Change::Operate(operations), PendingRequest::Unmark { key, mark })
            }
            6 if self.removals && random.percent(30) => {
                // Every mark in the key may be removed, including marks that the client does not know.
                let all = self.account.marks.keys().filter(|(of, _)| *of == key).copied();
                self.account.maybe_removed.extend(all.collect::<Vec<_>>());
                (Change::Delete, PendingRequest::Delete)
            }
            _ => {
                // Half of the reads are not causal, and require only a number of copies.
                let is_causal = what < 8;
                let after = if is_causal { after } else { VersionVector::default() };
                let (due, asked_ms) = (self.due(key, copies), self.world.now_ms);
                let age_ms_max = (by > 0 && !is_causal).then(|| 100 * by.unsigned_abs());
                let request = Request::Read { key: name(key), copies, age_ms_max, after };
                let id = self.world.request(at, request, 3_000);
                self.clients[number].waits_for =
                    Some((id, PendingRequest::Read { key, due, is_causal, asked_ms }));
                return;
            }
        };
        let request = Request::Change { key: name(key), change, copies, after };
        let id = self.world.request(at, request, 3_000);
        if matches!(asked, PendingRequest::Delete) {
            self.account.deleting.insert(id, key);
        }
        self.clients[number].waits_for = Some((id, asked));
    }

    fn mark(&self, mark: u64) -> Operation {
        match self.fields {
            true => Operation::Put { field: field_of(mark), value: Vec::new() },
            false => within("marks", Operation::Insert { members: vec![mark.to_be_bytes().to_vec()] }),
        }
    }

    /// Marks that were acknowledged on enough disks for a read of `copies` copies to meet one of them.
    fn due(&self, key: u64, copies: u32) -> BTreeSet<u64> {
        let meets = |got: u32| !self.world.lost_disk && got + copies > self.world.machines.len() as u32;
        let acknowledged =
            self.account.acknowledged.iter().filter(|((of, _), (got, _))| *of == key && meets(*got));
        acknowledged.map(|((_, mark), _)| *mark).collect()
    }

    fn answered(&mut self, number: usize) {
        let Some((id, asked)) = self.clients[number].waits_for.clone() else { return self.ask(number) };
        let Some(reply) = self.world.replies.get(&id).cloned() else {
            // The request's replica crashed: the outcome stays unknown.
            if self.world.random.percent(2) {
                self.clients[number].waits_for = None;
            }
            return;
        };
        if !matches!(reply, Err(RequestError::LogSlow)) {
            self.account.deleting.remove(&id);
        }
        let client = &mut self.clients[number];
        client.waits_for = None;
        match (asked, reply) {
            (
                PendingRequest::Read { .. },
                Err(RequestError::FewAnswers { .. } | RequestError::Old { .. }),
            ) => {}
            (
                PendingRequest::Read { key, mut due, is_causal, asked_ms },
                Ok(Reply::Value { value, age_ms, context, .. }),
            ) => {
                // The reply was made at `asked_ms` at the earliest.
                let lost_disk = self.world.lost_disk;
                if lost_disk {
                    // The disk may have been lost while the read was under way.
                    due.clear();
                }
                let old = |at_ms: &u64| !lost_disk && age_ms.is_some_and(|age_ms| at_ms + age_ms < asked_ms);
                let known = self.account.known_ms.iter().filter(|((of, _), at_ms)| *of == key && old(at_ms));
                due.extend(known.map(|((_, mark), _)| *mark));
                assert!(!(is_causal && client.follow(&context)) || lost_disk, "a real cause is dropped");
                let (marks, _) = read(value.as_ref());
                let stays = |mark: &u64| !self.account.maybe_removed.contains(&(key, *mark));
                if let Some(missed) = due.iter().find(|mark| stays(mark) && !marks.contains(mark)) {
                    panic!("{missed} of {key} was on enough disks, or is old enough, and a read misses it");
                }
                let must = client.known.iter().filter(|(of, _)| is_causal && *of == key);
                for known in must.filter(|known| !self.account.maybe_removed.contains(*known)) {
                    if !marks.contains(&known.1) {
                        assert!(
                            client.doubted.contains(known),
                            "a causal read misses {known:?}, an effect without its cause"
                        );
                        self.account.missed.insert(*known);
                    }
                }
                for mark in marks {
                    client.known.insert((key, mark));
                    let causes = &self.account.marks[&(key, mark)].1;
                    if lost_disk {
                        // Only the writer's reply says that a write has dropped causes, and that reply may be lost.
                        let doubted = self.account.doubted_causes.get(&(key, mark)).unwrap_or(causes);
                        client.doubted.extend(doubted.difference(&client.known));
                    }
                    client.known.extend(causes);
                }
                client.context.join(&context).unwrap();
            }
            (asked, Ok(Reply::Changed { answers, context, copies: got, .. })) => {
                assert!(!client.follow(&context) || self.world.lost_disk, "a real cause is dropped");
                match asked {
                    PendingRequest::Mark { key, mark, copies, at, .. } => {
                        assert!(got >= copies);
                        self.account.doubted_causes.insert((key, mark), client.doubted.clone());
                        client.known.insert((key, mark));
                        self.account.acknowledged.insert((key, mark), (got, at));
                        self.account.known_ms.insert((key, mark), self.world.now_ms);
                    }
                    PendingRequest::Unmark { key, mark } if answers == [Answer::Removed { members: 1 }] => {
                        self.account.removed.insert((key, mark));
                    }
                    _ => {}
                }
            }
            (PendingRequest::Mark { key, mark, at, .. }, Err(RequestError::FewCopies { copies, .. })) => {
                self.account.acknowledged.insert((key, mark), (copies, at));
            }
            (
                _,
                Err(RequestError::Behind { .. } | RequestError::LogSlow | RequestError::FewCopies { .. }),
            ) => {
                // Occasionally start a new session, so that a client is not stuck with one that no replica can serve.
                if self.world.random.percent(5) {
                    *client = Client::default();
                }
            }
            (asked, reply) => panic!("{asked:?} was answered {reply:?}"),
        }
    }

    /// Runs some seconds of random requests and faults.
    fn suffer(&mut self, steps: u64) {
        for _ in 0..steps {
            (0..self.clients.len()).for_each(|number| self.answered(number));
            let random = &mut self.world.random;
            let (chance, machine) =
                (random.below(400), random.below(self.world.machines.len() as u64) as usize);
            match chance {
                0 => self.world.faults = weather(random),
                1 => (0..self.world.sides.len())
                    .for_each(|at| self.world.sides[at] = self.world.random.below(2) as usize),
                2 => self.world.sides.fill(0),
                3..6 if self.world.machines[machine].replica.is_some() => self.world.crash(machine),
                3..9 if self.world.machines[machine].replica.is_none() => self.world.start(machine),
                9..12 => self.world.checkpoint(machine),
                12 => self.world.machines[machine].wall_ms = 1_000_000 + random.below(50_000),
                13..18 if self.fields => self.world.keep_parts(machine),
                _ => {}
            }
            self.world.step();
        }
    }

    /// Checks that all replicas converge, and that no acknowledged change is missing unless it was only on lost disks.
    fn check(&mut self, wiped: Option<usize>) {
        if self.fields {
            (0..self.world.machines.len()).for_each(|at| self.world.keep_parts(at));
        }
        self.world.heal();
        for key in 0..KEYS {
            let request = Request::Read {
                key: name(key),
                copies: 1,
                age_ms_max: None,
                after: VersionVector::default(),
            };
            let id = self.world.request(0, request, 1_000);
            let Ok(Reply::Value { value, .. }) = &self.world.replies[&id] else { panic!("it is there") };
            let (marks, sum) = read(value.as_ref());
            let survives = |(copies, at): &(u32, usize)| *copies > 1 || Some(*at) != wiped;
            let account = &self.account;
            for ((of, mark), kept) in account.acknowledged.iter().filter(|((of, _), _)| *of == key) {
                let gone = account.maybe_removed.contains(&(*of, *mark));
                assert!(
                    marks.contains(mark) || gone || !survives(kept),
                    "acknowledged and lost: {mark} of {key}"
                );
            }
            for mark in &marks {
                assert!(
                    !account.missed.contains(&(key, *mark)),
                    "{mark} of {key} exists, and a causal read missed it"
                );
                assert!(
                    wiped.is_some() || !account.removed.contains(&(key, *mark)),
                    "{mark} of {key} came back"
                );
            }
            if !self.removals {
                let added: i128 = marks.iter().map(|mark| i128::from(account.marks[&(key, *mark)].0)).sum();
                assert_eq!(sum, added, "a counter is the sum of what was added to it");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 10))]

    #[test]
    fn replicas_come_together_and_lose_nothing(seed in any::<u64>(), machines in 2..6_usize, removals in any::<bool>()) {
        let mut run = Run::new(machines, removals, seed);
        run.suffer(1_000);
        run.check(None);
    }

    #[test]
    fn a_lost_disk_loses_what_was_on_it_alone(seed in any::<u64>(), machines in 2..5_usize) {
        lose_disk(machines, seed);
    }

    /// Frames have checksums. Even so, any message from a peer is accepted or rejected, and never stops a replica.
    #[test]
    fn no_message_stops_a_replica(seed in any::<u64>()) {
        let mut run = Run::new(3, true, seed);
        run.suffer(300);
        let world = run.world;
        let mut random = world.random.clone();
        for (from, to, bytes) in &world.messages {
            world.try_message(*from, *to, bytes);
            let mut damaged = bytes.clone();
            for _ in 0..1 + random.below(3) {
                let at = random.below(bytes.len() as u64) as usize;
                damaged[at] = [0, 1, 0x7f, 0xff, random.next() as u8][random.below(5) as usize];
            }
            world.try_message(*from, *to, &damaged);
            world.try_message(*from, *to, &bytes[..random.below(bytes.len() as u64) as usize]);
        }
    }
}

fn lose_disk(machines: usize, seed: u64) -> Account {
    let mut run = Run::new(machines, false, seed);
    run.suffer(500);
    let wiped = seed as usize % machines;
    run.world.wipe(wiped);
    run.suffer(500);
    run.check(Some(wiped));
    run.account
}

/// A session has seen a write that was only on the lost disk. Its read continues without that write, and shows it.
#[test]
fn a_read_that_misses_a_lost_write_drops_it_from_the_session() {
    lose_disk(2, 16_658_430_322_398_674_053);
    assert!((0..100).any(|seed| !lose_disk(2, seed).missed.is_empty()), "no schedule reaches the case");
}

/// The lost disk's last change waits at a peer for its causes, while a session asks another replica for it.
#[test]
fn a_session_keeps_a_write_that_a_peer_has_yet_to_apply() {
    lose_disk(4, 7_361_816_156_021_082_372);
}

/// Two replicas have fetched different values from the disk when it is lost.
#[test]
fn giving_up_a_lost_disk_removes_no_value_that_survived() {
    lose_disk(3, 14_893_612_586_282_693_952);
}

/// Each bug is detected within a bounded number of schedules, and the same schedule passes without the bug.
#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_noticed() {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use types::Planted;

    let fails = |seed: u64, bug: Option<Planted>| {
        let run = || {
            let mut run = Run::new(3, seed.is_multiple_of(2), seed);
            bug.into_iter().for_each(|bug| run.world.plant(bug));
            run.suffer(1_000);
            run.check(None);
        };
        catch_unwind(AssertUnwindSafe(run)).err().map(|why| {
            let why = why.downcast::<String>().map_or_else(|_| "a panic".to_owned(), |why| *why);
            why.lines().next().unwrap_or_default().to_owned()
        })
    };
    // Values here are maps of counters and sets. Other kinds of values, long values and the age of copies have their
    // own test files. The simulator catches the bugs of increments.
    let bugs = [
        Planted::DeletionForgotten,
        Planted::DotReused,
        Planted::LastWriteWins,
        Planted::ClaimedTooMuch,
        Planted::CausesIgnored,
        Planted::CopiesNotMerged,
    ];
    for bug in &bugs {
        let noticed = (0..100).find_map(|seed| Some((seed, fails(seed, Some(*bug))?)));
        let (seed, why) = noticed.unwrap_or_else(|| panic!("{bug:?} is not noticed"));
        println!("{bug:?}: seed {seed}: {why}");
        assert_eq!(fails(seed, None), None, "without {bug:?}");
    }
}
