//! Output of a backup: standard output, or a file that gets its final name once it is complete.

use std::{
    io::{self, IsTerminal, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use backup::{End, Kind, Section, preamble};
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::Xxh3;

use crate::failure::Failure;

/// A file or standard output, to which a backup is written.
pub struct Output {
    path: PathBuf,
    /// The temporary file; `None` for standard output.
    file: Option<NamedTempFile>,
    written: Mark,
}

/// A position in an output.
#[derive(Clone)]
pub struct Mark {
    bytes: u64,
    sections: u64,
    digest: Xxh3,
}

impl Output {
    /// Begins an output. An existing file with the final name is replaced only when the new one is complete.
    ///
    /// # Errors
    /// If nothing can be written there.
    pub fn create(path: &Path) -> Result<Output, Failure> {
        let directory = match path.parent() {
            Some(directory) if !directory.as_os_str().is_empty() => directory,
            _ => Path::new("."),
        };
        let is_stdout = path.as_os_str() == "-";
        if is_stdout && io::stdout().is_terminal() {
            return Err(Failure::usage("a backup is binary, and standard output is a terminal")
                .next("name a file, or redirect the output"));
        }
        // Readable only by its owner, since it may contain secrets.
        let file = (!is_stdout).then(|| NamedTempFile::new_in(directory)).transpose();
        let file = file.map_err(|error| unwritable(path, &error))?;
        let written = Mark { bytes: 0, sections: 0, digest: Xxh3::new() };
        Ok(Output { path: path.to_owned(), file, written })
    }

    /// Writes the beginning of the file.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn begin(&mut self, start: &Section) -> Result<(), Failure> {
        self.write(&preamble())?;
        self.section(&start.encode())
    }

    /// Writes a section.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn section(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.written.sections += 1;
        self.write(bytes)
    }

    /// The current position.
    pub fn mark(&self) -> Mark {
        self.written.clone()
    }

    /// Returns to a position, if possible: data on standard output cannot be withdrawn.
    ///
    /// # Errors
    /// If the file cannot be truncated.
    pub fn rewind(&mut self, mark: &Mark) -> Result<bool, Failure> {
        if let Some(file) = &mut self.file {
            let file = file.as_file_mut();
            let cut = file.set_len(mark.bytes).and_then(|()| file.seek(SeekFrom::Start(mark.bytes)));
            cut.map_err(|error| unwritable(&self.path, &error))?;
        } else if self.written.bytes != mark.bytes {
            return Ok(false);
        }
        self.written = mark.clone();
        Ok(true)
    }

    /// Writes the end, and gives the file its final name. Returns its size.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn finish(mut self) -> Result<u64, Failure> {
        let digest = self.written.digest.digest128().to_le_bytes().to_vec();
        let end = End { sections: self.written.sections, digest };
        self.write(&Section::of(Kind::End, &end).encode())?;
        if let Some(file) = self.file.take() {
            let named = file.as_file().sync_all().and_then(|()| Ok(file.persist(&self.path)?));
            named.map_err(|error| unwritable(&self.path, &error))?;
        } else {
            io::stdout().flush()?;
        }
        Ok(self.written.bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match &mut self.file {
            Some(file) => file.write_all(bytes).map_err(|error| unwritable(&self.path, &error))?,
            None => io::stdout().write_all(bytes)?,
        }
        self.written.digest.update(bytes);
        self.written.bytes += bytes.len() as u64;
        Ok(())
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("cannot write {}: {error}", path.display()))
        .next("free disk space, or name another file")
}
