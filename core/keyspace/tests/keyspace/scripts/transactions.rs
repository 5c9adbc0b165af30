//! Transactions as text, for the scripts:
//!
//! ```text
//! txn if mod a = 3 version b..c > 0 then put a 1 get b else range a..d limit=2 end
//! ```
//!
//! Compares follow `if`, operations follow `then` and `else`; all are optional. A nested transaction is `txn ...
//! end`. `FROM..TO` is a range, without `TO` up to the last key. `puts A*N` are puts of N keys that begin with A.
//! Options of a put are `lease=ID` or `keep-lease`, and `prev`; `keep A` is a put that keeps the value. The option
//! of a delete is `prev`; those of a range are `limit=N`, `keys-only`, `count` and `at=REVISION`. Consecutive equal
//! results are shown once.

use std::iter::Peekable;

use keyspace::{
    Compare, Item, KeyRange, Keys, PutLease, PutValue, Relation, Target, Txn, TxnOp, TxnOutcome, TxnResult,
};
use types::LeaseId;

use super::{bytes, show, show_row};

type Words<'a, 'b> = Peekable<&'a mut dyn Iterator<Item = &'b str>>;

/// Parses a transaction up to `end`, or to the last word.
pub fn txn<'b>(words: &mut Peekable<impl Iterator<Item = &'b str>>) -> Txn {
    let words: &mut dyn Iterator<Item = &'b str> = words;
    parse(&mut words.peekable())
}

fn parse(words: &mut Words<'_, '_>) -> Txn {
    let mut txn = Txn::default();
    if words.next_if_eq(&"if").is_some() {
        while !matches!(words.peek(), None | Some(&"then" | &"else" | &"end")) {
            txn.compares.push(compare(words));
        }
    }
    if words.next_if_eq(&"then").is_some() {
        txn.then = ops(words);
    }
    if words.next_if_eq(&"else").is_some() {
        txn.otherwise = ops(words);
    }
    words.next_if_eq(&"end");
    txn
}

fn keys(text: &str) -> Keys {
    match text.split_once("..") {
        Some((start, end)) => {
            Keys::Range(KeyRange { start: bytes(start), end: (!end.is_empty()).then(|| bytes(end)) })
        }
        None => Keys::One(bytes(text)),
    }
}

fn compare(words: &mut Words<'_, '_>) -> Compare {
    let mut word = || words.next().expect("a compare is TARGET KEY RELATION WHAT");
    let (target, keys, relation, what) = (word(), keys(word()), word(), word());
    let number = || what.parse().unwrap();
    let target = match target {
        "version" => Target::Version(number()),
        "create" => Target::CreateRevision(number()),
        "mod" => Target::ModRevision(number()),
        "number" => Target::Number(what.parse().unwrap()),
        "value" => Target::Value(bytes(what)),
        "lease" => Target::Lease(what.parse().map_or(0, |lease: LeaseId| lease.0)),
        _ => panic!("no such target: {target}"),
    };
    let relation = match relation {
        "=" => Relation::Equal,
        "!=" => Relation::NotEqual,
        ">" => Relation::Greater,
        "<" => Relation::Less,
        _ => panic!("no such relation: {relation}"),
    };
    Compare { keys, target, relation }
}

