//! The token of `quorate login`. Each endpoint has its own file, so that no other cluster receives the token.

use std::{
    env,
    fs::{self, DirBuilder},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
};

use quorate::wire::Endpoint;
use tempfile::NamedTempFile;

/// The directory of the files.
///
/// # Errors
/// If the environment names no home.
pub fn directory() -> io::Result<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    Ok(base.ok_or_else(|| io::Error::other("neither XDG_STATE_HOME nor HOME is set"))?.join("quorate/logins"))
}

fn file_of(endpoint: &Endpoint) -> io::Result<PathBuf> {
    Ok(directory()?
        .join(endpoint.to_string().replacen("://", "-", 1).replace('%', "%25").replace('/', "%2F")))
}

/// A file with the token, if one login has covered all these endpoints.
pub fn find(endpoints: &[Endpoint]) -> Option<PathBuf> {
    let read = |endpoint| file_of(endpoint).and_then(fs::read).ok();
    let (first, others) = endpoints.split_first()?;
    let token = read(first)?;
    file_of(first).ok().filter(|_| others.iter().all(|other| read(other).as_ref() == Some(&token)))
}

/// Saves a token in files that only their owner can read.
///
/// # Errors
/// If a file cannot be written.
pub fn save(endpoints: &[Endpoint], token: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory()?)?;
    for endpoint in endpoints {
        let mut file = NamedTempFile::new_in(directory()?)?;
        file.write_all(token.as_bytes())?;
        file.persist(file_of(endpoint)?)?;
    }
    Ok(())
}

/// Removes the tokens of these endpoints, also their copies for other endpoints. Returns whether there was one.
///
/// # Errors
/// If a file cannot be removed.
pub fn remove(endpoints: &[Endpoint]) -> io::Result<bool> {
    let tokens: Vec<_> = endpoints.iter().filter_map(|it| file_of(it).and_then(fs::read).ok()).collect();
    if tokens.is_empty() {
        return Ok(false);
    }
    for entry in fs::read_dir(directory()?)? {
        let path = entry?.path();
        if fs::read(&path).is_ok_and(|token| tokens.contains(&token)) {
            fs::remove_file(path)?;
        }
    }
    Ok(true)
}
