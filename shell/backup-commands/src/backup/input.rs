//! A backup as a source of sections that can be read several times, from a file or a repository.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
    path::Path,
};

use backup::{Damage, LocatedSection, Sections};
use cli_support::{
    client::{BulkKeyspace, Call},
    failure::{Failure, note},
    streams::stream_names,
};
use quorate::Client;
use repository::{
    BackupId, ENCRYPTED_PREFIX_BYTES, Filter, Identities, Origins, Reader, Selection, Selector, StoredBackup,
    is_encrypted,
};

use crate::args::BackupLocation;

/// Size of one read from a file.
const READ_BYTES: usize = 1024 * 1024;

/// An opened backup.
pub struct Input {
    /// Name of the backup in messages.
    pub name: String,
    /// Size of the stored backup in bytes.
    pub bytes: u64,
    /// The notes about the choice of the backup that are not printed yet.
    pub notes: Vec<String>,
    origins: Origins,
    /// See [`Selection::rival`].
    rival: Option<BackupId>,
    storage: Storage,
    identities: Identities,
}

enum Storage {
    File(File),
    Repository(Box<StoredBackup>),
}

/// One pass over the sections of a backup.
pub struct SectionReader<'a> {
    input: &'a Input,
    chunks: Chunks<'a>,
    sections: Sections,
}

enum Chunks<'a> {
    /// The decrypted file, and a buffer for one read.
    File(Box<dyn Read + 'a>, Vec<u8>),
    Repository(Box<Reader>),
}

impl Input {
    /// Opens a backup of the whole cluster or of `keyspace`. A pipe is first copied to a temporary file.
    ///
    /// # Errors
    /// If the backup or the identities cannot be read.
    pub async fn open(
        location: &BackupLocation,
        keyspace: Option<&str>,
        json: bool,
    ) -> Result<Input, Failure> {
        let identities = location.identity.as_deref().map(Identities::read).transpose()?.unwrap_or_default();
        let Some(from) = &location.from else {
            let path = location.file.as_deref().expect("the command line names a file or a repository");
            let is_stdin = path.as_os_str() == "-";
            let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
            let (file, bytes) =
                if is_stdin { spool(&mut io::stdin().lock(), &name) } else { open_file(path, &name) }?;
            return Ok(Input {
                name,
                bytes,
                notes: Vec::new(),
                origins: Origins::One,
                rival: None,
                storage: Storage::File(file),
                identities,
            });
        };
        let selector = match (&location.id, location.at) {
            (Some(id), _) => Selector::Id(id.clone()),
            (None, Some(wall_ms)) => Selector::At(wall_ms),
            (None, None) => Selector::Newest,
        };
        let repository = location.access.open(from, false)?;
        let cluster = location.cluster.map(|id| id.to_string());
        let filter = Filter { keyspace, cluster: cluster.as_deref() };
        let Selection { backup: stored, mut notes, origins, rival } =
            repository.select(&selector, filter, crate::wall_ms()).await?;
        if !json {
            notes.drain(..).for_each(|text| note(&text, None));
        }
        let info = stored.info();
        let name = format!("backup {} in {repository}", info.id);
        Ok(Input {
            name,
            bytes: info.bytes,
            notes,
            origins,
            rival,
            storage: Storage::Repository(Box::new(stored)),
            identities,
        })
    }

    /// Checks that a backup which is to replace a cluster's data is not stale or another cluster's by chance.
    ///
    /// # Errors
    /// If a newer backup has the same keyspaces, or if the backup may be from another cluster.
    pub async fn check_choice(&self, client: &Client) -> Result<(), Failure> {
        if let Some(rival) = &self.rival {
            let message =
                format!("nothing was changed: the newer backup {rival} has the keyspaces of {}", self.name);
            return Err(Failure::usage(message).next("choose with --id; the newer backup may lack the users"));
        }
        let (Storage::Repository(stored), true) = (&self.storage, self.origins != Origins::One) else {
            return Ok(());
        };
        let cluster = stored.info().summary.cluster;
        if client.status().send().await.is_ok_and(|status| Some(&status.cluster) == cluster.as_ref())
            || (self.origins == Origins::Uncertain && is_empty(client).await.unwrap_or(false))
        {
            return Ok(());
        }
        Err(Failure::usage(format!("nothing was changed: {} may be from another cluster", self.name))
            .next("choose with --cluster or --id; `quorate repository list` shows both"))
    }

