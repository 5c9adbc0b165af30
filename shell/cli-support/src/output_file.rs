//! A file that a command writes where the user pointed.
//!
//! Guarantee: a regular file is replaced only by a complete file, which only its owner can read. A link, a pipe or a
//! device is written through, and never replaced.

use std::{
    fs::{self, File, Metadata},
    io,
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use tempfile::{NamedTempFile, TempPath};

/// Most links that lead to a file, as in Linux.
const LINKS_MAX: usize = 40;

/// An unfinished output. Dropping it leaves a regular file as it was.
pub struct OutputFile {
    file: File,
    /// The temporary name and the final name of a regular file.
    names: Option<(TempPath, PathBuf)>,
}

impl OutputFile {
    /// Begins a file. The call waits until a named pipe has a reader.
    ///
    /// # Errors
    /// If nothing can be written there.
    pub fn create(path: &Path) -> io::Result<OutputFile> {
        if is_standard_output(path) {
            return OutputFile::standard_output();
        }
        let Some(target) = replaced_file(path)? else {
            return Ok(OutputFile {
                file: File::options().write(true).truncate(true).open(path)?,
                names: None,
            });
        };
        let (file, temporary) = NamedTempFile::new_in(directory_of(&target))?.into_parts();
        Ok(OutputFile { file, names: Some((temporary, target)) })
    }

    /// Writes a whole file.
    ///
    /// # Errors
    /// If nothing can be written there, or the disk fails.
    pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
        let output = OutputFile::create(path)?;
        io::Write::write_all(&mut output.file(), content)?;
        output.finish()
    }

    /// Standard output, without a buffer.
    ///
    /// # Errors
    /// If it is closed.
    pub fn standard_output() -> io::Result<OutputFile> {
        Ok(OutputFile { file: io::stdout().as_fd().try_clone_to_owned()?.into(), names: None })
    }

    /// The open file.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Whether written bytes can be withdrawn.
    pub fn is_temporary(&self) -> bool {
        self.names.is_some()
    }

    /// Makes a regular file durable under its final name.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn finish(self) -> io::Result<()> {
        let Some((temporary, target)) = self.names else { return Ok(()) };
        self.file.sync_all()?;
        temporary.persist(&target)?;
        // A directory may be writable without being readable.
        File::open(directory_of(&target)).map_or(Ok(()), |directory| directory.sync_all())
    }
}

/// Whether a path, such as `/dev/stdout`, leads to standard output. The command must then print nothing else there.
pub fn is_standard_output(path: &Path) -> bool {
    OutputFile::standard_output()
        .and_then(|output| output.file.metadata())
        .is_ok_and(|own| leads_to(path, &own))
}

/// Whether the bytes for a path go to a pipe or a device.
pub fn is_written_through(path: &Path) -> bool {
    matches!(replaced_file(path), Ok(None))
}

/// The name of the regular file to which a path leads. That file need not exist.
fn replaced_file(path: &Path) -> io::Result<Option<PathBuf>> {
    let follow = |link: &PathBuf| Some(directory_of(link).join(fs::read_link(link).ok()?));
    let target = std::iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX + 1).last();
    match fs::metadata(path) {
        // A link in `/dev/fd` can lead to a file without a name.
        Ok(found) => Ok(target.filter(|target| found.is_file() && leads_to(target, &found))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(target),
        Err(error) => Err(error),
    }
}

fn leads_to(path: &Path, file: &Metadata) -> bool {
    fs::metadata(path).is_ok_and(|found| (found.dev(), found.ino()) == (file.dev(), file.ino()))
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
