//! Runs `testdata/*.txt`: each command's result follows it on the same line, after ` -> `. `UPDATE=1` rewrites the
//! results.

use values::{Body, Kind, Operation, Part, ReadResult, codec::encode_value};

use crate::replicas::{World, score};

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata"), |script| {
        let mut world = World::new(Kind::Set, 3);
        scripts::beside(script, |command| step(&mut world, &command.split_whitespace().collect::<Vec<_>>()))
    });
}

fn step(world: &mut World, words: &[&str]) -> Option<String> {
    let replica = |name: &str| name.bytes().next().map(|letter| usize::from(letter - b'a')).unwrap();
    match words {
        ["new", kind] => {
            let kind = Kind::ALL.iter().find(|known| known.name() == *kind).unwrap();
            *world = World::new(*kind, 3);
            None
        }
        ["merge", into, from] => {
            world.merge(replica(into), replica(from));
            None
        }
        ["show", name] => Some(show(world, replica(name))),
        ["agree"] => {
            (1..3).for_each(|from| world.merge(0, from));
            (1..3).for_each(|into| world.merge(into, 0));
            let encoded = [0, 1, 2].map(|at| encode_value(&world.replicas[at].value));
            assert!(encoded.iter().all(|bytes| *bytes == encoded[0]));
            Some(format!("{} ({} bytes)", show(world, 0), encoded[0].len()))
        }
        ["member", name, member] => {
            let part = Part::Member { member: member.as_bytes().to_vec() };
            Some(format!("{:?}", part.of(&world.replicas[replica(name)].value)))
        }
        ["scores", name, skip, limit] => {
            let (skip, limit) = (skip.parse().unwrap(), limit.parse().unwrap());
            let part = Part::Scores { min: None, max: None, skip, limit, descending: true };
            let ReadResult::Scores { scores, total, next } = part.of(&world.replicas[replica(name)].value)
            else {
                panic!("a sorted set has scores")
            };
            let scores: Vec<String> =
                scores.iter().map(|(member, score)| format!("{} {score}", member.escape_ascii())).collect();
            Some(format!("{} of {total}, next {next:?}", scores.join(", ")))
        }
        [name, "resolve", value @ ..] => {
            let read = world.context(replica(name), false);
            let value = value.first().map(|value| value.as_bytes().to_vec());
            Some(format!("{:?}", world.apply(replica(name), &Operation::Replace { read, value }).unwrap()))
        }
        [name, operation @ ..] => Some(match world.apply(replica(name), &parse(operation)) {
            Ok(answer) => format!("{answer:?}"),
            Err(refusal) => format!("refused: {refusal}; {}", refusal.next_step()),
        }),
        [] => unreachable!("an empty line is no command"),
    }
}

fn parse(words: &[&str]) -> Operation {
    let bytes = |word: &str| word.as_bytes().to_vec();
    let all = |words: &[&str]| words.iter().map(|word| bytes(word)).collect();
    match words {
        ["set", value] => Operation::Assign { value: bytes(value) },
        ["increment", by] => Operation::Add { by: by.parse().unwrap() },
        ["reset"] => Operation::Reset,
        ["add", members @ ..] => Operation::Insert { members: all(members) },
        ["remove", members @ ..] => Operation::Remove { members: all(members) },
        ["put", field, value] => Operation::Put { field: bytes(field), value: bytes(value) },
        ["remove_field", field] => Operation::RemoveField { field: bytes(field) },
        ["within", field, inner @ ..] => {
            Operation::Within { field: bytes(field), operation: Box::new(parse(inner)) }
        }
        ["score", member, number] => {
            Operation::Score { member: bytes(member), score: score(number.parse().unwrap()) }
        }
        ["increment_score", member, by] => {
            Operation::AddScore { member: bytes(member), by: score(by.parse().unwrap()) }
        }
        _ => panic!("no such operation: {words:?}"),
    }
}

fn show(world: &World, at: usize) -> String {
    let counters: Vec<String> = match world.replicas[at].value.body() {
        Body::Counter(counter) => vec![counter.get().to_string()],
        Body::Map(map) => map
            .fields()
            .filter_map(|(name, field)| {
                let counter = field.counter.as_ref()?;
                Some(format!("{}#{}", name.escape_ascii(), counter.get()))
            })
            .collect(),
        _ => Vec::new(),
    };
    let shown = world.shown(at).into_iter().map(|(name, what)| match (name.as_str(), what.as_str()) {
        ("", what) => what.to_owned(),
        (name, "") => name.to_owned(),
        (name, what) => format!("{name} {what}").replace("= ", "="),
    });
    format!("[{}]", counters.into_iter().chain(shown).collect::<Vec<_>>().join(", "))
}
