//! Leader lists.

use proptest::{collection::vec, prelude::*};
use types::GroupId;
use wire::leaders::{LedGroup, decode, encode};

proptest! {
    #[test]
    fn a_damaged_list_is_rejected_or_in_order(items in vec(any::<(u64, u64)>(), 1..9), at: usize, byte: u8) {
        let led = |(group, (term, commit_index))| LedGroup { group: GroupId(group), term, commit_index };
        let list: Vec<LedGroup> = (0..).zip(items).map(led).collect();
        let mut bytes = encode(&list).to_vec();
        prop_assert_eq!(decode(&bytes), Some(list));
        let at = at % bytes.len();
        bytes[at] = byte;
        prop_assert!(decode(&bytes).is_none_or(|list| list.is_sorted_by_key(|led| led.group)));
    }
}
