//! Commands in a leaderless keyspace (`replication = leaderless`), whose replicas merge.
//!
//! There a change is an operation on a key, not the key's new value, so that concurrent changes on two sides both
//! count. A command that can be expressed as an operation becomes [`Plan::Change`]. A read-only command runs on a
//! [`super::KeySnapshot`], as in other keyspaces. A command that depends on the value it finds is rejected, since another
//! side may decide differently at the same time.

use std::collections::BTreeMap;

use bytes::Bytes;
use keyspace::{Command as Change, Expect, Outcome};
use types::{contract::Values as Kind, limits::LEASE_TTL_MS_MAX};
use values::{
    Answer as OperationAnswer, Body, Field, Operation, Part, ReadResult, Refusal, Score, Value,
    codec::decode_value,
};

use super::{
    Answer, Command, Expiry, Failure, View,
    arguments::{Time, is, lives_for, pairs},
    content::Content,
    number::{fraction, whole},
    reply::Reply,
};

/// The way in which a command runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// Reads the keys, and runs on them.
    Read,
    /// Reads the remaining time of the key.
    Time,
    /// Applies these changes separately, and builds the reply from their outcomes.
    Change(Vec<Change>, Answers),
}

/// Rule for the reply to a command's changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    /// `OK`.
    Done,
    /// Number of new or existing elements.
    Count,
    /// The new number or score.
    Number,
    /// Whether there was anything to change.
    Existed,
}

/// Decides how a command runs in a keyspace with this kind of values. `now_ms` is the wall clock's time.
///
/// # Errors
/// If the command cannot be expressed as changes that merge, or its arguments are invalid.
pub fn plan(kind: Kind, command: &Command, arguments: &[Bytes], now_ms: u64) -> Result<Plan, Failure> {
    if command.needs_program {
        return Err(Failure::new(format!(
            "ERR quorate: {} is not supported here: lists, streams, SORT, geo, scripts and blocking commands need a \
             leader; use a keyspace with replication = raft",
            command.name.to_uppercase()
        )));
    }
    if !command.writes {
        return Ok(if command.asks_times { Plan::Time } else { Plan::Read });
    }
    if let Some(given) = NewExpiry::by(command.name, arguments)
        && (given.value.is_none() || kind == Kind::Register)
    {
        return given.plan(command, &arguments[1], now_ms);
    }
    let key = || arguments[1].to_vec();
    let operate = |operations, answers| {
        let change = Change::Operate { key: key(), operations, expect: Expect::Anything };
        Ok(Plan::Change(vec![change], answers))
    };
    let add = |by| operate(vec![Operation::Add { by }], Answers::Number);
    let names = |from: usize| arguments[from..].iter().map(|name| name.to_vec()).collect::<Vec<_>>();
    match (kind, command.name) {
        (_, "persist") => operate(vec![Operation::Persist], Answers::Existed),
        (_, "del" | "unlink") => {
            let delete = |key: &Bytes| Change::Delete { key: key.to_vec(), expect: Expect::Anything };
            Ok(Plan::Change(arguments[1..].iter().map(delete).collect(), Answers::Count))
        }
        (Kind::Register, "set") if arguments.len() == 3 => {
            let value = Content::String(arguments[2].clone()).into_value().to_vec();
            let change = Change::Put { key: key(), value, expect: Expect::Anything, lease: None };
            Ok(Plan::Change(vec![change], Answers::Done))
        }
        (Kind::Counter, "incr") => add(1),
        (Kind::Counter, "decr") => add(-1),
        (Kind::Counter, "incrby") => add(whole(&arguments[2])?),
        (Kind::Counter, "decrby") => {
            let by = whole(&arguments[2])?.checked_neg();
            add(by.ok_or(Failure::known("ERR decrement would overflow"))?)
        }
        (Kind::Set, "sadd") => operate(vec![Operation::Insert { members: names(2) }], Answers::Count),
        (Kind::Set | Kind::SortedSet, "srem" | "zrem") if (kind == Kind::Set) == (command.name == "srem") => {
            operate(vec![Operation::Remove { members: names(2) }], Answers::Count)
        }
        (Kind::Map, "hset" | "hmset") => {
            let fields = pairs(&arguments[2..], command.name)?;
            let put = |(field, value): (&Bytes, &Bytes)| {
                let (field, value) = (field.to_vec(), value.to_vec());
                Operation::SetField { field, value }
            };
            let answers = if command.name == "hset" { Answers::Count } else { Answers::Done };
            operate(fields.map(put).collect(), answers)
        }
        (Kind::Map, "hdel") => {
            let remove = |field| Operation::RemoveField { field };
            operate(names(2).into_iter().map(remove).collect(), Answers::Count)
        }
        (Kind::Map, "hincrby") => {
            let (field, by) = (arguments[2].to_vec(), whole(&arguments[3])?);
            operate(vec![Operation::AddToField { field, by }], Answers::Number)
        }
        (Kind::SortedSet, "zadd") => {
            scored(&arguments[2..]).and_then(|(scores, answers)| operate(scores, answers))
        }
        (Kind::SortedSet, "zincrby") => {
            operate(vec![add_score(&arguments[2], &arguments[3])?], Answers::Number)
        }
        _ => Err(refusal(kind, command)),
    }
}

