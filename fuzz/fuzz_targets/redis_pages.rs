//! Uses any bytes as the pages of a collection, which a restore takes from a client, and runs each operation of the tree.
//! The same bytes are also assembled as a journal.
#![no_main]

use keyspace::program::{MARK, assemble};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    redis::exercise_pages(input);
    let value = assemble(&[MARK, input].concat());
    assert_eq!(value.as_deref().and_then(assemble), value);
});
