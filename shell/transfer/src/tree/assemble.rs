//! Rebuilds files, links and directories from keys and values, one key at a time and in key order.
//!
//! Guarantee: a split file comes back whole (its parts contiguous, its size and checksum as when it was imported)
//! or not at all. Everything that is not restored is listed with the reason.

use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};
use types::limits::VALUE_BYTES_MAX;
use xxhash_rust::xxh3::Xxh3;

use super::{
    keys::{self, Piece, split},
    place::{NewFile, Place, PlaceError},
    stale::MODE_DEFAULT,
    walk::RefusedPath,
};

/// The JSON content of the `split` key of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitNote {
    /// Size of the whole file.
    pub bytes: u64,
    /// XXH3 (64 bits) of the whole file, 16 hexadecimal digits.
    pub xxh3: String,
}

impl SplitNote {
    /// Creates the note of a file whose bytes all went through `hash`.
    pub fn new(bytes: u64, hash: &Xxh3) -> SplitNote {
        SplitNote { bytes, xxh3: format!("{:016x}", hash.digest()) }
    }
}

/// Totals of an export.
#[derive(Debug, Default)]
pub struct ExportTotals {
    /// Number of regular files.
    pub files: u64,
    /// Number of symbolic links.
    pub links: u64,
    /// Number of empty directories.
    pub empty_directories: u64,
    /// Number of bytes in all files.
    pub bytes: u64,
    /// Paths and keys that could not be exported.
    pub refused: Vec<RefusedPath>,
}

/// The path that is being assembled from its keys.
struct PartialPath {
    path: Vec<u8>,
    /// Place of the path below the directory; it differs from the path if no file system can have the path.
    location: Vec<u8>,
    file: Option<NewFile>,
    bytes: u64,
    parts: u64,
    hash: Xxh3,
    mode: u32,
    note: Option<SplitNote>,
    failed: bool,
}

/// Takes keys in order and writes the files, links and directories that they represent.
pub struct Assembler {
    place: Place,
    current: Option<PartialPath>,
    written: ExportTotals,
}

/// Reason why one path cannot be exported, or why the whole export must stop.
enum ExportError {
    Path(String),
    Disk(io::Error),
}

impl From<&str> for ExportError {
    fn from(reason: &str) -> ExportError {
        ExportError::Path(reason.to_owned())
    }
}

impl From<io::Error> for ExportError {
    fn from(error: io::Error) -> ExportError {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem => {
                ExportError::Disk(error)
            }
            _ => ExportError::Path(error.to_string()),
        }
    }
}

impl From<PlaceError> for ExportError {
    fn from(error: PlaceError) -> ExportError {
        match error {
            PlaceError::Io(error) => error.into(),
            other => ExportError::Path(other.to_string()),
        }
    }
}

impl Assembler {
    /// Creates an assembler that writes below `place`.
    pub fn new(place: Place) -> Assembler {
        Assembler { place, current: None, written: ExportTotals::default() }
    }

    /// Takes the next key, without its prefix, and its value.
    ///
    /// # Errors
    /// If the disk accepts no more data. A problem with one path is listed in the totals instead.
    pub fn accept(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let is_paged = redis::is_head(value) || keyspace::is_notice(value);
        self.take(key, if is_paged { Err(super::export::PAGED) } else { Ok(value) })
    }

    /// Takes the next key with its value, or with the reason why its path is not exported.
    ///
    /// # Errors
    /// As for [`Assembler::accept`].
    pub fn take(&mut self, key: &[u8], value: Result<&[u8], &str>) -> io::Result<()> {
        let (path, piece) = split(key);
        if self.current.as_ref().is_none_or(|current| current.path != path) {
            self.finish_current()?;
            self.current = Some(PartialPath::new(path));
        }
        let current = self.current.as_mut().expect("set above");
        if current.failed {
            return Ok(());
        }
        let value = match value {
            Ok(value) => value,
            Err(reason) => return self.fail(reason.into()),
        };
        match current.take(piece, value, &mut self.place, &mut self.written) {
            Ok(()) => Ok(()),
            Err(trouble) => self.fail(trouble),
        }
    }

