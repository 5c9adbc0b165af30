//! Keys from tuples, and options that must take effect.

use std::time::Duration;

use proptest::{collection::vec, prelude::*, sample::select};
use quorate::{Ack, Client, tuple_key};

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