/// An expiry that a command sets, optionally with a value.
struct NewExpiry<'a> {
    unit: Time,
    time: &'a Bytes,
    value: Option<&'a Bytes>,
}

impl NewExpiry<'_> {
    /// Parses `EXPIRE key time` and similar commands, `SETEX key time value`, and `SET key value EX time`. With
    /// other options the effect depends on the current value.
    fn by<'a>(name: &str, arguments: &'a [Bytes]) -> Option<NewExpiry<'a>> {
        let (unit, time, value) = match (name, arguments) {
            ("expire", [_, _, time]) => (Time::Seconds, time, None),
            ("pexpire", [_, _, time]) => (Time::Millis, time, None),
            ("expireat", [_, _, time]) => (Time::UnixSeconds, time, None),
            ("pexpireat", [_, _, time]) => (Time::UnixMillis, time, None),
            ("setex", [_, _, time, value]) => (Time::Seconds, time, Some(value)),
            ("psetex", [_, _, time, value]) => (Time::Millis, time, Some(value)),
            ("set", [_, _, value, unit, time]) => (Time::of_option(unit)?, time, Some(value)),
            _ => return None,
        };
        Some(NewExpiry { unit, time, value })
    }

    fn plan(self, command: &Command, key: &Bytes, now_ms: u64) -> Result<Plan, Failure> {
        let now = View::new(now_ms, 0);
        let (expiry, answers) = match self.value {
            Some(_) => (self.unit.expiry(&now, self.time, command.name)?, Answers::Done),
            None => (lives_for(self.unit.left_ms(&now, self.time, command.name)?), Answers::Existed),
        };
        let (key, expect) = (key.to_vec(), Expect::Anything);
        let ttl_ms = match expiry {
            Expiry::In(ttl_ms) if ttl_ms > 0 => ttl_ms,
            _ => {
                let answers = if answers == Answers::Existed { Answers::Count } else { answers };
                return Ok(Plan::Change(vec![Change::Delete { key, expect }], answers));
            }
        };
        let set = self
            .value
            .map(|value| Operation::Assign { value: Content::String(value.clone()).into_value().to_vec() });
        // Absolute times are stored as given, and so are times beyond the longest lease.
        let is_at = self.unit.is_absolute() || ttl_ms > LEASE_TTL_MS_MAX;
        let expire = if is_at {
            Operation::ExpireAt { at_ms: now_ms.saturating_add(ttl_ms) }
        } else {
            Operation::Expire { ttl_ms }
        };
        let operations = set.into_iter().chain([expire]).collect();
        Ok(Plan::Change(vec![Change::Operate { key, operations, expect }], answers))
    }
}

