//! `DUMP` and `RESTORE`: round trips, and payloads that are damaged or forged.

use bytes::Bytes;
use proptest::{collection::vec, prelude::*};
use redis::seal_payload;

use crate::shard::{Shard, pipeline, repeated};

/// The commands that fill a key of each type, and those that read all of it.
const TYPES: [(&str, &str); 7] = [
    ("set k value", "get k"),
    ("pfadd k a b c", "pfcount k"),
    ("hset k a 1 b 2", "hgetall k"),
    ("sadd k a b c", "smembers k"),
    ("zadd k inf a -1.5 b", "zrange k 0 -1 withscores"),
    ("rpush k b a b", "lrange k 0 -1"),
    (
        "xadd k 1 a b; xadd k 2 c d; xadd k 3 e f; xgroup create k g 0; xgroup create k h $; \
         xreadgroup group g a count 2 streams k >; xclaim k g b 0 1; xdel k 2",
        "xinfo stream k full",
    ),
];

fn dump(shard: &mut Shard) -> Bytes {
    let reply = shard.run(&pipeline("dump k")).unwrap().replies.remove(0);
    reply.slice(reply.iter().position(|byte| *byte == b'\n').unwrap() + 1..reply.len() - 2)
}

fn restore(shard: &mut Shard, payload: &[u8]) -> String {
    let mut program = pipeline("restore k 0 - replace");
    program.commands[0][3] = Bytes::copy_from_slice(payload);
    shard.replies(&program)
}

#[test]
fn each_type_reaches_another_shard_in_any_form() {
    let [hash, scores, list] =
        ["hset k", "zadd k", "rpush k"].map(|start| repeated(start, 3_000, |n| format!("{n} m{n}")));
    let large = [(&hash[..], TYPES[2].1), (&scores[..], TYPES[4].1), (&list[..], TYPES[5].1)];
    for (fill, read) in TYPES.into_iter().chain(large) {
        let mut source = Shard::showing_records();
        source.send(fill);
        let payload = dump(&mut source);
        for mut target in [Shard::new(), Shard::showing_records()] {
            target.send("rpush k old; expire k 9");
            assert_eq!(restore(&mut target, &payload), "+OK");
            assert_eq!(target.send(read), source.send(read));
            assert!(dump(&mut target) == payload && target.send("ttl k") == ":-1");
        }
    }
}

#[test]
fn the_format_stays_and_each_damage_is_found() {
    let mut shard = Shard::new();
    shard.send("hset k f vv");
    let payload = dump(&mut shard);
    assert_eq!(&payload[..payload.len() - 8], b"QDMP\x01h\x01\x01f\x02vv");
    for at in 0..payload.len() {
        let mut flipped = payload.to_vec();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &payload[..at]] {
            assert!(restore(&mut shard, damaged).contains("checksum are wrong") && shard.changes.is_empty());
        }
    }
    for fields in [&b"l\0"[..], b"s\x02\x01a\0\x01a\0", b"s\x01\x01a\x01b", b"z\x01\0\x01a", b"r\0\0", b"p\0"]
    {
        assert_eq!(restore(&mut shard, &seal_payload(fields)), "-ERR Bad data format");
    }
    assert_eq!(shard.send("hget k f"), "vv");
}

#[test]
fn a_key_that_could_not_be_restored_is_not_dumped() {
    let mut shard = Shard::new();
    shard.send(repeated("rpush k", 2, |_| "v".repeat(1 << 20)));
    assert!(shard.send("dump k").contains("RESTORE takes at most"));
}

proptest! {
    #[test]
    fn a_forged_payload_makes_a_sound_key_or_none(
        kind in 0..2 * TYPES.len(),
        edits in vec((any::<usize>(), prop_oneof![0..4_u8, b'a'..b'i', any::<u8>()]), 1..4),
    ) {
        let (mut shard, (fill, read)) = (Shard::new(), TYPES[kind.min(TYPES.len() - 1)]);
        shard.send(fill);
        let payload = dump(&mut shard);
        let mut fields = payload[5..payload.len() - 8].to_vec();
        for (at, byte) in edits {
            let at = at % fields.len();
            fields[at] = byte;
        }
        prop_assert_eq!(restore(&mut shard, &seal_payload(&fields)) == "+OK", !shard.changes.is_empty());
        let payload = dump(&mut shard);
        prop_assert_eq!(restore(&mut shard, &payload), "+OK");
        let uses = "pfadd k d; xautoclaim k g c 0 0; xack k g 1 2 3; xreadgroup group g a streams k >; xadd k * a b";
        let replies = shard.send(format!("{read}; {uses}; xgroup delconsumer k g a; {read}"));
        prop_assert!(!replies.contains("damaged"), "{replies}");
    }
}
