//! Undo files: the values that a migration deletes or replaces, unless its source provably had them.
//!
//! A lost key can look like a deleted key, so such a value may be the only copy. It is in a file, or else
//! [stored] in the cluster, before the keyspace changes.
//!
//! The keyspace's history cannot serve: it is short, and lacks the members of Redis' collections.

pub mod stored;

use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{self, Path, PathBuf},
    time::UNIX_EPOCH,
};

use bytes::Bytes;
use cli_support::{failure::Failure, output::tell};

use crate::copies::ListStore;

const FETCH: &str =
    "to get their undo file, add `--stored-undo fetch` to this command in a writable directory";

/// The time of a file in milliseconds since the Unix epoch, and a random number.
type FileId = (u64, u32);

/// The way in which the peer's own client loads a file.
pub struct Loader {
    pub extension: &'static str,
    /// A shell command, which the file's path completes.
    pub command: String,
    /// The environment variable for the login, if Quorate needs one.
    pub secret: Option<&'static str>,
    /// Turns saved values into the content of a file. The cluster thus stores no text that a shell runs.
    pub commands: fn(Bytes) -> Result<Bytes, Failure>,
}

/// The undo files of one run.
pub struct UndoFiles {
    loader: Loader,
    json: bool,
    /// Directories that have not failed yet, the preferred one last.
    directories: Vec<PathBuf>,
    /// Each file with its number of keys. Only the last can be open.
    files: Vec<(PathBuf, u64)>,
    open: Option<File>,
    file_id: FileId,
    /// Number of keys whose values are in the cluster.
    stored: u64,
    /// Whether the user lets keys change whose values find no place.
    trusts_source: bool,
    unsaved: u64,
    errors: BTreeSet<String>,
}

impl UndoFiles {
    pub fn new(loader: Loader, trusts_source: bool, json: bool) -> UndoFiles {
        let directories = [Some(env::temp_dir()), Some("/var/tmp".into()), env::home_dir(), Some(".".into())];
        UndoFiles {
            loader,
            json,
            directories: directories.into_iter().flatten().collect(),
            files: Vec::new(),
            open: None,
            file_id: new_file_id(),
            stored: 0,
            trusts_source,
            unsaved: 0,
            errors: BTreeSet::new(),
        }
    }

    /// Durably saves the values of this number of keys. After an error, these keys must not change.
    pub async fn save(
        &mut self,
        cluster: &mut impl ListStore,
        keys: u64,
        values: Bytes,
    ) -> Result<(), Failure> {
        let (files, stored) = (self.files.len(), self.stored);
        if !self.write(keys, values.clone())?
            && let Err(reason) = self.store(cluster, keys, values).await?
        {
            self.errors.insert(format!("the cluster: {reason}"));
            if !self.trusts_source {
                return Err(Failure::error(format!(
                    "cannot save the values of {keys} keys that the source may have lost, so these keys were not \
                     changed ({})",
                    self.errors()
                ))
                .next("resume in a writable directory, or with --trust-source if the source is right"));
            }
            self.unsaved += keys;
        }
        // A killed run prints no summary.
        match self.files.get(files) {
            _ if self.json => {}
            Some((new, _)) => tell!("saving old values; {}", self.way_back(new)),
            None if stored == 0 && self.stored > 0 => tell!("saving old values in the cluster; {FETCH}"),
            None => {}
        }
        Ok(())
    }

    /// Appends values to a file. Returns false if all directories have failed.
    fn write(&mut self, keys: u64, values: Bytes) -> Result<bool, Failure> {
        while let Some(directory) = self.directories.last().cloned() {
            let commands = (self.loader.commands)(values.clone())?;
            let Err(error) = self.append(&directory, keys, &commands) else { return Ok(true) };
            self.errors.insert(format!("{}: {error}", directory.display()));
            self.directories.pop();
            self.open = None;
        }
        Ok(false)
    }

    fn errors(&self) -> String {
        Vec::from_iter(self.errors.iter().cloned()).join("; ")
    }

    /// Counts a key whose value cannot be read.
    pub fn skip(&mut self) {
        self.unsaved += 1;
        self.errors.insert("the API cannot read the value".to_owned());
    }

    /// Ends the current file, so that a key's next value does not hide its saved value.
    pub fn close(&mut self) {
        (self.open, self.file_id) = (None, new_file_id());
    }

    fn append(&mut self, directory: &Path, keys: u64, commands: &[u8]) -> io::Result<()> {
        if let (Some(file), Some((_, count))) = (&mut self.open, self.files.last_mut()) {
            return append_whole(file, commands).map(|()| *count += keys);
        }
        let (created_ms, salt) = self.file_id;
        let name = format!("quorate-undo-{created_ms}-{salt:08x}.{}", self.loader.extension);
        let path = path::absolute(directory.join(name))?;
        let mut file = File::options().append(true).create_new(true).mode(0o600).open(&path)?;
        if let Err(error) = append_whole(&mut file, commands).and_then(|()| File::open(directory)?.sync_all())
        {
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        self.open = Some(file);
        self.files.push((path, keys));
        Ok(())
    }

    fn way_back(&self, file: &Path) -> String {
        let login = self.loader.secret.map(|name| format!("export {name} and ")).unwrap_or_default();
        format!(
            "to bring them back, {login}run `{} {}`",
            self.loader.command,
            quoted(&file.to_string_lossy())
        )
    }

    pub fn warnings(&self) -> Vec<String> {
        let changed =
            |keys| format!("deleted or replaced {keys} keys whose old values the source may have lost");
        // A key that a rollback has revived looks like a new key, so an undo must not delete it.
        let limit = "that command deletes no key, so check for keys that a rollback of the source has revived, such as released locks";
        let saved = self
            .files
            .iter()
            .map(|(file, keys)| format!("{}; {}; {limit}", changed(*keys), self.way_back(file)));
        let errors = self.errors();
        let stored = (self.stored > 0)
            .then(|| format!("{}; the cluster keeps these values ({errors}); {FETCH}", changed(self.stored)));
        let unsaved = (self.unsaved > 0)
            .then(|| format!("{}, and could not save them ({errors})", changed(self.unsaved)));
        saved.chain(stored).chain(unsaved).collect()
    }

    /// Adds a next step and the warnings to the failure of a run that has no summary.
    pub fn explain(&self, mut failure: Failure) -> Failure {
        let resume = "correct the cause, then run the command again with --resume to continue";
        let steps =
            [failure.next_step.unwrap_or_else(|| resume.to_owned())].into_iter().chain(self.warnings());
        failure.next_step = steps.reduce(|before, warning| format!("{before}; the run has {warning}"));
        failure
    }
}

fn new_file_id() -> FileId {
    (UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64, fastrand::u32(..))
}

/// A part of a key's commands would damage the key, so a failed write is removed.
fn append_whole(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    file.write_all(bytes).and_then(|()| file.sync_data()).inspect_err(|_| drop(file.set_len(length)))
}

/// One word for a shell.
pub fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The TLS files of a connection as words for a shell, each after its name.
pub fn tls_words(names: [&str; 3], authority: Option<&Path>, identity: Option<(&Path, &Path)>) -> String {
    let (certificate, key) = identity.unzip();
    let word = |(name, file): (&str, Option<&Path>)| {
        Some(format!(" {name}{}", quoted(&path::absolute(file?).ok()?.to_string_lossy())))
    };
    names.into_iter().zip([authority, certificate, key]).filter_map(word).collect()
}