    /// Begins a pass. An earlier pass must have ended.
    ///
    /// # Errors
    /// If the backup cannot be read, or no identity decrypts it.
    pub fn sections(&self) -> Result<SectionReader<'_>, Failure> {
        let chunks = match &self.storage {
            Storage::File(file) => {
                let is_encrypted = rewind(file).map_err(|error| unreadable(&self.name, &error))?;
                let plain: Box<dyn Read + '_> = if is_encrypted {
                    Box::new(self.identities.decrypt(BufReader::with_capacity(READ_BYTES, file))?)
                } else {
                    Box::new(file)
                };
                Chunks::File(plain, vec![0; READ_BYTES])
            }
            Storage::Repository(stored) => Chunks::Repository(Box::new(stored.reader(&self.identities)?)),
        };
        Ok(SectionReader { input: self, chunks, sections: Sections::of_file() })
    }

    /// The failure for a damaged backup.
    pub fn refused(&self, damage: &Damage) -> Failure {
        Failure::error(format!("{} cannot be restored: {damage}", self.name))
            .next("nothing was changed; use another backup, or copy this one again")
    }
}

/// Whether the keyspaces that the caller sees have neither keys nor streams.
async fn is_empty(client: &Client) -> Result<bool, Failure> {
    for keyspace in super::keyspaces(client, false).await?.0 {
        let name = keyspace.name.as_str();
        let keys = BulkKeyspace::new(client.keyspace(name)).page(&[], None, false).await?.items;
        if !keys.is_empty() || !stream_names(client, name).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

impl SectionReader<'_> {
    /// The next section; `None` after the last.
    ///
    /// # Errors
    /// If the backup cannot be read, or its rest is not complete.
    pub async fn take(&mut self) -> Result<Option<LocatedSection>, Failure> {
        loop {
            if let Some(found) = self.sections.take().map_err(|damage| self.input.refused(&damage))? {
                return Ok(Some(found));
            }
            if !self.read().await? {
                self.sections.finish().map_err(|damage| self.input.refused(&damage))?;
                return Ok(None);
            }
        }
    }

    /// The backup's format, once a section was read.
    pub fn format(&self) -> Option<u32> {
        self.sections.format()
    }

    /// Passes the next bytes to the decoder. Returns false at the end.
    async fn read(&mut self) -> Result<bool, Failure> {
        match &mut self.chunks {
            Chunks::File(file, buffer) => {
                let bytes = file.read(buffer).map_err(|error| unreadable(&self.input.name, &error))?;
                self.sections.push(&buffer[..bytes]);
                Ok(bytes > 0)
            }
            Chunks::Repository(reader) => {
                let Some(chunk) = reader.next().await? else { return Ok(false) };
                self.sections.push(&chunk);
                Ok(true)
            }
        }
    }
}

fn open_file(path: &Path, name: &str) -> Result<(File, u64), Failure> {
    let mut file = File::open(path).map_err(|error| unreadable(name, &error))?;
    match file.seek(io::SeekFrom::End(0)) {
        Err(error) if error.kind() == io::ErrorKind::NotSeekable => spool(&mut file, name),
        end => Ok((file, end.map_err(|error| unreadable(name, &error))?)),
    }
}

/// Copies a pipe to a temporary file, and returns that file with its size.
fn spool(pipe: &mut dyn Read, name: &str) -> Result<(File, u64), Failure> {
    let copied =
        tempfile::tempfile().and_then(|mut file| io::copy(pipe, &mut file).map(|bytes| (file, bytes)));
    copied.map_err(|error| {
        let directory = std::env::temp_dir();
        Failure::error(format!("cannot copy {name} to {}: {error}; nothing was changed", directory.display()))
            .next("set TMPDIR to a writable directory with room for the backup")
    })
}

/// Moves to the beginning of a file. Returns whether the file is encrypted.
fn rewind(mut file: &File) -> io::Result<bool> {
    let mut first = Vec::new();
    file.rewind()?;
    file.take(ENCRYPTED_PREFIX_BYTES as u64).read_to_end(&mut first)?;
    file.rewind()?;
    Ok(is_encrypted(&first))
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    match error.kind() {
        // Only decryption reports these kinds.
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            Failure::error(format!("{name} cannot be restored: it is truncated or damaged ({error})"))
                .next("nothing was changed; use another backup, or copy this one again")
        }
        _ => Failure::error(format!("cannot read {name}: {error}"))
            .next("name a file that `quorate backup` wrote"),
    }
}
