//! Runs Redis' commands with random arguments on keys of any type: each command replies, and its transaction is
//! valid.

use std::collections::BTreeMap;

use access::{Action, Need};
use bytes::Bytes;
use proptest::prelude::*;
use redis::{COMMANDS, Changes, Command, Content, Expiry, KeySnapshot, Kind, Reply, Run, find};
use storage::Row;
use types::LeaseId;

/// A store of rows to which transactions are applied.
#[derive(Clone, Debug, Default)]
struct Store {
    rows: BTreeMap<Bytes, Row>,
    revision: u64,
    leases: u64,
}

impl Store {
    fn view(&self, command: &Command, arguments: &[Bytes]) -> KeySnapshot {
        let mut view = KeySnapshot::new(1_700_000_000_000, self.revision);
        for key in command.keys_of(arguments).filter(|_| command.reads(arguments)) {
            let row = self.rows.get(key).cloned();
            let left_ms = row.as_ref().and_then(|row| row.lease).map(|_| 5_000);
            view.read(key.clone(), row, left_ms);
        }
        view
    }

    fn run(&mut self, run: Run, command: &Command, arguments: &[Bytes]) -> Reply {
        let mut view = self.view(command, arguments);
        let reply = view.run(run, arguments).unwrap_or_else(Reply::from);
        self.apply(view.into_changes());
        reply
    }

    fn apply(&mut self, changes: Changes) {
        if changes.is_empty() {
            return;
        }
        let wanted = changes.wanted_leases().count() as u64;
        let granted: Vec<LeaseId> = (1..=wanted).map(|lease| LeaseId(self.leases + lease)).collect();
        if let keyspace::Command::Txn(txn) = changes.command(&granted) {
            txn.validate().expect("a transaction within the limits");
        }
        (self.revision, self.leases) = (self.revision + 1, self.leases + wanted);
        for (key, revision) in &changes.unchanged {
            assert_eq!(self.rows.get(key).map_or(0, |row| row.mod_revision), *revision);
        }
        let mut granted = granted.into_iter();
        for (key, value, expiry) in changes.puts {
            let lease = match expiry.expect("no key has a deadline") {
                Expiry::Never | Expiry::At(_) => None,
                Expiry::Bound(lease, _) => Some(lease),
                Expiry::In(_) => granted.next(),
            };
            let value = value.unwrap_or_else(|| Bytes::from(self.rows[&key].value.clone()));
            let (create_revision, version, mod_revision) = (1, 1, self.revision);
            let row = Row { create_revision, mod_revision, version, lease, value: value.to_vec() };
            self.rows.insert(key, row);
        }
        for key in changes.deletes {
            assert!(self.rows.remove(&key).is_some(), "what is deleted was there");
        }
    }

    fn said(&mut self, line: &str) -> Reply {
        let arguments: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        let command = find(&arguments[0]).expect("a command");
        let Kind::Data(run) = command.kind else { panic!("{line} is not about keys") };
        self.run(run, command, &arguments)
    }
}

fn argument() -> impl Strategy<Value = Bytes> {
    let words = [
        "a",
        "b",
        "c",
        "0",
        "1",
        "-1",
        "2",
        "1.5",
        "inf",
        "-inf",
        "(1",
        "[a",
        "(b",
        "-",
        "+",
        "nx",
        "xx",
        "gt",
        "ex",
        "px",
        "get",
        "incr",
        "withscores",
        "limit",
        "byscore",
        "bylex",
        "rev",
        "weights",
        "aggregate",
        "min",
        "left",
        "count",
        "streams",
        "match",
        "*",
        "9223372036854775807",
        "-9223372036854775808",
        "18446744073709551616",
        "",
    ];
    prop_oneof![
        12 => prop::sample::select(words.to_vec()).prop_map(Bytes::from),
        1 => prop::collection::vec(any::<u8>(), 0..6).prop_map(Bytes::from),
    ]
}

pub fn asked() -> impl Strategy<Value = (usize, Vec<Bytes>)> {
    (0..COMMANDS.len(), prop::collection::vec(argument(), 0..7))
}

proptest! {
    #[test]
    fn any_arguments_are_answered(all in prop::collection::vec(asked(), 1..40)) {
        let mut store = Store::default();
        for (command, rest) in all {
            let command = &COMMANDS[command];
            let arguments = [vec![Bytes::from(command.name)], rest].concat();
            let Kind::Data(run) = command.kind else { continue };
            // No keyspace has an empty key.
            let is_possible = !command.keys_of(&arguments).any(Bytes::is_empty);
            if !command.takes(arguments.len()) || !is_possible {
                continue;
            }
            let before = store.rows.clone();
            let reply = store.run(run, command, &arguments);
            if !command.writes || matches!(reply, Reply::Error(_)) {
                prop_assert_eq!(&store.rows, &before, "{:?} changed something: {:?}", arguments, reply);
            }
            let needs = command.needs("k", &arguments);
            for key in before.keys().chain(store.rows.keys()) {
                let is_permitted = needs.contains(&Need::key(Action::Write, "k", key));
                let is_unchanged = before.get(key) == store.rows.get(key);
                prop_assert!(is_permitted || is_unchanged, "{:?} changed {:?}", arguments, key);
            }
            prop_assert!(store.rows.values().all(|row| !Content::of(row.value.clone().into()).is_empty()));
        }
    }
}

#[test]
fn a_key_lives_on_under_the_lease_that_it_has() {
    let mut store = Store::default();
    assert_eq!(store.said("set a 1 ex 5"), Reply::OK);
    let lease = store.rows["a".as_bytes()].lease;
    assert!(lease.is_some());
    assert_eq!(store.said("incr a"), Reply::Int(2));
    assert_eq!(store.said("rename a b"), Reply::OK);
    assert_eq!(store.rows["b".as_bytes()].lease, lease);
    // The copy has its own lease, so the two keys expire independently.
    assert_eq!(store.said("copy b c"), Reply::Int(1));
    assert!(store.rows["c".as_bytes()].lease.is_some_and(|copy| Some(copy) != lease));
    assert_eq!(store.said("persist b"), Reply::Int(1));
    assert_eq!(store.said("ttl b"), Reply::Int(-1));
}

#[test]
fn leases_are_freed_with_their_keys() {
    let mut store = Store::default();
    store.said("set a 1 ex 5");
    let lease = store.rows["a".as_bytes()].lease.unwrap();
    for (line, freed) in
        [("del a", true), ("set a 2 ex 9", true), ("append a 1", false), ("rename a b", false)]
    {
        let arguments: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        let command = find(&arguments[0]).unwrap();
        let Kind::Data(run) = command.kind else { unreachable!() };
        let mut view = store.view(command, &arguments);
        view.run(run, &arguments).unwrap();
        assert_eq!(view.into_changes().freed.contains(&lease), freed, "{line}");
    }
}
