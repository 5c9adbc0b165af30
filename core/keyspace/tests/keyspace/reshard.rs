//! The copy of a backup into other shards.

use backup::{Kind, Lease, LeaseTime, Row, Section, redis_records::RedisKey};
use keyspace::reshard::{Census, DroppedData, Pass, Router};
use types::{LeaseId, Sharding, limits::LEASE_KEYS_MAX};

/// The restore counts the time since `saved_ms`, so the length of the copy postpones no expiry.
#[test]
fn expiries_keep_their_time_of_day_in_other_shards() {
    const ENDS_MS: u64 = 1_000_000;
    let (id, remaining_ms) = (1, 40_000);
    let timed = RedisKey {
        row: Row { key: b"timed".to_vec(), ..Row::default() },
        remaining_ms: Some(remaining_ms),
        saved_ms: Some(ENDS_MS - remaining_ms),
        ..RedisKey::default()
    };
    let sections = [
        Section::of(
            Kind::Leases,
            &Lease { id, ttl_ms: 60_000, until_ms: Some(ENDS_MS), guests: 0, owner: None },
        ),
        Section::of(Kind::Rows, &Row { key: b"leased".to_vec(), lease: id, ..Row::default() }),
        Section::of(Kind::RedisKeys, &timed),
        Section::of(Kind::Times, &LeaseTime { id, remaining_ms }),
    ];
    let index = Box::new(Vec::<[u64; 3]>::new());
    let mut census = Census::new(Sharding::ONE, Sharding::xxh3(3), DroppedData::default(), index);
    for section in &sections {
        census.add(section).unwrap();
    }
    let mut router = Router::new(&census, Pass::RedisKeys);
    let mut routed = Vec::from_iter(sections.iter().flat_map(|section| router.add(section).unwrap()));
    routed.extend(router.finish());
    let keys = routed.iter().flat_map(|(_, section)| section.records::<RedisKey>()).map(Result::unwrap);
    let times = Vec::from_iter(keys.map(|key| (key.saved_ms, key.remaining_ms)));
    assert_eq!(times, [(timed.saved_ms, timed.remaining_ms); 2]);
}

#[test]
fn the_census_finds_a_lease_with_too_many_keys_for_one_new_shard() {
    let mut censuses = [Sharding::ONE, Sharding::xxh3(2)].map(|to| {
        Census::new(Sharding::xxh3(4), to, DroppedData::default(), Box::new(Vec::<[u64; 3]>::new()))
    });
    let mut add = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            let row = Row { key: format!("k{number}").into_bytes(), lease: 1, ..Row::default() };
            let section = Section::of(Kind::Rows, &row);
            for census in &mut censuses {
                census.add(&section).unwrap();
            }
        }
        censuses.each_ref().map(Census::overfull_lease)
    };
    assert_eq!(add(0..LEASE_KEYS_MAX), [None, None]);
    assert_eq!(add(LEASE_KEYS_MAX..LEASE_KEYS_MAX + 1), [Some((LeaseId(1), LEASE_KEYS_MAX + 1)), None]);
}
