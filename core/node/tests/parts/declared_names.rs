//! A test that every meta key, fact and file that the source code declares is in the inventory of backups. These have
//! names instead of the letters that the compiler checks, and the node in the test `inventory` writes only some of them.

use std::{fs, path::Path};

use backup::inventory::{Place, treatment};

/// A folder or file, the text before a declared name, and the name's place.
const DECLARATIONS: [(&str, &str, Place); 5] = [
    ("core/node/src/raft", ": &[u8] = b\"", Place::Meta),
    ("core/node/src/catalog", "KEY: &[u8] = b\"", Place::Meta),
    ("shell/gateway/src", "_FACT: &str = \"", Place::Fact),
    ("core/storage/src", "_FILE: &str = \"", Place::File),
    ("shell/host/src", "_FILE: &str = \"", Place::File),
];

fn text_of(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| text_of(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

#[test]
fn all_declared_meta_keys_facts_and_files_are_backed_up_or_left_out_for_a_reason() {
    for (source, before, place) in DECLARATIONS {
        let text = text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(source));
        let names: Vec<&str> = text.split(before).skip(1).filter_map(|rest| rest.split('"').next()).collect();
        assert!(!names.is_empty(), "{source} declares nothing after {before:?}");
        for name in names {
            assert!(
                treatment(place, name.as_bytes()).is_some(),
                "backup::inventory lacks {place:?} {name:?} of {source}"
            );
        }
    }
}
