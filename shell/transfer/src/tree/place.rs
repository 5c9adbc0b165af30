//! Creates files in a directory, and never outside it.
//!
//! Guarantee: every component of a path is opened from the one before it, as a directory and not through a symbolic
//! link (`openat` with `O_NOFOLLOW`), so neither a key nor a link created by an earlier key can lead out of the
//! directory, even while another process changes the tree.

use std::{
    ffi::{OsStr, OsString},
    fs::{File, Permissions},
    io::{self, Write},
    os::{
        fd::OwnedFd,
        unix::{ffi::OsStrExt, fs::PermissionsExt},
    },
    path::Path,
};

use rustix::{
    fs::{self, AtFlags, CWD, FileType, Mode, OFlags},
    io::Errno,
};

/// Reason why a path was not created. Nothing outside the directory is ever changed.
#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    /// A component above the path is a link or a file.
    #[error("a link or a file is in the way of one of its directories")]
    InTheWay,
    /// A directory is where the file should be.
    #[error("a directory is in its place")]
    Directory,
    /// The operating system reported an error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl PlaceError {
    /// Whether the reason concerns this path only, so that the same content can be created under another path.
    pub fn is_of_the_path(&self) -> bool {
        match self {
            PlaceError::InTheWay | PlaceError::Directory => true,
            PlaceError::Io(error) => error.kind() == io::ErrorKind::InvalidFilename,
        }
    }
}

impl From<Errno> for PlaceError {
    fn from(errno: Errno) -> PlaceError {
        match errno {
            Errno::LOOP | Errno::NOTDIR => PlaceError::InTheWay,
            Errno::ISDIR => PlaceError::Directory,
            errno => PlaceError::Io(errno.into()),
        }
    }
}

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// The open directory that an export writes to.
#[derive(Debug)]
pub struct Place {
    root: OwnedFd,
    /// The directory used last, and its path: keys are in order, so most files are in the same directory as the
    /// previous file.
    last: Option<(Vec<u8>, OwnedFd)>,
}

/// A file that is being written under a temporary name. If it is dropped before [`NewFile::finish`], it is removed, and
/// an older file at its path stays.
#[derive(Debug)]
pub struct NewFile {
    file: File,
    dir: OwnedFd,
    name: OsString,
    /// `None` once the file has its final name.
    temporary: Option<String>,
}

impl NewFile {
    /// Appends to the file.
    ///
    /// # Errors
    /// If the disk accepts no more data.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Gives the file these permissions and its final name, which replaces an existing file or link.
    ///
    /// # Errors
    /// If the operating system refuses either.
    pub fn finish(mut self, mode: u32) -> Result<(), PlaceError> {
        self.file.set_permissions(Permissions::from_mode(mode))?;
        let temporary = self.temporary.as_deref().expect("only this function takes the name");
        fs::renameat(&self.dir, temporary, &self.dir, &self.name)?;
        self.temporary = None;
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            // The export already reports why the file is incomplete.
            let _ = remove(&self.dir, temporary.as_ref());
        }
    }
}

impl Place {
    /// Opens `dir`, and creates it and its parents if they are missing.
    ///
    /// # Errors
    /// If it cannot be created or opened.
    pub fn open(dir: &Path) -> io::Result<Place> {
        // The files get their stored modes, so a new directory keeps other users away from them.
        std::os::unix::fs::DirBuilderExt::mode(std::fs::DirBuilder::new().recursive(true), 0o700)
            .create(dir)?;
        let root = fs::openat(CWD, dir, OFlags::RDONLY | DIRECTORY, Mode::empty())?;
        Ok(Place { root, last: None })
    }

