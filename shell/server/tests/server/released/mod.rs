//! Data directories written by earlier releases, a folder for each: every later release has to open them with all
//! their data.
//!
//! `b7708da` is one node, killed after it had written 300 strings, 40 large values and a deletion, a transaction, a
//! lease with a key, a write under an idempotency key, and keyspaces of each kind. Some of it is in its checkpoint, the
//! rest in its log. Files are compressed with zstd.

use std::{fs, path::Path};

/// Writes the files that release `name` left into `data_dir`.
pub fn unpack(name: &str, data_dir: &Path) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/released").join(name);
    fs::create_dir_all(data_dir).unwrap();
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let bytes = zstd::decode_all(fs::File::open(&path).unwrap()).unwrap();
        fs::write(data_dir.join(path.file_stem().unwrap()), bytes).unwrap();
    }
}
