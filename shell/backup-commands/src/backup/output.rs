//! A backup that is being written to a file or a repository. Each section is verified before it is written.

use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};

use backup::{
    Contents, Damage, Kind, LocatedSection, Section, Start, preamble_of,
    stream_records::{DIGEST_BYTES, Segment},
};
use cli_support::{
    failure::{Failure, note},
    output_file::{is_standard_output, is_written_through},
    progress::Progress,
};
use repository::{Committed, Recipients, Repository, Summary, Writer};

use super::{
    file::{BackupFile, FilePosition},
    spread::SpreadStreams,
};
use crate::args::Backup;

/// The place to which a backup is written.
pub enum Destination {
    /// Standard output.
    Stdout,
    /// A file.
    File(PathBuf),
    /// A repository.
    Repository(Repository),
}

impl Destination {
    /// The destination that a command line names.
    ///
    /// # Errors
    /// If it cannot take a backup.
    pub fn of(args: &Backup) -> Result<Destination, Failure> {
        match (&args.to, &args.location.file) {
            (Some(to), _) => Ok(Destination::Repository(args.location.access.open(to, true)?)),
            (None, Some(path)) if path.as_os_str() != "-" && !is_standard_output(path) => {
                Ok(Destination::File(path.clone()))
            }
            _ if io::stdout().is_terminal() => {
                Err(Failure::usage("a backup is binary, and standard output is a terminal")
                    .next("name a file, or redirect the output"))
            }
            _ => Ok(Destination::Stdout),
        }
    }

    /// Whether the bytes go to a pipe or a device, from which they cannot be withdrawn.
    pub fn is_stream(&self) -> bool {
        match self {
            Destination::Stdout => true,
            Destination::File(path) => is_written_through(path),
            Destination::Repository(_) => false,
        }
    }

    /// The destination's name in messages.
    pub fn name(&self) -> String {
        match self {
            Destination::Stdout => "-".to_owned(),
            Destination::File(path) => path.display().to_string(),
            Destination::Repository(repository) => repository.to_string(),
        }
    }
}

/// Reasons why a section was not added.
pub enum SectionFailure {
    /// The section is invalid, so another source may succeed.
    Invalid(Damage),
    /// The destination failed.
    Destination(Failure),
}

impl From<SectionFailure> for Failure {
    fn from(failure: SectionFailure) -> Failure {
        match failure {
            SectionFailure::Invalid(damage) => {
                Failure::error(format!("the data for the backup is invalid: {}", damage.reason))
                    .next("take the backup from another node")
            }
            SectionFailure::Destination(failure) => failure,
        }
    }
}

/// An unfinished backup. It ends with [`Output::finish`] or [`Output::abort`].
pub struct Output<'a> {
    sink: Sink,
    contents: Contents,
    progress: &'a Progress,
    spread: SpreadStreams,
    is_spoiled: bool,
}

enum Sink {
    File(Box<BackupFile>),
    Repository(Box<Writer>),
}

/// A position between two shards.
pub struct Mark {
    contents: Contents,
    position: SinkPosition,
}

enum SinkPosition {
    File(Box<FilePosition>),
    Repository(repository::Mark),
}

/// A complete backup.
pub struct WrittenBackup {
    /// Size of the stored backup in bytes.
    pub bytes: u64,
    /// Its entry, if it is in a repository.
    pub committed: Option<Committed>,
}