    /// Completes the last path and returns the totals.
    ///
    /// # Errors
    /// As for [`Assembler::accept`].
    pub fn finish(mut self) -> io::Result<ExportTotals> {
        self.finish_current()?;
        Ok(self.written)
    }

    /// Returns the number of files, links and empty directories so far.
    pub fn paths(&self) -> u64 {
        self.written.files + self.written.links + self.written.empty_directories
    }

    fn finish_current(&mut self) -> io::Result<()> {
        let Some(current) = self.current.as_mut().filter(|current| !current.failed) else { return Ok(()) };
        match current.complete() {
            Ok(true) => {
                self.written.files += 1;
                self.written.bytes += current.bytes;
            }
            Ok(false) => {}
            Err(trouble) => return self.fail(trouble),
        }
        Ok(())
    }

    /// Lists the current path as refused, and removes its incomplete file.
    fn fail(&mut self, trouble: ExportError) -> io::Result<()> {
        let current = self.current.as_mut().expect("a path is being assembled");
        current.failed = true;
        current.file = None;
        match trouble {
            ExportError::Disk(error) => Err(error),
            ExportError::Path(reason) => {
                self.written.refused.push(RefusedPath { path: current.path.clone(), reason });
                Ok(())
            }
        }
    }
}

impl PartialPath {
    fn new(path: &[u8]) -> PartialPath {
        PartialPath {
            path: path.to_vec(),
            location: keys::location(path),
            file: None,
            bytes: 0,
            parts: 0,
            hash: Xxh3::new(),
            mode: MODE_DEFAULT,
            note: None,
            failed: false,
        }
    }

    fn take(
        &mut self,
        piece: Piece,
        value: &[u8],
        place: &mut Place,
        written: &mut ExportTotals,
    ) -> Result<(), ExportError> {
        match piece {
            Piece::Dir | Piece::Link if self.file.is_some() => {
                return Err("it is both a file and something else".into());
            }
            Piece::Mode | Piece::Part(_) | Piece::Split if self.file.is_none() => {
                return Err(
                    "its first key is missing, so its import did not finish: run the import again".into()
                );
            }
            Piece::File if value.len() > VALUE_BYTES_MAX => {
                return Err("an import would split a value of this size: use `quorate backup`".into());
            }
            Piece::File => {
                self.file = Some(self.put(|location| place.create_file(location))?);
                self.append(value)?;
            }
            Piece::Part(number) if number != self.parts + 1 => {
                return Err(ExportError::Path(format!("part {} is missing", self.parts + 1)));
            }
            Piece::Part(number) => {
                self.parts = number;
                self.append(value)?;
            }
            Piece::Dir => {
                self.put(|location| place.create_dir(location))?;
                written.empty_directories += 1;
            }
            Piece::Link => {
                self.put(|location| place.create_link(location, value))?;
                written.links += 1;
            }
            Piece::Mode => {
                let text = std::str::from_utf8(value).ok();
                let mode =
                    text.and_then(|text| u32::from_str_radix(text, 8).ok()).filter(|mode| *mode <= 0o777);
                self.mode = mode.ok_or("its permissions are not an octal number up to 777")?;
            }
            Piece::Split => {
                let note = serde_json::from_slice(value).ok();
                self.note = Some(note.ok_or("its split key cannot be read")?);
            }
        }
        Ok(())
    }

    /// Creates a file, link or directory at the path. If that is impossible, since another key's file is in the way
    /// or a name is too long, the path gets a substitute name ([`keys::elsewhere`]).
    fn put<T>(&mut self, mut make: impl FnMut(&[u8]) -> Result<T, PlaceError>) -> Result<T, PlaceError> {
        match make(&self.location) {
            Err(error) if error.is_of_the_path() && keys::is_path(&self.location) => {
                self.location = keys::elsewhere(&self.path);
                make(&self.location)
            }
            made => made,
        }
    }

    fn append(&mut self, value: &[u8]) -> io::Result<()> {
        self.file.as_mut().expect("checked by the caller").append(value)?;
        self.hash.update(value);
        self.bytes += value.len() as u64;
        Ok(())
    }

