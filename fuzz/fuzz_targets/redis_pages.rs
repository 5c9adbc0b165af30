//! Uses any bytes as the pages of a collection, which a restore takes from a client, and runs each operation of the tree.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    redis::exercise_pages(input);
});