/// Parses `[INCR] score member ...`.
fn scored(arguments: &[Bytes]) -> Result<(Vec<Operation>, Answers), Failure> {
    match arguments {
        [option, by, member] if is(option, "incr") => Ok((vec![add_score(by, member)?], Answers::Number)),
        [first, ..] if !["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|option| is(first, option)) => {
            if !arguments.len().is_multiple_of(2) {
                return Err(Failure::SYNTAX);
            }
            let put = |pair: &[Bytes; 2]| {
                Ok(Operation::Score { member: pair[1].to_vec(), score: score(&pair[0])? })
            };
            Ok((
                arguments.as_chunks::<2>().0.iter().map(put).collect::<Result<_, Failure>>()?,
                Answers::Count,
            ))
        }
        _ => Err(Failure::known(
            "ERR quorate: ZADD supports only INCR in a leaderless keyspace: its other options depend on \
             the current value, which another node may change at the same time",
        )),
    }
}

fn add_score(by: &Bytes, member: &Bytes) -> Result<Operation, Failure> {
    Ok(Operation::AddScore { member: member.to_vec(), by: score(by)? })
}

fn score(text: &Bytes) -> Result<Score, Failure> {
    let number = fraction(text).ok_or(Failure::known("ERR value is not a valid float"))?;
    Score::new(number)
        .map_err(|_| Failure::known("ERR quorate: scores in a leaderless keyspace must be finite"))
}

/// Error for a command that cannot run in such a keyspace.
fn refusal(kind: Kind, command: &Command) -> Failure {
    let name = command.name.to_uppercase();
    let needed = match command.group {
        "hash" => Some(Kind::Map),
        "set" => Some(Kind::Set),
        "sorted-set" => Some(Kind::SortedSet),
        _ if ["incr", "decr", "incrby", "decrby"].contains(&command.name) => Some(Kind::Counter),
        _ if ["set", "setex", "psetex"].contains(&command.name) => Some(Kind::Register),
        _ => None,
    };
    let why = match needed {
        Some(needed) if needed != kind => {
            format!("it needs a keyspace with values = {needed}, and this one has values = {kind}")
        }
        _ => "it depends on the current value, which another node of a leaderless keyspace may change at the same \
              time; use a keyspace with replication = raft"
            .to_owned(),
    };
    Failure::new(format!("ERR quorate: {name} is not supported here: {why}"))
}

/// Builds the reply from the outcomes of a command's changes.
///
/// # Errors
/// If a change was rejected.
pub fn answer(answers: Answers, outcomes: &[Outcome]) -> Answer {
    let (mut count, mut number, mut there) = (0, Reply::Null, false);
    for outcome in outcomes {
        match outcome {
            Outcome::Deleted { existed, .. } => count += i64::from(*existed),
            Outcome::Operated { answers, .. } => {
                for operation_answer in answers {
                    match operation_answer {
                        OperationAnswer::Assigned { existed } => {
                            (count, there) = (count + i64::from(!existed), *existed);
                        }
                        OperationAnswer::Count { value } => number = Reply::Int(*value),
                        OperationAnswer::Inserted { members } | OperationAnswer::Removed { members } => {
                            count += i64::from(*members)
                        }
                        OperationAnswer::Scored { score, existed } => {
                            (count, number) = (count + i64::from(!existed), Reply::Double(score.get()));
                        }
                        // No command writes siblings.
                        OperationAnswer::Beside { .. } => {}
                    }
                }
            }
            Outcome::OperateRefused { refusal, .. } => return Err(refused(refusal)),
            _ => {}
        }
    }
    Ok(match answers {
        Answers::Done => Reply::OK,
        Answers::Count => Reply::Int(count),
        Answers::Number => number,
        Answers::Existed => Reply::yes(there),
    })
}

fn refused(refusal: &Refusal) -> Failure {
    match refusal {
        Refusal::Overflow => Failure::known("ERR increment or decrement would overflow"),
        // Only fields of maps may have a value that is not a number.
        Refusal::NotANumber => Failure::known("ERR hash value is not an integer"),
        Refusal::WrongKind { .. } | Refusal::FieldIs { .. } => {
            Failure::new(format!("WRONGTYPE {refusal}; {}", refusal.next_step()))
        }
        _ => Failure::new(format!("ERR quorate: {refusal}; {}", refusal.next_step())),
    }
}