    /// Completes the file, if the path is one. Returns whether it was.
    fn complete(&mut self) -> Result<bool, ExportError> {
        let Some(file) = self.file.take() else { return Ok(false) };
        match &self.note {
            None if self.parts > 0 => return Err("its import did not finish: run the import again".into()),
            Some(note) if *note != SplitNote::new(self.bytes, &self.hash) => {
                return Err(
                    "its parts do not add up to the file that was imported: run the import again".into()
                );
            }
            _ => {}
        }
        file.finish(self.mode)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::{ffi::OsStrExt, fs::PermissionsExt};

    use super::*;
    use crate::tree::walk::{Kind, walk};

    fn assemble(keys: &[(&str, &[u8])]) -> (tempfile::TempDir, ExportTotals) {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut assembler = Assembler::new(Place::open(dir.path()).expect("opened"));
        for (key, value) in keys {
            assembler.accept(key.as_bytes(), value).expect("the disk has room");
        }
        (dir, assembler.finish().expect("the disk has room"))
    }

    fn note(bytes: &[u8]) -> Vec<u8> {
        let mut hash = Xxh3::new();
        hash.update(bytes);
        serde_json::to_vec(&SplitNote::new(bytes.len() as u64, &hash)).expect("serializes")
    }

    #[test]
    fn a_tree_comes_back() {
        let note = note(b"abcdef");
        let (dir, written) = assemble(&[
            ("d\0dir", b""),
            ("l\0link", b"../x"),
            ("run", b"#!"),
            ("run\0mode", b"755"),
            ("s", b"ab"),
            ("s\0part00000001", b"cd"),
            ("s\0part00000002", b"ef"),
            ("s\0split", &note),
        ]);
        assert!(written.refused.is_empty(), "{:?}", written.refused);
        assert_eq!((written.files, written.links, written.empty_directories, written.bytes), (2, 1, 1, 8));
        assert_eq!(std::fs::read(dir.path().join("s")).expect("there"), b"abcdef");
        let mode =
            |name| std::fs::metadata(dir.path().join(name)).expect("there").permissions().mode() & 0o777;
        assert_eq!((mode("run"), mode("s")), (0o755, 0o644));
    }

    #[test]
    fn a_split_file_is_whole_or_absent() {
        let whole = note(b"abcd");
        let cases: [&[(&str, &[u8])]; 5] = [
            &[("s", b"ab"), ("s\0part00000002", b"cd"), ("s\0split", &whole)],
            &[("s", b"ab"), ("s\0part00000001", b"cd")],
            &[("s", b"ab"), ("s\0part00000001", b"cX"), ("s\0split", &whole)],
            &[("s", b"ab"), ("s\0split", &whole)],
            &[("s\0part00000001", b"cd"), ("s\0split", &whole)],
        ];
        for keys in cases {
            let (dir, written) = assemble(keys);
            assert_eq!(written.refused.len(), 1, "{keys:?}");
            assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 0, "{keys:?}");
        }
    }

    #[test]
    fn keys_that_make_no_path_come_back_inside() {
        let long = "x".repeat(300);
        let keys: [(&str, &[u8]); 9] = [
            ("../evil", b"1"),
            ("/etc/evil", b"2"),
            ("a", b"file"),
            ("a//b", b"3"),
            ("a/b", b"4"),
            ("l\0link", b".."),
            ("l/evil", b"5"),
            (&long, b"6"),
            ("z", b"fine"),
        ];
        let (dir, written) = assemble(&keys);
        assert!(written.refused.is_empty(), "{:?}", written.refused);
        assert!(!dir.path().parent().expect("has one").join("evil").exists());
        let tree = walk(dir.path()).expect("it can be read");
        let found: Vec<_> =
            tree.entries.iter().filter(|(_, kind)| matches!(kind, Kind::File { .. })).collect();
        assert_eq!(found.len(), 8, "{found:?}");
        for (key, value) in keys.iter().filter(|(key, _)| !key.contains('\0')) {
            let at = tree.locations.get(key.as_bytes()).map_or(key.as_bytes(), Vec::as_slice);
            let file = dir.path().join(std::ffi::OsStr::from_bytes(at));
            assert_eq!(std::fs::read(file).expect("there"), *value, "{key}");
        }
        assert_eq!(
            std::fs::read(dir.path().join("a")).expect("there"),
            b"file",
            "ordinary keys are where they were"
        );
    }
}
