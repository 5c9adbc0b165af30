//! A backup that is written to a pipe, or to a file that gets its final name once it is complete.

use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use backup::{End, Kind, Section};
use cli_support::{failure::Failure, output_file::OutputFile};
use repository::{EncryptingWriter, Recipients};
use xxhash_rust::xxh3::Xxh3;

/// An unfinished backup file.
pub struct BackupFile {
    /// The final name; `None` for standard output.
    path: Option<PathBuf>,
    output: OutputFile,
    encoder: Encoder,
    written: FilePosition,
}

enum Encoder {
    Plain(File),
    Encrypted(Box<EncryptingWriter<File>>),
}

/// A position in the unencrypted bytes of a backup file.
#[derive(Clone)]
pub struct FilePosition {
    bytes: u64,
    sections: u64,
    digest: Xxh3,
}

impl BackupFile {
    /// Begins a file, or standard output without a `path`. An existing file is replaced only when the new one is
    /// complete.
    ///
    /// # Errors
    /// If nothing can be written there.
    pub fn create(
        path: Option<&Path>,
        recipients: &Recipients,
        preamble: &[u8],
    ) -> Result<BackupFile, Failure> {
        let create = || {
            let output = path.map_or_else(OutputFile::standard_output, OutputFile::create)?;
            let file = output.file().try_clone()?;
            let encoder = if recipients.is_empty() {
                Encoder::Plain(file)
            } else {
                Encoder::Encrypted(Box::new(recipients.encrypt(file)?))
            };
            Ok::<_, io::Error>((output, encoder))
        };
        let (output, encoder) = create().map_err(|error| unwritable(path, error))?;
        let written = FilePosition { bytes: 0, sections: 0, digest: Xxh3::new() };
        let mut file = BackupFile { path: path.map(Path::to_owned), output, encoder, written };
        file.write(preamble)?;
        Ok(file)
    }

    /// Writes an encoded section.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn section(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.written.sections += 1;
        self.write(bytes)
    }

    /// The current position.
    pub fn position(&self) -> FilePosition {
        self.written.clone()
    }

    /// Returns to a position, if possible: encrypted data and data in a pipe cannot be withdrawn.
    ///
    /// # Errors
    /// If the file cannot be truncated.
    pub fn rewind(&mut self, position: &FilePosition) -> Result<bool, Failure> {
        match &mut self.encoder {
            Encoder::Plain(file) if self.output.is_temporary() => {
                let cut =
                    file.set_len(position.bytes).and_then(|()| file.seek(SeekFrom::Start(position.bytes)));
                cut.map_err(|error| unwritable(self.path.as_deref(), error))?;
                self.written = position.clone();
                Ok(true)
            }
            _ => Ok(self.written.bytes == position.bytes),
        }
    }

    /// Writes the end, and gives the file its final name. Returns its size.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn finish(mut self) -> Result<u64, Failure> {
        let digest = self.written.digest.digest128().to_le_bytes().to_vec();
        let end = End { sections: self.written.sections, digest };
        self.write(&Section::of(Kind::End, &end).encode())?;
        let BackupFile { path, output, encoder, written } = self;
        let finish = || {
            let file = match encoder {
                Encoder::Plain(file) => file,
                Encoder::Encrypted(writer) => writer.finish()?,
            };
            let bytes = if output.is_temporary() { file.metadata()?.len() } else { written.bytes };
            output.finish().map(|()| bytes)
        };
        finish().map_err(|error| unwritable(path.as_deref(), error))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = match &mut self.encoder {
            Encoder::Plain(file) => file.write_all(bytes),
            Encoder::Encrypted(writer) => writer.write_all(bytes),
        };
        written.map_err(|error| unwritable(self.path.as_deref(), error))?;
        self.written.digest.update(bytes);
        self.written.bytes += bytes.len() as u64;
        Ok(())
    }
}

fn unwritable(path: Option<&Path>, error: io::Error) -> Failure {
    let Some(path) = path else { return error.into() };
    Failure::error(format!("cannot write {}: {error}", path.display()))
        .next("free disk space, or name another file")
}