/// Content of a key in such a keyspace, in the form that Redis' commands read.
///
/// # Errors
/// If Redis has no matching type, or the bytes are invalid.
pub fn content(kind: Kind, value: Bytes) -> Result<Content, Failure> {
    if kind == Kind::Register {
        return Ok(Content::of(value));
    }
    let unreadable =
        |error| Failure::new(format!("ERR quorate: the key holds a value that cannot be decoded: {error}"));
    content_of(&decode_value(&value).map_err(unreadable)?)
}

/// The single field or member of its key that a command reads; `None`: the whole value.
pub fn part(kind: Kind, command: &Command, arguments: &[Bytes]) -> Option<Part> {
    match (kind, command.name, arguments) {
        (Kind::Map, "hget" | "hexists" | "hstrlen", [_, _, field]) => {
            Some(Part::Field { field: field.to_vec() })
        }
        (Kind::Set, "sismember", [_, _, member]) => Some(Part::Member { member: member.to_vec() }),
        _ => None,
    }
}

/// Content of a key, limited to the part that [`part`] selected.
///
/// # Errors
/// As for [`content`].
pub fn shown_content(arguments: &[Bytes], shown: &ReadResult) -> Result<Content, Failure> {
    match shown {
        ReadResult::Value(value) => content_of(value),
        ReadResult::Member { present, .. } => {
            Ok(Content::Set(arguments[2..].iter().filter(|_| *present).cloned().collect()))
        }
        _ => Err(Failure::WRONG_TYPE),
    }
}

fn content_of(value: &Value) -> Result<Content, Failure> {
    Ok(match value.body() {
        Body::Register(register) => {
            Content::String(Bytes::copy_from_slice(register.get().unwrap_or_default()))
        }
        Body::Counter(counter) => Content::String(counter.get().to_string().into()),
        Body::Set(set) => Content::Set(set.members_from(&[]).map(Bytes::copy_from_slice).collect()),
        Body::Map(map) => {
            let fields =
                map.fields().map(|(name, field)| Ok((Bytes::copy_from_slice(name), shown(name, field)?)));
            Content::Hash(fields.collect::<Result<BTreeMap<_, _>, Failure>>()?)
        }
        Body::SortedSet(set) => {
            let members = set.by_score().into_iter();
            Content::SortedSet(
                members.map(|(member, score)| (Bytes::copy_from_slice(member), score.get())).collect(),
            )
        }
        Body::Siblings(siblings) => {
            return Err(Failure::new(format!(
                "WRONGTYPE the key has {} siblings, and Redis' commands can return only one value: read them over \
                 HTTP, GET /v1/keyspaces/.../values/...",
                siblings.len()
            )));
        }
    })
}

/// The value of a field. The value is the sum of a number that was set and the amounts added to it. A field that
/// was concurrently set to text and to a number shows the text.
fn shown(name: &[u8], field: &Field) -> Result<Bytes, Failure> {
    if field.register.is_some()
        && field.counter.is_some()
        && let Ok(number) = field.number()
    {
        return Ok(number.to_string().into());
    }
    let text = field.register.as_ref().and_then(|register| register.get()).map(Bytes::copy_from_slice);
    let number = || field.counter.as_ref().map(|counter| Bytes::from(counter.get().to_string()));
    text.or_else(number).ok_or_else(|| {
        let name = name.escape_ascii();
        Failure::new(format!(
            "WRONGTYPE the field {name} holds a set: read it over HTTP, GET /v1/keyspaces/.../values/..."
        ))
    })
}

#[cfg(test)]
mod tests {
    use types::{Hlc, clock::Dot};
    use values::{Stamp, codec::encode_value};

    use super::*;
    use crate::find;

    const NOW_MS: u64 = 1_000_000;

    /// A key on one replica.
    struct Key {
        value: Value,
        counter: u64,
    }

    impl Key {
        fn new(kind: Kind) -> Key {
            Key { value: Value::new(kind), counter: 0 }
        }

