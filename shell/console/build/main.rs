//! Writes the list of the files that the library embeds: the folder `ui/`, and the manual.

mod manual;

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
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut all = manual::files()?;
    println!("cargo::rerun-if-changed=ui");
    for source in files(Path::new("ui"))? {
        let path = source.strip_prefix("ui").expect("the file is in the folder");
        all.insert(path.display().to_string(), fs::read(&source)?);
    }
    let mut items = Vec::new();
    for (path, content) in all {
        let extension = path.rsplit('.').next();
        let known = MEDIA_TYPES.iter().find(|(known, _)| extension == Some(*known));
        let Some((_, media_type)) = known else { continue };
        let mut hasher = DefaultHasher::new();
        hasher.write(&content);
        let (path, hash, number) = (format!("/ui/{path}"), hasher.finish(), items.len());
        fs::write(out_dir.join(number.to_string()), content)?;
        items.push(format!(
            "StaticFile {{ path: {path:?}, media_type: {media_type:?}, hash: {hash}, \
             content: include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{number}\")) }},\n"
        ));
    }
    fs::write(out_dir.join("files.rs"), format!("&[\n{}]\n", items.concat()))
}

/// Returns the files below a folder, in order.
fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}
