//! Writes the list of the files in `ui/`, which the library embeds.

use std::{
    env, fs,
    hash::{DefaultHasher, Hasher},
    io,
    path::{Path, PathBuf},
};

/// The media type of each extension that is served. Other files, such as declarations of types, are left out.
const MEDIA_TYPES: [(&str, &str); 6] = [
    ("css", "text/css; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=ui");
    let mut items = Vec::new();
    list(Path::new("ui"), &mut items)?;
    items.sort();
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out_dir.join("files.rs"), format!("&[\n{}]\n", items.concat()))
}

/// Adds an expression of the type `StaticFile` for each file below a folder.
fn list(folder: &Path, items: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let known = MEDIA_TYPES.iter().find(|(known, _)| path.extension().is_some_and(|own| own == *known));
        if path.is_dir() {
            list(&path, items)?;
        } else if let Some((_, media_type)) = known {
            let mut hasher = DefaultHasher::new();
            hasher.write(&fs::read(&path)?);
            let (path, hash) = (format!("/{}", path.display()), hasher.finish());
            items.push(format!(
                "StaticFile {{ path: {path:?}, media_type: {media_type:?}, hash: {hash}, \
                 content: include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?})) }},\n"
            ));
        }
    }
    Ok(())
}
