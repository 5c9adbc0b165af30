//! Snapshot files are read back by an independent reader. It checks the same as bbolt: checksums, kinds, order, and
//! that every page belongs to exactly one place.

use std::{collections::BTreeMap, sync::Arc};

use keyspace::Item;
use proptest::prelude::*;
use prost::Message;
use storage::{File, Files, MemFiles, Row};
use types::LeaseId;

use super::{
    Builder, Lease, StoredLease,
    bolt::{Bucket, Database, PAGE_BYTES, fnv_1a},
    revision_key,
    sort::Sorter,
};
use crate::pb::mvccpb::KeyValue;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A file that is read with bbolt's rules.
struct Reader {
    bytes: Vec<u8>,
    pages: u64,
    seen: Vec<u64>,
}

fn u16_at(bytes: &[u8], at: usize) -> usize {
    usize::from(u16::from_le_bytes(bytes[at..at + 2].try_into().unwrap()))
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

impl Reader {
    /// The buckets of a file, by name.
    fn read(file: &dyn File) -> BTreeMap<String, Pairs> {
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(0, &mut bytes).unwrap();
        let metas = [0, 1].map(|number: u64| {
            let page = &bytes[number as usize * PAGE_BYTES..][..PAGE_BYTES];
            assert_eq!((u64_at(page, 0), u16_at(page, 8)), (number, 4));
            let meta = &page[16..];
            assert_eq!((u32_at(meta, 0), u32_at(meta, 4), u32_at(meta, 8)), (0xED0C_DAED, 2, PAGE_BYTES));
            assert_eq!(u64_at(meta, 56), fnv_1a(&meta[..56]));
            assert_eq!((u64_at(meta, 32), u64_at(meta, 48)), (2, number));
            (u64_at(meta, 16), u64_at(meta, 40))
        });
        assert_eq!(metas[0], metas[1]);
        let (root, pages) = metas[0];
        assert_eq!(pages * PAGE_BYTES as u64, bytes.len() as u64);
        assert_eq!((u16_at(&bytes, 2 * PAGE_BYTES + 8), u16_at(&bytes, 2 * PAGE_BYTES + 10)), (16, 0));
        let mut reader = Reader { bytes, pages, seen: vec![0, 1, 2] };
        let mut buckets = BTreeMap::new();
        for (name, value) in reader.bucket(root, 1) {
            let pairs = reader.bucket(u64_at(&value, 0), 0);
            buckets.insert(String::from_utf8(name).unwrap(), pairs);
        }
        reader.seen.sort_unstable();
        assert_eq!(reader.seen, (0..pages).collect::<Vec<_>>(), "every page is in one place");
        buckets
    }

    fn bucket(&mut self, root: u64, flags: usize) -> Pairs {
        let mut pairs = Vec::new();
        self.walk(root, flags, &mut pairs, true);
        assert!(pairs.is_sorted_by(|one, other| one.0 < other.0));
        pairs
    }

    /// Checks a subtree, and returns its depth.
    fn walk(&mut self, number: u64, flags: usize, pairs: &mut Pairs, root: bool) -> usize {
        assert!(number < self.pages);
        let at = number as usize * PAGE_BYTES;
        let (kind, count) = (u16_at(&self.bytes, at + 8), u16_at(&self.bytes, at + 10));
        assert_eq!(u64_at(&self.bytes, at), number);
        let further = u32_at(&self.bytes, at + 12) as u64;
        self.seen.extend(number..=number + further);
        let element = |number: usize| at + 16 + number * 16;
        if kind == 2 {
            assert!(count > 0 || root);
            for element in (0..count).map(element) {
                let numbers = [0, 4, 8, 12].map(|field| u32_at(&self.bytes, element + field));
                let [found, distance, key, value] = numbers;
                assert_eq!(found, flags);
                let begin = element + distance;
                let end = begin + key + value;
                assert!(end <= at + (further as usize + 1) * PAGE_BYTES);
                pairs.push((self.bytes[begin..begin + key].to_vec(), self.bytes[begin + key..end].to_vec()));
            }
            return 0;
        }
        assert_eq!(kind, 1);
        assert!(count >= 2, "a branch with {count} children");
        let mut depths = Vec::new();
        for element in (0..count).map(element) {
            let (distance, key) = (u32_at(&self.bytes, element), u32_at(&self.bytes, element + 4));
            let key = self.bytes[element + distance..][..key].to_vec();
            let (child, first) = (u64_at(&self.bytes, element + 8), pairs.len());
            depths.push(self.walk(child, flags, pairs, false));
            assert_eq!(pairs[first].0, key, "a branch names the first key below");
        }
        assert!(depths.iter().all(|depth| *depth == depths[0]));
        depths[0] + 1
    }
}

fn file(name: &str) -> Arc<dyn File> {
    MemFiles::new().create(name).unwrap()
}

#[test]
fn the_sum_is_that_of_the_published_vectors() {
    assert_eq!(fnv_1a(b""), 0xcbf2_9ce4_8422_2325);
    assert_eq!(fnv_1a(b"a"), 0xaf63_dc4c_8601_ec8c);
    assert_eq!(fnv_1a(b"foobar"), 0x8594_4171_f739_67e8);
}

#[test]
fn revisions_are_keys_as_etcd_has_them() {
    assert_eq!(&revision_key(0x0102, 3), b"\0\0\0\0\0\0\x01\x02_\0\0\0\0\0\0\0\x03");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Long keys make deep trees of few keys, and long values need overflow pages.
    #[test]
    fn a_bucket_has_what_was_put_in(
        keys in prop::collection::btree_map(0_u32..100_000, (4_usize..1_400, 0_usize..9_000), 0..150),
    ) {
        let file = file("db");
        let mut database = Database::create(&*file);
        let mut bucket = Bucket::default();
        let mut expected = Vec::new();
        for (number, (key_bytes, value_bytes)) in keys {
            let mut key = number.to_be_bytes().to_vec();
            key.resize(key_bytes, b'k');
            let value = vec![number as u8; value_bytes];
            bucket.put(&mut database, &key, &value).unwrap();
            expected.push((key, value));
        }
        let page = bucket.finish(&mut database).unwrap();
        let length = database.finish(&[("b", page)]).unwrap();
        prop_assert_eq!(length, file.len().unwrap());
        prop_assert_eq!(&Reader::read(&*file)["b"], &expected);
    }

    /// With any amount of memory, records are ordered by revision and then by arrival.
    #[test]
    fn records_are_sorted_on_disk_as_in_memory(
        records in prop::collection::vec((0_u64..40, 0_usize..300), 0..200),
        run_bytes in 1_usize..4_000,
    ) {
        let mut sorter = Sorter::with_run(file("scratch"), run_bytes);
        let mut expected = Vec::new();
        for (number, (revision, bytes)) in records.into_iter().enumerate() {
            let record = vec![number as u8; bytes];
            sorter.add(revision, record.clone()).unwrap();
            expected.push((revision, record));
        }
        expected.sort_by_key(|(revision, _)| *revision);
        let mut found = Vec::new();
        sorter.sorted(&mut |revision, record| { found.push((revision, record)); Ok(()) }).unwrap();
        prop_assert_eq!(found, expected);
    }
}

fn item(key: &str, mod_revision: u64, lease: Option<LeaseId>) -> Item {
    let row = Row { create_revision: 1, mod_revision, version: 2, lease, value: key.as_bytes().to_vec() };
    Item {
        key: key.as_bytes().to_vec(),
        row,
        value_bytes: key.len() as u64,
        redis_only: None,
        expires: false,
    }
}

#[test]
fn a_snapshot_is_what_etcd_would_have_stored() {
    let mut builder = Builder::new(file("scratch"));
    let lease = LeaseId(7);
    for (key, revision, lease) in [("a", 9, None), ("b", 4, Some(lease)), ("c", 9, None), ("d", 5, None)] {
        builder.add(item(key, revision, lease)).unwrap();
    }
    assert_eq!(builder.leases().iter().copied().collect::<Vec<_>>(), [lease]);
    let db = file("db");
    let leases = [Lease { id: LeaseId(u64::MAX), ttl_s: 5 }, Lease { id: lease, ttl_s: 60 }];
    let length = builder.finish(&*db, 10, &leases).unwrap();
    assert_eq!((length, length % 512), (db.len().unwrap(), 0));
    let buckets = Reader::read(&*db);
    let found = buckets["key"].iter().map(|(key, record)| {
        let record = KeyValue::decode(&record[..]).unwrap();
        let main = i64::from_be_bytes(key[..8].try_into().unwrap());
        assert_eq!((record.mod_revision, record.create_revision, record.version), (main, 2, 2));
        assert_eq!(record.key, record.value);
        let sub = i64::from_be_bytes(key[9..].try_into().unwrap());
        (String::from_utf8(record.key.to_vec()).unwrap(), main, sub, record.lease)
    });
    let expected = [("b", 5, 0, 7), ("d", 6, 0, 0), ("a", 10, 0, 0), ("c", 10, 1, 0)];
    let expected = expected.map(|(key, main, sub, lease)| (key.to_owned(), main, sub, lease));
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let leases: Vec<_> =
        buckets["lease"].iter().map(|(_, lease)| StoredLease::decode(&lease[..]).unwrap()).collect();
    assert_eq!(leases, [StoredLease { id: 7, ttl: 60 }, StoredLease { id: -1, ttl: 5 }]);
    let meta: BTreeMap<_, _> = buckets["meta"].iter().cloned().collect();
    assert_eq!(meta[&b"finishedCompactRev"[..]], revision_key(11, 0));
    assert_eq!(buckets.len(), 10);
}

#[test]
fn a_keyspace_that_nobody_wrote_to_has_a_snapshot_too() {
    let db = file("db");
    Builder::new(file("scratch")).finish(&*db, 0, &[]).unwrap();
    let buckets = Reader::read(&*db);
    assert!(buckets["key"].is_empty());
    assert_eq!(buckets["meta"].len(), 1);
}
