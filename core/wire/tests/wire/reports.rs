//! The list of replicas in a heartbeat.

use proptest::{collection::vec, prelude::*};
use wire::reports::{decode_replicas, encode_replicas};

const REPLICA_BYTES: usize = 33;

proptest! {
    #[test]
    fn any_bytes_are_rejected_or_survive_their_decoding(
        items in vec(vec(any::<u8>(), REPLICA_BYTES), 0..4),
        rest in vec(any::<u8>(), 0..2),
    ) {
        let mut bytes = [items.concat(), rest.clone()].concat();
        if let Some(replicas) = decode_replicas(&bytes) {
            // Unknown flags are ignored.
            bytes.chunks_mut(REPLICA_BYTES).for_each(|item| item[REPLICA_BYTES - 1] &= 15);
            prop_assert_eq!(encode_replicas(&replicas).to_vec(), bytes);
        } else {
            prop_assert!(items.len() > 1 || !rest.is_empty());
        }
    }
}
