//! Reads a backup file of an earlier release: intact, truncated and damaged.

use proptest::prelude::*;

use crate::{
    Abort, Contents, Damage, End, Kind, Lease, REVISIONS_SKIPPED, Row, Section, SectionError, Sections,
    Shard, ShardEnd, Start, preamble, preamble_of,
    redis_records::{Page, RedisKey},
};

/// A file of the first release that has backups. It is never regenerated, since later releases must read it.
const GOLDEN: &[u8] = include_bytes!("../testdata/golden.qbk");

fn read(bytes: &[u8], piece: usize) -> Result<Contents, Damage> {
    let (mut sections, mut contents) = (Sections::of_file(), Contents::default());
    for piece in bytes.chunks(piece) {
        sections.push(piece);
        while let Some(found) = sections.take()? {
            contents.take(&found)?;
        }
    }
    sections.finish()?;
    Ok(contents)
}

#[test]
fn a_file_of_the_first_release_can_be_read() {
    let contents = read(GOLDEN, 1_000).expect("it is whole");
    let shown: Vec<_> = contents
        .keyspaces
        .iter()
        .map(|keyspace| {
            let shards = keyspace.shards.iter();
            let (keys, leases, once) =
                shards.fold((0, 0, 0), |sum, one| (sum.0 + one.keys, sum.1 + one.leases, sum.2 + one.once));
            let replication = keyspace.contract.replication;
            format!(
                "{} {replication} keys={keys} leases={leases} once={once} users={}",
                keyspace.name, keyspace.users
            )
        })
        .collect();
    assert_eq!(
        shown,
        [
            "default raft keys=4 leases=1 once=1 users=true",
            "feed leaderless keys=1 leases=0 once=0 users=false",
            "seats paxos keys=2 leases=0 once=0 users=false",
            "wide raft keys=6 leases=0 once=0 users=false",
        ]
    );
    assert!(contents.is_whole() && contents.start.is_some_and(|start| start.id.len() == 16));
}

proptest! {
    #[test]
    fn one_wrong_bit_is_noticed(at in 0..GOLDEN.len(), bit in 0..8_u8, piece in 1..5_000_usize) {
        let mut bytes = GOLDEN.to_vec();
        bytes[at] ^= 1 << bit;
        let damage = read(&bytes, piece).expect_err("it is damaged");
        prop_assert!(damage.offset <= at as u64, "{damage} was named for byte {at}");
    }

    #[test]
    fn a_cut_or_longer_file_is_noticed(length in 0..GOLDEN.len(), piece in 1..5_000_usize) {
        prop_assert!(read(&GOLDEN[..length], piece).is_err());
        prop_assert!(read(&[GOLDEN, &GOLDEN[..=length]].concat(), piece).is_err());
    }

    #[test]
    fn arbitrary_bytes_are_no_backup(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(read(&bytes, 7).is_err());
        prop_assert!(read(&[&preamble()[..], &bytes].concat(), 7).is_err());
    }
}

fn shard(keyspace: &str) -> Section {
    let contract = r#"{"shards": 2}"#.to_owned();
    Section::of(Kind::Shard, &Shard { keyspace: keyspace.to_owned(), contract, ..Shard::default() })
}

fn rows(mod_revision: u64, version: u64) -> Section {
    let (key, value) = (b"k".to_vec(), b"value".to_vec());
    Section::of(Kind::Rows, &Row { key, value, create_revision: 1, mod_revision, version, ..Row::default() })
}

#[test]
fn sections_follow_each_other_as_they_should() {
    let rows = || rows(1, 1);
    let end = |keys| Section::of(Kind::ShardEnd, &ShardEnd { keys, bytes: 6 * keys, revision: keys.min(1) });
    let cases: [(Vec<Section>, &str); 7] = [
        (vec![shard("a"), rows(), end(1), shard("b"), end(0)], ""),
        (vec![rows()], "belongs to no shard"),
        (vec![shard("a"), rows(), end(2)], "rows are missing"),
        (vec![shard("a"), shard("b")], "has ended"),
        (vec![shard("a"), end(0), shard("b"), end(0), shard("a")], "occurs twice"),
        (
            vec![
                shard("a"),
                Section::of(
                    Kind::Leases,
                    &Lease { id: 0, ttl_ms: 5, until_ms: None, guests: 0, owner: None },
                ),
            ],
            "without a number",
        ),
        (vec![shard("a"), end(0), Section::of(Kind::Start, &Start::default())], "a second header"),
    ];
    assert_damage(cases);
}