        fn run(&mut self, line: &str) -> Answer {
            let arguments: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
            let command = find(&arguments[0]).expect("it is a command");
            let kind = self.value.kind();
            let crate::Kind::Data(run) = command.kind else { panic!("{line} names a key") };
            let mut view = crate::KeySnapshot::new(NOW_MS, 0);
            match plan(kind, command, &arguments, NOW_MS)? {
                Plan::Time => {
                    let ends_ms = self.value.expires().map(|(at_ms, _)| at_ms);
                    view.note_time(arguments[1].clone(), (!self.value.is_empty()).then_some(ends_ms));
                    view.run(run, &arguments)
                }
                Plan::Read => {
                    let value =
                        (!self.value.is_empty()).then(|| content(kind, encode_value(&self.value).into()));
                    view.note(arguments[1].clone(), value.transpose()?);
                    view.run(run, &arguments)
                }
                Plan::Change(changes, answers) => {
                    let outcomes: Vec<Outcome> =
                        changes.into_iter().map(|change| self.change(change)).collect();
                    answer(answers, &outcomes)
                }
            }
        }

        fn change(&mut self, change: Change) -> Outcome {
            self.counter += 1;
            let dot = Dot { actor: 1, counter: self.counter };
            match change {
                Change::Delete { .. } => {
                    let existed = self.value.clear(dot).unwrap();
                    Outcome::Deleted { revision: 0, existed }
                }
                Change::Operate { operations, .. } => {
                    match self.value.apply(&operations, Stamp { at: Hlc::at_ms(NOW_MS), dot }) {
                        Ok((answers, _)) => {
                            Outcome::Operated { revision: 0, create_revision: 0, version: 0, answers }
                        }
                        Err(refusal) => Outcome::OperateRefused { revision: 0, refusal },
                    }
                }
                _ => panic!("typed values are changed by operations"),
            }
        }
    }

    #[test]
    fn typed_values_answer_as_redis_does() {
        let text = |text: &'static str| Reply::Bulk(Bytes::from(text));
        let mut counter = Key::new(Kind::Counter);
        assert_eq!(counter.run("incrby k 5"), Ok(Reply::Int(5)));
        assert_eq!(counter.run("decr k"), Ok(Reply::Int(4)));
        assert_eq!(counter.run("get k"), Ok(text("4")));
        assert_eq!(counter.run("del k"), Ok(Reply::Int(1)));
        assert_eq!(counter.run("get k"), Ok(Reply::Null));
        let mut set = Key::new(Kind::Set);
        assert_eq!(set.run("sadd k a b a"), Ok(Reply::Int(2)));
        assert_eq!(set.run("srem k a c"), Ok(Reply::Int(1)));
        assert_eq!(set.run("smembers k"), Ok(Reply::Set(vec![text("b")])));
        let mut map = Key::new(Kind::Map);
        assert_eq!(map.run("hset k name Ann age 3"), Ok(Reply::Int(2)));
        assert_eq!(map.run("hincrby k visits 2"), Ok(Reply::Int(2)));
        assert_eq!(map.run("hget k visits"), Ok(text("2")));
        assert_eq!(map.run("hincrby k name 1"), Err(Failure::known("ERR hash value is not an integer")));
        assert_eq!(map.run("hset k n 0 visits 7"), Ok(Reply::Int(1)));
        assert_eq!(map.run("hincrby k n 1"), Ok(Reply::Int(1)));
        assert_eq!(map.run("hincrby k n 2"), Ok(Reply::Int(3)));
        assert_eq!(map.run("hmget k n visits"), Ok(Reply::Array(vec![text("3"), text("7")])));
        assert_eq!(map.run("hdel k n"), Ok(Reply::Int(1)));
        assert_eq!(map.run("hdel k age none"), Ok(Reply::Int(1)));
        assert_eq!(map.run("hlen k"), Ok(Reply::Int(2)));
        let mut sorted = Key::new(Kind::SortedSet);
        assert_eq!(sorted.run("zadd k 2 b 1 a"), Ok(Reply::Int(2)));
        assert_eq!(sorted.run("zincrby k 5 a"), Ok(Reply::Double(6.0)));
        assert_eq!(sorted.run("zrange k 0 -1"), Ok(Reply::Array(vec![text("b"), text("a")])));
        assert_eq!(sorted.run("zrem k a"), Ok(Reply::Int(1)));
    }

