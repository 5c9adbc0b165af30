//! A watch pays for its own keys in a large revision, and not for the other keys.

use keyspace::{
    KeyRange, Keys, TxnOp,
    history::{self, Events, PageRequest},
    prefix_range,
};

use crate::counts::{GROUP, MeteredRows};

const KEYS: usize = 10_000;

fn key(number: usize) -> Vec<u8> {
    format!("k{number:04}").into()
}

/// Rows whose last revision has deleted all keys, and that revision.
fn emptied() -> (MeteredRows, u64) {
    let mut rows = MeteredRows::default();
    rows.write((0..KEYS).map(|number| TxnOp::put(key(number), Vec::new())));
    let deletion = rows.write([TxnOp::delete(Keys::Range(prefix_range(b"k")))]);
    (rows, deletion)
}

#[test]
fn a_page_searches_past_the_keys_outside_its_range() {
    let (rows, deletion) = emptied();
    for prefix in ["a", "k", "k000", "k051", "k0512", "k0513", "k50", "k5000", "k5000x", "k9999", "z"] {
        let (range, visited_before) = (prefix_range(prefix.as_bytes()), rows.visited.get());
        let wanted = PageRequest { range: &range, prev: true, events_max: usize::MAX, bytes_max: usize::MAX };
        let Ok(Events::Page { revisions, next }) = history::events(&rows, GROUP, 1, wanted) else {
            panic!("{prefix} has no page")
        };
        let own = Vec::from_iter((0..KEYS).map(key).filter(|key| key.starts_with(prefix.as_bytes())));
        assert_eq!((revisions.len(), next), (if own.is_empty() { 0 } else { 2 }, deletion + 1), "{prefix}");
        for revision in revisions {
            assert_eq!(
                Vec::from_iter(revision.events.iter().map(|event| event.key.to_vec())),
                own,
                "{prefix}"
            );
        }
        assert!(rows.visited.get() - visited_before < 2 * (own.len() as u64 + 600), "{prefix}");
    }
}

#[test]
fn a_page_for_the_cache_ends_before_a_revision_that_cannot_fit() {
    let ((rows, deletion), range) = (emptied(), KeyRange::default());
    let wanted = PageRequest { range: &range, prev: true, events_max: 512, bytes_max: 64_000 };
    let page = history::events_with_heads(&rows, GROUP, deletion, wanted);
    assert_eq!(page, Ok(Events::Page { revisions: Vec::new(), next: deletion }));
    assert!(rows.visited.get() < 1_000);
}
