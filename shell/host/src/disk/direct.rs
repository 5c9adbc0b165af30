//! Writes that bypass the page cache (`O_DIRECT`), for the log and the segments of streams, and the scrub's reads.
//!
//! These bytes are seldom read again. Caching them costs several times the CPU time of the write, and evicts the pages
//! of the state store. A direct write is durable only after a sync, like any other.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt};

use super::writeback;

/// Alignment of the position, the length and the memory of a direct write.
const PAGE_BYTES: usize = 4096;
/// Largest single write. A sync of the log may have to wait for it.
const BUFFER_BYTES: usize = 256 * 1024;

/// A direct writer, which has its own descriptor of the file. Its methods take the file's ordinary descriptor, which
/// uses the page cache, as `cached`.
#[derive(Debug)]
pub(super) struct Direct {
    /// `None` if the system has no direct writes for this file.
    file: Option<File>,
    /// Allocation whose page-aligned part is the write buffer.
    memory: Vec<u8>,
    /// The part of the file that the buffer holds since the last append.
    held: Range<u64>,
}

impl Direct {
    pub fn new(cached: &File) -> Direct {
        Direct { file: reopen(cached), memory: vec![0; PAGE_BYTES + BUFFER_BYTES], held: 0..0 }
    }

    /// Writes consecutive pieces. Partial pages at both ends go through the cache.
    pub fn write(&mut self, cached: &File, offset: u64, pieces: &[&[u8]]) -> io::Result<()> {
        let (start, filled) = self.gather(cached, offset, 0, pieces)?;
        let whole = filled - filled % PAGE_BYTES;
        self.flush(cached, start, whole)?;
        cached.write_all_at(&aligned(&mut self.memory)[whole..filled], start + whole as u64)?;
        writeback::after_write(cached, filled).map_err(io::Error::other)
    }

    /// Writes whole pages: the earlier bytes of the first page, `pieces`, and zeros up to the end of the last page.
    pub fn append(&mut self, cached: &File, offset: u64, pieces: &[&[u8]]) -> io::Result<()> {
        let kept = (offset % PAGE_BYTES as u64) as usize;
        let (page, buffer) = (offset - kept as u64, aligned(&mut self.memory));
        let held = std::mem::take(&mut self.held);
        if held.contains(&page) {
            let at = (page - held.start) as usize;
            buffer.copy_within(at..at + kept, 0);
        } else {
            cached.read_exact_at(&mut buffer[..kept], page)?;
        }
        let (start, filled) = self.gather(cached, page, kept, pieces)?;
        let padded = filled.next_multiple_of(PAGE_BYTES);
        aligned(&mut self.memory)[filled..padded].fill(0);
        self.flush(cached, start, padded)?;
        self.held = start..start + padded as u64;
        Ok(())
    }

    /// Copies pieces behind the `filled` bytes in the buffer, which belong at `start`, and writes each full buffer.
    /// Returns the position and the length of the rest.
    fn gather(
        &mut self,
        cached: &File,
        mut start: u64,
        mut filled: usize,
        pieces: &[&[u8]],
    ) -> io::Result<(u64, usize)> {
        self.held = 0..0;
        for mut piece in pieces.iter().copied() {
            while !piece.is_empty() {
                let within = (start % PAGE_BYTES as u64) as usize;
                let room = if within == 0 { BUFFER_BYTES } else { PAGE_BYTES - within } - filled;
                if room == 0 {
                    self.flush(cached, start, filled)?;
                    writeback::after_write(cached, filled).map_err(io::Error::other)?;
                    (start, filled) = (start + filled as u64, 0);
                    continue;
                }
                let (taken, rest) = piece.split_at(room.min(piece.len()));
                aligned(&mut self.memory)[filled..][..taken.len()].copy_from_slice(taken);
                (piece, filled) = (rest, filled + taken.len());
            }
        }
        Ok((start, filled))
    }

    /// Writes the beginning of the buffer.
    fn flush(&mut self, cached: &File, offset: u64, length: usize) -> io::Result<()> {
        let bytes = &aligned(&mut self.memory)[..length];
        if let Some(file) = self.file.as_ref().filter(|_| offset.is_multiple_of(PAGE_BYTES as u64)) {
            match file.write_all_at(bytes, offset) {
                // The device needs a larger alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.file = None,
                written => return written,
            }
        }
        cached.write_all_at(bytes, offset)
    }
}

/// Fills `buffer` from the device, or through the cache if the system has no direct reads for this file.
pub(super) fn read(cached: &File, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
    let Direct { file: Some(file), mut memory, .. } = Direct::new(cached) else {
        return cached.read_exact_at(buffer, offset);
    };
    while !buffer.is_empty() {
        let skipped = (offset % PAGE_BYTES as u64) as usize;
        let wanted = (skipped + buffer.len()).min(BUFFER_BYTES);
        let pages = &mut aligned(&mut memory)[..wanted.next_multiple_of(PAGE_BYTES)];
        let end = match file.read_at(pages, offset - skipped as u64) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            // The device needs a larger alignment.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                return cached.read_exact_at(buffer, offset);
            }
            read => read?.min(wanted),
        };
        if end <= skipped {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (filled, rest) = buffer.split_at_mut(end - skipped);
        filled.copy_from_slice(&pages[skipped..end]);
        (offset, buffer) = (offset + filled.len() as u64, rest);
    }
    Ok(())
}

fn aligned(memory: &mut [u8]) -> &mut [u8] {
    let skipped = memory.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
    &mut memory[skipped..][..BUFFER_BYTES]
}

/// Opens a file again by its descriptor, since its name may have changed.
#[cfg(target_os = "linux")]
fn reopen(file: &File) -> Option<File> {
    use rustix::fs::{Mode, OFlags, open};
    let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file));
    open(path, OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn reopen(_: &File) -> Option<File> {
    None
}