impl<'a> Output<'a> {
    /// Begins a backup. Its first section must be `start`.
    ///
    /// # Errors
    /// If nothing can be written to the destination.
    pub async fn begin(
        destination: &Destination,
        recipients: &Recipients,
        format: u32,
        start: &Start,
        progress: &'a Progress,
    ) -> Result<Output<'a>, Failure> {
        let preamble = preamble_of(format);
        let file =
            |path| BackupFile::create(path, recipients, &preamble).map(|file| Sink::File(Box::new(file)));
        let (sink, contents) = match destination {
            Destination::Stdout => (file(None)?, Contents::default()),
            Destination::File(path) => (file(Some(path.as_path()))?, Contents::default()),
            Destination::Repository(repository) => {
                let writer = repository.begin(start.wall_ms, recipients.clone(), &preamble).await?;
                (Sink::Repository(Box::new(writer)), Contents::of_increment())
            }
        };
        Ok(Output { sink, contents, progress, spread: SpreadStreams::default(), is_spoiled: false })
    }

    /// The display of the backup's progress.
    pub fn progress(&self) -> &'a Progress {
        self.progress
    }

    /// Totals of the sections so far.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Digests of the closed segments that the destination already has, the newest first.
    pub fn known_segments(&self) -> &[[u8; DIGEST_BYTES]] {
        match &self.sink {
            Sink::File(_) => &[],
            Sink::Repository(writer) => writer.known_segments(),
        }
    }

    /// Checks that the last shard has its part of each spread stream, or else spoils the backup.
    ///
    /// # Errors
    /// If a restore would give a stream empty partitions.
    pub fn check_streams(&mut self, keyspace: &str) -> Result<(), Failure> {
        let Some(name) = self.spread.missing(&self.contents) else { return Ok(()) };
        self.is_spoiled = true;
        let message =
            format!("stream {name} of keyspace {keyspace} was deleted or created during the backup");
        Err(Failure::error(message).next("take the backup again"))
    }

    /// Gives this attempt up in favour of another.
    pub fn spoil(&mut self) {
        self.is_spoiled = true;
    }

    /// Whether a rewind or a check has failed, so that the backup cannot be completed.
    pub fn is_spoiled(&self) -> bool {
        self.is_spoiled
    }

    /// Encodes and adds a section.
    ///
    /// # Errors
    /// If the section is invalid here, or cannot be written.
    pub async fn add(&mut self, section: Section) -> Result<(), SectionFailure> {
        self.add_encoded(&LocatedSection { bytes: section.encode().into(), section, offset: 0 }).await
    }

    /// Adds a section as it was received.
    ///
    /// # Errors
    /// If the section is invalid here, or cannot be written.
    pub async fn add_encoded(&mut self, found: &LocatedSection) -> Result<(), SectionFailure> {
        self.contents.take(found).map_err(SectionFailure::Invalid)?;
        self.spread.add(&found.section, &self.contents);
        self.progress.add_paths(found.section.keys());
        self.progress.add_bytes(found.bytes.len() as u64);
        let written = match &mut self.sink {
            Sink::File(file) => file.section(&found.bytes),
            Sink::Repository(writer) => store(writer, found).await.map_err(Failure::from),
        };
        written.map_err(SectionFailure::Destination)
    }

    /// The current position, which must be between two shards.
    pub fn mark(&self) -> Mark {
        let position = match &self.sink {
            Sink::File(file) => SinkPosition::File(Box::new(file.position())),
            Sink::Repository(writer) => SinkPosition::Repository(writer.mark()),
        };
        Mark { contents: self.contents.clone(), position }
    }

    /// Withdraws the sections after a position, or else spoils the backup.
    ///
    /// # Errors
    /// If the file cannot be truncated.
    pub fn rewind(&mut self, mark: &Mark) -> Result<(), Failure> {
        match (&mut self.sink, &mark.position) {
            (Sink::File(file), SinkPosition::File(position)) => self.is_spoiled |= !file.rewind(position)?,
            (Sink::Repository(writer), SinkPosition::Repository(position)) => writer.rewind(position),
            _ => unreachable!("a mark is used with its own output"),
        }
        self.contents.clone_from(&mark.contents);
        Ok(())
    }

    /// Checks the pieces that the backup shares with earlier backups, or else spoils the backup.
    ///
    /// # Errors
    /// If a piece is damaged, or cannot be read.
    pub async fn verify_reused(&mut self) -> Result<(), Failure> {
        let Sink::Repository(writer) = &self.sink else { return Ok(()) };
        let verified = writer.verify_reused(&|bytes| self.progress.add_bytes(bytes)).await;
        if let Err(error @ repository::Error { kind: repository::ErrorKind::Damaged, .. }) = &verified {
            self.progress.suspend(|| note(&error.message, Some(&error.next_step)));
            self.is_spoiled = true;
        }
        Ok(verified?)
    }

    /// Completes the backup. A repository lists it with this summary.
    ///
    /// # Errors
    /// If it cannot be written.
    pub async fn finish(self, summary: Summary) -> Result<WrittenBackup, Failure> {
        match self.sink {
            Sink::File(file) => Ok(WrittenBackup { bytes: file.finish()?, committed: None }),
            Sink::Repository(writer) => {
                let committed = writer.commit(summary).await?;
                Ok(WrittenBackup { bytes: committed.bytes, committed: Some(committed) })
            }
        }
    }

    /// Gives the backup up, and deletes its data.
    pub async fn abort(self) {
        if let Sink::Repository(writer) = self.sink {
            writer.abort().await;
        }
    }
}

/// Adds a verified section to a repository, which keeps the batches of each closed segment apart.
async fn store(writer: &mut Writer, found: &LocatedSection) -> Result<(), repository::Error> {
    let segment = match found.section.kind() {
        Kind::Batches => return writer.batches(&found.bytes).await,
        Kind::Segment => found.section.record::<Segment>().expect("the section was verified"),
        _ => return writer.section(&found.bytes).await,
    };
    let digest: [u8; DIGEST_BYTES] = segment.digest[..].try_into().expect("the digest was verified");
    if segment.is_left_out {
        // A reader gets the batches from the repository.
        let whole = Section::of(Kind::Segment, &Segment { is_left_out: false, ..segment });
        writer.section(&whole.encode()).await?;
        return writer.reuse_segment(digest).await;
    }
    writer.section(&found.bytes).await?;
    if segment.is_closed { writer.begin_segment(digest).await } else { Ok(()) }
}