    #[test]
    fn keys_have_a_time_as_in_redis() {
        let mut set = Key::new(Kind::Set);
        assert_eq!(set.run("expire k 10"), Ok(Reply::Int(0)), "there is no such key");
        assert_eq!(set.run("ttl k"), Ok(Reply::Int(-2)));
        assert_eq!(set.run("sadd k a"), Ok(Reply::Int(1)));
        assert_eq!(set.run("ttl k"), Ok(Reply::Int(-1)));
        assert_eq!(set.run("expire k 10"), Ok(Reply::Int(1)));
        assert_eq!(set.run("sadd k b"), Ok(Reply::Int(1)));
        assert_eq!(set.run("pttl k"), Ok(Reply::Int(10_000)));
        assert_eq!(set.run("pexpiretime k"), Ok(Reply::Int(NOW_MS as i64 + 10_000)));
        assert_eq!(set.run("persist k"), Ok(Reply::Int(1)));
        assert_eq!(set.run("persist k"), Ok(Reply::Int(0)));
        assert_eq!(set.run("expireat k 5"), Ok(Reply::Int(1)), "that has passed");
        assert_eq!(set.run("exists k"), Ok(Reply::Int(0)));
        let mut string = Key::new(Kind::Register);
        for line in ["set k v ex 10", "setex k 10 v", "psetex k 10000 v", "set k v pxat 1010000"] {
            assert_eq!(string.run(line), Ok(Reply::OK), "{line}");
            assert_eq!(string.run("pttl k"), Ok(Reply::Int(10_000)), "{line}");
        }
        assert!(string.run("set k v ex 0").unwrap_err().0.contains("invalid expire time"));
        assert_eq!(string.run("set k v pxat 2000000000001"), Ok(Reply::OK));
        assert_eq!(string.run("pexpiretime k"), Ok(Reply::Int(2_000_000_000_001)));
        assert_eq!(string.run("expire k 9000000001"), Ok(Reply::Int(1)));
        assert_eq!(string.run("ttl k"), Ok(Reply::Int(9_000_000_001)));
    }

    #[test]
    fn unsupported_commands_are_refused_with_the_reason() {
        for (kind, line, why) in [
            (Kind::Register, "set k v nx", "at the same time"),
            (Kind::Register, "set k v nx ex 10", "at the same time"),
            (Kind::Counter, "setex k 10 v", "values = register"),
            (Kind::Register, "incr k", "values = counter"),
            (Kind::Register, "sadd k a", "values = set"),
            (Kind::Counter, "set k 5", "values = register"),
            (Kind::Register, "append k v", "at the same time"),
            (Kind::Register, "setrange k 0 v", "at the same time"),
            (Kind::Register, "getset k v", "at the same time"),
            (Kind::Register, "incrbyfloat k 0.5", "at the same time"),
            (Kind::Counter, "incrbyfloat k 0.5", "at the same time"),
            (Kind::Map, "hincrbyfloat k f 0.5", "at the same time"),
            (Kind::Register, "llen k", "need a leader"),
            (Kind::Register, "eval s 0", "need a leader"),
            (Kind::Set, "spop k", "at the same time"),
            (Kind::Map, "hsetnx k f v", "at the same time"),
            (Kind::SortedSet, "zadd k nx 1 a", "only INCR"),
            (Kind::SortedSet, "zadd k inf a", "finite"),
            (Kind::SortedSet, "zadd k 1e400 a", "not a valid float"),
            (Kind::Set, "expire k 10 nx", "at the same time"),
            (Kind::Set, "getex k ex 10", "at the same time"),
            (Kind::Siblings, "set k v", "values = register"),
        ] {
            let refused = Key::new(kind).run(line).unwrap_err();
            assert!(refused.0.contains(why), "{line}: {refused}");
        }
    }
}
