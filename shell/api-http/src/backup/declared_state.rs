//! A test that every kind of row, fact and file that the source code declares is in the inventory of backups. It finds
//! the kinds that the node in the test `inventory` of the crate `node` never writes.

use std::{fs, path::Path};

use backup::inventory::{Place, kind_of};

/// A folder or file, the text before a declared name, the name's place, and the bytes before the name in a key.
const DECLARATIONS: [(&str, &str, Place, &str); 12] = [
    ("core/keyspace/src", ": u8 = b'", Place::Raft, ""),
    ("core/keyspace/src/provisional/records.rs", " = b'", Place::Raft, "x"),
    ("core/leaderless/src", ": u8 = b'", Place::Leaderless, "r"),
    ("core/leaderless/src", ": &[u8] = b\"", Place::Leaderless, "r"),
    ("core/node/src/paxos", ": u8 = b'", Place::Paxos, ""),
    ("core/node/src/degrade", ": u8 = b'", Place::ProvisionalLog, ""),
    ("core/node/src/degrade", ": &[u8] = b\"", Place::ProvisionalLog, ""),
    ("core/node/src/raft", ": &[u8] = b\"", Place::Meta, ""),
    ("core/node/src/catalog", "KEY: &[u8] = b\"", Place::Meta, ""),
    ("shell/gateway/src", "_FACT: &str = \"", Place::Fact, ""),
    ("core/storage/src", "_FILE: &str = \"", Place::File, ""),
    ("shell/host/src", "_FILE: &str = \"", Place::File, ""),
];

fn text_of(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| text_of(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

#[test]
fn all_declared_rows_facts_and_files_are_backed_up_or_left_out_for_a_reason() {
    for (source, before, place, prefix) in DECLARATIONS {
        let text = text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(source));
        let names: Vec<&str> =
            text.split(before).skip(1).filter_map(|rest| rest.split(['\'', '"']).next()).collect();
        assert!(!names.is_empty(), "{source} declares nothing after {before:?}");
        for name in names.into_iter().map(|name| format!("{prefix}{name}")) {
            assert!(
                kind_of(place, name.as_bytes()).is_some(),
                "backup::inventory lacks {place:?} {name:?} of {source}"
            );
        }
    }
}