#[test]
fn numbers_that_a_restore_rejects_are_found_in_the_file() {
    let head = |replication: &str, revision| {
        let contract = format!(r#"{{"replication": "{replication}"}}"#);
        Section::of(Kind::Shard, &Shard { keyspace: "a".to_owned(), contract, revision, ..Shard::default() })
    };
    let lease =
        Section::of(Kind::Leases, &Lease { id: u64::MAX, ttl_ms: 5, until_ms: None, guests: 0, owner: None });
    assert_damage([
        (vec![head("raft", 5), rows(5 + REVISIONS_SKIPPED, 1)], ""),
        (vec![head("raft", 5), rows(6 + REVISIONS_SKIPPED, 1)], "the key k has revision 1000000006"),
        (vec![head("raft", 5), rows(5, u64::MAX)], "revision or version"),
        (vec![head("raft", 5), rows(5, 0)], "has version 0"),
        (vec![head("raft", 5), rows(0, 1)], "created at revision 1 and changed at 0"),
        (vec![head("leaderless", 0), rows(0, 0)], ""),
        (vec![head("raft", u64::MAX / 2)], "a shard has the revision"),
        (vec![head("raft", 5), lease], "a lease has the ID"),
        (vec![head("paxos", 0), rows(u64::MAX / 2, 1)], ""),
        (vec![head("paxos", 0), rows(u64::MAX / 2 + 1, 1)], "revision or version"),
    ]);
}

#[test]
fn each_collection_has_its_pages_and_then_one_key() {
    let head = |replication: &str| {
        let contract = format!(r#"{{"replication": "{replication}"}}"#);
        Section::of(Kind::Shard, &Shard { keyspace: "a".to_owned(), contract, format: 2, ..Shard::default() })
    };
    let page = |collection, number| Section::of(Kind::Pages, &Page { collection, number, bytes: vec![0] });
    let key = |collection| {
        Section::of(
            Kind::RedisKeys,
            &RedisKey {
                row: rows(1, 1).record().unwrap(),
                collection,
                remaining_ms: Some(5),
                ..RedisKey::default()
            },
        )
    };
    let end = |bytes| Section::of(Kind::ShardEnd, &ShardEnd { keys: 1, bytes, revision: 1 });
    assert_eq!([page(1, 0).keys(), key(None).keys()], [0, 1]);
    assert_damage([
        (vec![head("raft"), page(1, 0), page(1, 1), key(Some(1)), end(8)], ""),
        (vec![head("raft"), page(1, 0), key(Some(1)), end(8)], "rows are missing"),
        (vec![head("raft"), page(1, 0), key(Some(2)), end(7)], "do not match"),
        (vec![head("raft"), page(1, 0), key(None), end(7)], "do not match"),
        (vec![head("raft"), page(1, 0), page(1, 0)], "out of order"),
        (vec![head("raft"), key(Some(1)), page(1, 0)], "out of order"),
        (vec![head("raft"), page(REVISIONS_SKIPPED, 0)], "beyond a limit"),
        (vec![head("paxos"), key(None)], "without replication = raft"),
    ]);
}

#[test]
fn sections_of_format_2_have_their_places() {
    let head = |replication: &str| {
        let contract = format!(r#"{{"replication": "{replication}"}}"#);
        Section::of(Kind::Shard, &Shard { keyspace: "a".to_owned(), contract, format: 2, ..Shard::default() })
    };
    let empty = |kind| Section::of_content(kind, Vec::new());
    let end = || Section::of(Kind::ShardEnd, &ShardEnd::default());
    let abort = Section::of(Kind::Abort, &Abort { reason: "a block is damaged".to_owned() });
    assert_damage([
        (vec![head("raft"), end(), empty(Kind::LostWrites)], ""),
        (vec![shard("a"), empty(Kind::Batches)], "a shard of format 1 has no sections of kind 13"),
        (vec![head("paxos"), empty(Kind::Batches)], "without replication = raft"),
        (vec![head("raft"), rows(1, 1), empty(Kind::Leases)], "kind 4 is out of order"),
        (vec![head("raft"), empty(Kind::Times), empty(Kind::Batches)], "kind 13 is out of order"),
        (vec![head("raft"), empty(Kind::LostWrites)], "inside a shard"),
        (vec![head("raft"), Section::of_content(Kind::ProvisionalStart, vec![0]), end()], "have no end"),
        (
            vec![Section::of_content(Kind::Access, vec![0]), empty(Kind::LostWrites)],
            "kind 27 is out of order",
        ),
        (vec![empty(Kind::LostWrites), head("raft")], "a shard follows"),
        (vec![head("raft"), abort], "shard 0: the node could not continue: a block is damaged"),
    ]);
    let file = [&preamble_of(1)[..], &empty(Kind::LostWrites).encode()].concat();
    assert!(read(&file, 100).unwrap_err().to_string().contains("a file of format 1 has no sections"));
}

#[test]
fn batches_are_compressed_only_if_they_shrink() {
    let noise = |length: usize| -> Vec<u8> {
        (0..length).map(|at| xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes()) as u8).collect()
    };
    let encoded_bytes = |content: Vec<u8>| {
        let (section, mut reader) = (Section::of_content(Kind::Batches, content), Sections::of_part());
        reader.push(&section.encode());
        let found = reader.take().expect("it is intact").expect("it is whole");
        assert!(found.section == section);
        found.bytes.len()
    };
    for (length, blocks) in [(16 * 1024, 1), (128 * 1024, 1), (128 * 1024 + 1, 2), (1024 * 1024, 8)] {
        // The zeros would shrink, so this length shows that the content was stored.
        let mut content = noise(length);
        content[..4_096].fill(0);
        assert_eq!(encoded_bytes(content), 16 + 9 + 3 * blocks + length);
    }
    assert!(encoded_bytes(noise(100).repeat(10_000)) < 10_000);
}

/// Checks that the error for each list of sections has the expected words. Empty words expect no error.
fn assert_damage(cases: impl IntoIterator<Item = (Vec<Section>, &'static str)>) {
    for (sections, expected) in cases {
        let (mut reader, mut contents) = (Sections::of_part(), Contents::default());
        sections.iter().for_each(|section| reader.push(&section.encode()));
        let mut said = String::new();
        while let Some(found) = reader.take().expect("its checksum is right") {
            if let Err(damage) = contents.take(&found) {
                said = damage.to_string();
                break;
            }
        }
        assert!(
            said.contains(expected) && said.is_empty() == expected.is_empty(),
            "{said:?}, not {expected:?}"
        );
    }
}

#[test]
fn data_of_a_newer_release_is_named_in_the_error() {
    let newer = [&preamble()[..8], &4_u32.to_le_bytes()].concat();
    assert!(read(&newer, 100).unwrap_err().to_string().contains("format 4"));
    let mut section = Section::of(Kind::End, &End::default()).encode();
    section[0] = 200;
    let crc = {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&section[..12]);
        hasher.update(&section[16..]);
        hasher.finalize()
    };
    section[12..16].copy_from_slice(&crc.to_le_bytes());
    let said = read(&[&preamble()[..], &section].concat(), 100).unwrap_err().to_string();
    assert!(said.contains(&SectionError::Kind(200).to_string()), "{said}");
}

#[test]
fn remaining_times_without_a_time_of_day_count_from_the_given_time() {
    let key = |remaining_ms, saved_ms| RedisKey { remaining_ms, saved_ms, ..RedisKey::default() };
    let dated = |key| crate::redis_records::with_time_of_day(&Section::of(Kind::RedisKeys, &key), 70);
    assert_eq!(dated(key(Some(5), None)), Some(Section::of(Kind::RedisKeys, &key(Some(5), Some(70)))));
    assert_eq!((dated(key(Some(5), Some(60))), dated(key(None, None))), (None, None));
}

#[test]
fn the_clock_of_a_hash_runs_on_after_its_first_field_is_due() {
    let fields = |remaining_ms, hash_ms| crate::redis_records::ExpiringFields {
        remaining_ms,
        hash_ms,
        whole_value: Vec::new(),
    };
    assert_eq!([4, 25].map(|passed_ms| fields(10, 100).after(passed_ms)), [fields(6, 100), fields(0, 115)]);
}