fn ops(words: &mut Words<'_, '_>) -> Vec<TxnOp> {
    let mut ops = Vec::new();
    loop {
        match words.peek() {
            None | Some(&"else" | &"end") => return ops,
            Some(_) => {}
        }
        let name = words.next().expect("it was just seen");
        if name == "txn" {
            ops.push(TxnOp::Txn(parse(words)));
            continue;
        }
        let key = words.next().expect("every operation has a key");
        match name {
            "put" | "keep" => {
                let value = match name {
                    "put" => PutValue::Given(bytes(words.next().unwrap())),
                    _ => PutValue::Keep,
                };
                let lease = match words.next_if(|word| word.starts_with("lease=")) {
                    Some(word) => PutLease::Given(Some(word["lease=".len()..].parse().unwrap())),
                    None if words.next_if_eq(&"keep-lease").is_some() => PutLease::Keep,
                    None => PutLease::Given(None),
                };
                let prev = words.next_if_eq(&"prev").is_some();
                ops.push(TxnOp::Put { key: bytes(key), value, lease, prev });
            }
            "puts" => {
                let (prefix, count) = key.split_once('*').expect("PREFIX*COUNT");
                let put = |n: usize| TxnOp::put(format!("{prefix}{n}"), b"1");
                ops.extend((0..count.parse().unwrap()).map(put));
            }
            "add" => {
                ops.push(TxnOp::Increment { key: bytes(key), by: words.next().unwrap().parse().unwrap() })
            }
            "get" => ops.push(TxnOp::Get { key: bytes(key) }),
            "delete" => {
                let prev = words.next_if_eq(&"prev").is_some();
                ops.push(TxnOp::Delete { keys: keys(key), prev });
            }
            "range" => {
                let Keys::Range(range) = keys(key) else { panic!("a range is FROM..TO") };
                let limit = words.next_if(|word| word.starts_with("limit="));
                let limit = limit.map_or(10, |word| word["limit=".len()..].parse().unwrap());
                let keys_only = words.next_if_eq(&"keys-only").is_some();
                let count = words.next_if_eq(&"count").is_some();
                let at = words.next_if(|word| word.starts_with("at="));
                let at = at.map(|word| word["at=".len()..].parse().unwrap());
                ops.push(TxnOp::Range { range, limit, keys_only, count, at });
            }
            _ => panic!("no such operation: {name}"),
        }
    }
}

/// An outcome as text.
pub fn show_txn(outcome: &TxnOutcome) -> String {
    match outcome {
        TxnOutcome::Refused { revision, refusal } => {
            format!("refused revision={revision}: {refusal}\nnext step: {}", refusal.next_step())
        }
        TxnOutcome::Done { revision, succeeded, results } => {
            format!("done revision={revision} succeeded={succeeded}{}", show_results(results, 1))
        }
    }
}

fn show_items(items: &[Item]) -> String {
    let show = |item: &Item| {
        let lease = item.row.lease.map_or(String::new(), |lease| format!("!{lease}"));
        format!("{}={}@{}{lease}", show(&item.key), show(&item.row.value), item.row.mod_revision)
    };
    items.iter().map(show).collect::<Vec<String>>().join(" ")
}

fn show_results(results: &[TxnResult], depth: usize) -> String {
    let mut text = String::new();
    let mut lines: Vec<(String, usize)> = Vec::new();
    for result in results {
        let line = match result {
            TxnResult::Put { create_revision, version, prev } => {
                let prev = prev.as_ref().map_or(String::new(), |row| format!(" prev: {}", show_row(row)));
                format!("put create_revision={create_revision} version={version}{prev}")
            }
            TxnResult::Increment { value, create_revision, version } => {
                format!("add value={value} create_revision={create_revision} version={version}")
            }
            TxnResult::Get { row } => {
                format!("get {}", row.as_ref().map_or("no such key".to_owned(), show_row))
            }
            TxnResult::Range { items, next, count } => {
                let next = next.as_ref().map_or("-".to_owned(), |next| show(next));
                let count = count.map_or(String::new(), |count| format!(" count={count}"));
                format!("range [{}] next={next}{count}", show_items(items))
            }
            TxnResult::Deleted { keys, prev } if prev.is_empty() => format!("deleted keys={keys}"),
            TxnResult::Deleted { keys, prev } => format!("deleted keys={keys} prev=[{}]", show_items(prev)),
            TxnResult::Txn { succeeded, results } => {
                format!("txn succeeded={succeeded}{}", show_results(results, depth + 1))
            }
        };
        match lines.last_mut().filter(|(last, _)| *last == line) {
            Some((_, times)) => *times += 1,
            None => lines.push((line, 1)),
        }
    }
    for (line, times) in lines {
        let times = if times == 1 { String::new() } else { format!(" ({times} times)") };
        text += &format!("\n{}{line}{times}", "  ".repeat(depth));
    }
    text
}
