//! Runs `testdata/*.txt`, where each command is answered on its own line behind ` -> `; `UPDATE=1` writes the answers
//! anew.

use std::collections::BTreeMap;

use leaderless::{Change, Limits, Reply, Request, Span};
use types::clock::VersionVector;
use values::{Body, Kind, Operation, Value};

use crate::world::World;

/// Time that clients wait, in milliseconds.
const PATIENCE_MS: u64 = 3_000;

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata"), |text| {
        let mut script = Script::new(Kind::Set);
        scripts::beside(text, |command| script.step(&command.split_whitespace().collect::<Vec<_>>()))
    });
}

struct Script {
    world: World,
    /// Changes that each client has seen.
    sessions: BTreeMap<String, VersionVector>,
}

fn machine(name: &str) -> usize {
    name.bytes().next().map(|letter| usize::from(letter - b'a')).unwrap()
}

impl Script {
    fn new(kind: Kind) -> Script {
        let mut world = World::new(kind, 3, Limits::default(), 1);
        world.run(1_000);
        Script { world, sessions: BTreeMap::new() }
    }

    fn step(&mut self, words: &[&str]) -> Option<String> {
        match words {
            ["new", kind] => {
                *self = Script::new(*Kind::ALL.iter().find(|known| known.name() == *kind).unwrap());
                None
            }
            ["cut", sides @ ..] => {
                let mut side = 0;
                for word in sides {
                    match *word {
                        "|" => side += 1,
                        name => self.world.sides[machine(name)] = side,
                    }
                }
                None
            }
            ["run", ms] => {
                self.world.run(ms.parse().unwrap());
                None
            }
            ["crash", name] => {
                self.world.crash(machine(name));
                None
            }
            ["wipe", name] => {
                self.world.wipe(machine(name));
                None
            }
            ["start", name] => {
                self.world.start(machine(name));
                None
            }
            ["heal"] => {
                self.world.heal();
                None
            }
            ["state", name] => {
                let status = self.world.machines[machine(name)].replica.as_ref().unwrap().status();
                let missing = match status.missing.to_string().as_str() {
                    "" => String::new(),
                    missing => format!(", missing {missing}"),
                };
                Some(format!(
                    "{} keys, seen {}{missing}, hash {:032x}",
                    status.keys, status.seen, status.hash
                ))
            }
            ["superseded", name] => {
                let machine = &self.world.machines[machine(name)];
                let replica = machine.replica.as_ref().unwrap();
                let page = replica.superseded(&machine.rows, &[], usize::MAX).unwrap();
                let shown = page.writes.iter().map(|(_, write)| {
                    let (key, value) = (write.key.escape_ascii(), write.value.escape_ascii());
                    let part = write.part.iter().map(|part| format!("/{}", part.escape_ascii()));
                    let part = part.collect::<String>();
                    format!("{key}{part} {value} ({}, not {})", write.by.dot, write.write.dot)
                });
                let shown = shown.collect::<Vec<_>>().join("; ");
                Some(if shown.is_empty() { "none".into() } else { shown })
            }
            [client, "at", name, command @ ..] => Some(self.ask(client, machine(name), command)),
            _ => panic!("no such command: {words:?}"),
        }
    }

    fn ask(&mut self, client: &str, at: usize, command: &[&str]) -> String {
        let after = self.sessions.entry(client.to_owned()).or_default().clone();
        let bytes = |word: &str| word.as_bytes().to_vec();
        let (copies, command) = match command {
            ["copies", copies, rest @ ..] => (copies.parse().unwrap(), rest),
            _ => (1, command),
        };
        let change =
            |key: &str, change| Request::Change { key: bytes(key), change, copies, after: after.clone() };
        let operate = |key, operation| change(key, Change::Operate(vec![operation]));
        let request = match command {
            ["read", key] => Request::Read { key: bytes(key), copies, age_ms_max: None, after },
            ["read", key, "within", ms] => {
                let age_ms_max = Some(ms.parse().unwrap());
                Request::Read { key: bytes(key), copies, age_ms_max, after: VersionVector::default() }
            }
            ["list", keys, start, end @ ..] => Request::List {
                span: Span { start: bytes(start), end: end.first().map(|end| bytes(end)) },
                keys_max: keys.parse().unwrap(),
                causal: true,
                descending: false,
                after,
            },
            ["count-keys", start] => {
                Request::Count { span: Span { start: bytes(start), end: None }, keys_max: 1_000, after }
            }
            ["everything"] => Request::Spread { after, copies },
            ["delete", key] => change(key, Change::Delete),
            ["set", key, value] => operate(key, Operation::Assign { value: bytes(value) }),
            ["put", key, field, value] => {
                operate(key, Operation::Put { field: bytes(field), value: bytes(value) })
            }
            ["count", key, by] => operate(key, Operation::Add { by: by.parse().unwrap() }),
            ["add", key, member] => operate(key, Operation::Insert { members: vec![bytes(member)] }),
            ["remove", key, member] => operate(key, Operation::Remove { members: vec![bytes(member)] }),
            _ => panic!("no such request: {command:?}"),
        };
        let id = self.world.request(at, request, PATIENCE_MS);
        let start_ms = self.world.now_ms;
        while !self.world.replies.contains_key(&id) {
            assert!(
                self.world.now_ms <= start_ms + PATIENCE_MS + 100,
                "every request is answered by its deadline"
            );
            self.world.step();
        }
        match &self.world.replies[&id] {
            Ok(Reply::Value { value, context, .. }) => {
                self.sessions.get_mut(client).unwrap().join(context).unwrap();
                value.as_ref().map_or("nothing".to_owned(), show)
            }
            Ok(Reply::Listed { items, next, context }) => {
                self.sessions.get_mut(client).unwrap().join(context).unwrap();
                let items =
                    items.iter().map(|(key, value)| format!("{}={}", key.escape_ascii(), show(value)));
                let next = next.iter().map(|next| format!("more from {}", next.escape_ascii()));
                items.chain(next).collect::<Vec<_>>().join(", ")
            }
            Ok(Reply::Counted { count, context, .. }) => {
                self.sessions.get_mut(client).unwrap().join(context).unwrap();
                count.to_string()
            }
            Ok(Reply::Changed { changed, copies, context, .. }) => {
                self.sessions.get_mut(client).unwrap().join(context).unwrap();
                if *changed { format!("on {copies}") } else { "nothing to change".to_owned() }
            }
            Ok(Reply::Spread { copies }) => format!("on {copies}"),
            Err(refused) => format!("refused: {refused}"),
        }
    }
}

fn show(value: &Value) -> String {
    match value.body() {
        Body::Register(register) => register.get().unwrap_or_default().escape_ascii().to_string(),
        Body::Counter(counter) => counter.get().to_string(),
        Body::Set(set) => {
            let members: Vec<String> =
                set.members_from(b"").map(|member| member.escape_ascii().to_string()).collect();
            members.join(" ")
        }
        other => format!("{other:?}"),
    }
}
