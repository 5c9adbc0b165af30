//! Keys from tuples, and options that must take effect.

use std::time::Duration;

use proptest::{collection::vec, prelude::*, sample::select};
use quorate::{Ack, Client, KeyPart, tuple_key, tuple_of};

use crate::support::{config, start};

fn parts() -> impl Strategy<Value = (Vec<u8>, i64)> {
    let number = (any::<i64>(), 0..64u32).prop_map(|(number, shift)| number >> shift);
    (vec(select(b"\0!#$%2z{}~\x7f\x80".to_vec()), 0..3), number)
}

proptest! {
    #[test]
    fn keys_sort_like_their_tuples(one in parts(), other in parts()) {
        prop_assert_eq!(tuple_key(&one).cmp(&tuple_key(&other)), one.cmp(&other));
        prop_assert_eq!(tuple_key(one.1).cmp(&tuple_key(other.1)), one.1.cmp(&other.1));
        prop_assert_eq!(tuple_key(&one).starts_with(&tuple_key(&other.0)), one.0 == other.0);
        prop_assert!(!tuple_key(&one).contains(&b'{'), "a tag");
    }

    #[test]
    fn a_key_gives_its_tuple_back((bytes, number) in parts()) {
        let decoded = tuple_of(tuple_key((&bytes, number, i64::MIN)));
        let parts = vec![KeyPart::Bytes(bytes), KeyPart::Integer(number), KeyPart::Integer(i64::MIN)];
        prop_assert_eq!(decoded, Some(parts));
    }

    #[test]
    fn no_other_key_is_decoded(key in vec(select(b"!##$~+abZYs0129F \x80".to_vec()), 0..7)) {
        if let Some(parts) = tuple_of(&key) {
            prop_assert_eq!(Vec::from_iter(parts.iter().flat_map(tuple_key)), key);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_caller_leaves_no_lock_and_no_place() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let keys = Client::new([node.url("")]).unwrap().keyspace("default");
    let lock = |name| keys.lock(name).ttl(Duration::from_secs(3_600));
    let held = lock("a").await.unwrap();
    let mut places = keys.watch_prefix("a/").from_revision(held.token() + 1).await.unwrap();
    tokio::select! {
        _ = lock("a").into_future() => panic!("the lock is held"),
        place = places.next() => assert!(place.unwrap().is_ok()),
    }
    drop(held);
    drop(lock("a").await.unwrap());
    lock("a").await.unwrap().release().await.unwrap();
    drop(places);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_acknowledgement_keeps_the_callers_key() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let keys = Client::new([node.url("")]).unwrap().keyspace("default");
    for is_repeated in [false, true] {
        let put = keys.put("a", "1").idempotency_key("once").ack(Ack::Leader).deadline(Duration::MAX);
        assert_eq!(put.await.unwrap().receipt.deduplicated, is_repeated);
    }
    node.stop().await;
}