    /// Begins the file at `path`, which must be a result of [`super::keys::location`].
    ///
    /// # Errors
    /// If a component above the path is not a directory, or the path is a directory.
    pub fn create_file(&mut self, path: &[u8]) -> Result<NewFile, PlaceError> {
        let (dir, name) = self.parent(path)?;
        match fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) if FileType::from_raw_mode(found.st_mode).is_dir() => {
                return Err(PlaceError::Directory);
            }
            Ok(_) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        let (dir, temporary) = (dir.try_clone()?, format!(".quorate-export-{:016x}", fastrand::u64(..)));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = fs::openat(&dir, &temporary, flags, Mode::from_raw_mode(0o600))?.into();
        Ok(NewFile { file, dir, name: name.to_owned(), temporary: Some(temporary) })
    }

    /// Creates a symbolic link, and replaces an existing file or link. The link may point anywhere, since nothing
    /// is ever written through it.
    ///
    /// # Errors
    /// As for [`Place::create_file`].
    pub fn create_link(&mut self, path: &[u8], target: &[u8]) -> Result<(), PlaceError> {
        let (dir, name) = self.parent(path)?;
        remove(dir, name)?;
        Ok(fs::symlinkat(OsStr::from_bytes(target), dir, name)?)
    }

    /// Creates a directory and its parents, if they are missing.
    ///
    /// # Errors
    /// If the path or a component above it is not a directory.
    pub fn create_dir(&mut self, path: &[u8]) -> Result<(), PlaceError> {
        self.enter(path).map(|_| ())
    }

    fn parent<'a>(&mut self, path: &'a [u8]) -> Result<(&OwnedFd, &'a OsStr), PlaceError> {
        match path.iter().rposition(|&byte| byte == b'/') {
            None => Ok((&self.root, OsStr::from_bytes(path))),
            Some(at) => Ok((self.enter(&path[..at])?, OsStr::from_bytes(&path[at + 1..]))),
        }
    }

    fn enter(&mut self, path: &[u8]) -> Result<&OwnedFd, PlaceError> {
        if self.last.as_ref().is_none_or(|(last, _)| last != path) {
            let mut dir = None;
            for component in path.split(|&byte| byte == b'/') {
                let above = dir.as_ref().unwrap_or(&self.root);
                let name = OsStr::from_bytes(component);
                match fs::mkdirat(above, name, Mode::from_raw_mode(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(errno) => return Err(errno.into()),
                }
                let flags = OFlags::RDONLY | DIRECTORY | OFlags::NOFOLLOW;
                dir = Some(fs::openat(above, name, flags, Mode::empty())?);
            }
            let dir = dir.expect("a path has a component");
            self.last = Some((path.to_vec(), dir));
        }
        let (_, dir) = self.last.as_ref().expect("entered above");
        Ok(dir)
    }
}

fn remove(dir: &OwnedFd, name: &OsStr) -> Result<(), PlaceError> {
    match fs::unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(place: &mut Place, path: &[u8], content: &[u8]) {
        let mut file = place.create_file(path).expect("begun");
        file.append(content).expect("written");
        file.finish(0o644).expect("named");
    }

    #[test]
    fn files_links_and_directories_appear_where_they_should() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut place = Place::open(&dir.path().join("new/tree")).expect("created");
        write(&mut place, b"a/b/c", b"x");
        write(&mut place, b"a/b/c", b"y");
        place.create_link(b"a/l", b"../../../anywhere").expect("link");
        place.create_dir(b"empty").expect("directory");
        let root = dir.path().join("new/tree");
        assert_eq!(std::fs::read(root.join("a/b/c")).expect("there"), b"y");
        assert_eq!(std::fs::read_link(root.join("a/l")).expect("there"), Path::new("../../../anywhere"));
        assert!(root.join("empty").is_dir());
    }

    #[test]
    fn nothing_is_written_through_a_link() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let outside = dir.path().join("outside");
        std::fs::create_dir(&outside).expect("created");
        std::fs::write(outside.join("kept"), b"kept").expect("written");
        let mut place = Place::open(&dir.path().join("tree")).expect("created");
        place.create_link(b"out", b"../outside").expect("link");
        place.create_link(b"file", b"../outside/kept").expect("link");
        assert!(matches!(place.create_file(b"out/new"), Err(PlaceError::InTheWay)));
        assert!(matches!(place.create_dir(b"out"), Err(PlaceError::InTheWay)));
        assert!(matches!(place.create_link(b"out/new", b"x"), Err(PlaceError::InTheWay)));
        write(&mut place, b"file", b"new");
        assert_eq!(std::fs::read(outside.join("kept")).expect("there"), b"kept");
        assert_eq!(std::fs::read_dir(&outside).expect("readable").count(), 1);
    }

    #[test]
    fn a_file_is_not_a_directory_and_the_reverse() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut place = Place::open(dir.path()).expect("opened");
        write(&mut place, b"f", b"");
        assert!(matches!(place.create_file(b"f/x"), Err(PlaceError::InTheWay)));
        place.create_dir(b"d").expect("directory");
        assert!(matches!(place.create_file(b"d"), Err(PlaceError::Directory)));
    }
}
