//! A byte of the log that changes while its node is down, at a place where it cannot be mistaken for a torn write.

use storage::{Files, MemFiles, wal::SEGMENT_HEADER_BYTES};

use crate::world::dice::Dice;

const STATE_FILE: &str = "state.redb";
/// Length of a run of filler bytes that can only be part of a value.
const FILLER: usize = 16;
const FRAME_HEADER_BYTES: u64 = storage::wal::FRAME_HEADER_BYTES;

/// A damaged byte in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rot {
    /// Name of the segment.
    pub file: String,
    /// Offset of the byte.
    pub offset: u64,
    mask: u8,
    /// All files with the damaged byte in them.
    image: Vec<(String, Option<Vec<u8>>)>,
}

impl Rot {
    /// Flips bits of a byte in a frame that other frames follow. `None` if the log has no such frame.
    pub fn inject(files: &MemFiles, dice: &mut Dice) -> Option<Rot> {
        let mut places = Vec::new();
        let segments: Vec<String> = files
            .list()
            .ok()?
            .into_iter()
            .filter(|name| name.ends_with(".log") && name.starts_with("wal-"))
            .collect();
        for (number, name) in segments.iter().enumerate() {
            let bytes = files.contents(name)?;
            let frames = frames(&bytes);
            // The last frame of the newest segment may be torn. The first frame is always whole.
            let sure = if number + 1 == segments.len() { frames.len().min(1) } else { frames.len() };
            places.extend(frames[..sure].iter().map(|frame| (name, *frame)));
        }
        if places.is_empty() {
            return None;
        }
        let (file, (at, bytes)) = places[dice.below(places.len() as u64) as usize];
        let offset = at + dice.below(bytes);
        let mask = 1 << dice.below(8);
        files.flip(file, offset, mask);
        Some(Rot { file: file.clone(), offset, mask, image: image(files) })
    }

    /// Whether no file has changed since the damage.
    pub fn untouched(&self, files: &MemFiles) -> bool {
        self.image == image(files)
    }

    /// Restores the byte, as an operator would from a backup.
    pub fn repair(self, files: &MemFiles) {
        files.flip(&self.file, self.offset, self.mask);
    }
}

/// Zeroes the last frames of the newest segment, as if they had never been written.
pub(super) fn lose_tail(files: &MemFiles, dice: &mut Dice) -> bool {
    let Some((name, mut bytes)) = segments(files).pop() else { return false };
    let frames = frames(&bytes);
    let lost = dice.between(1, 8).min(frames.len().saturating_sub(1) as u64) as usize;
    if lost == 0 {
        return false;
    }
    let from = frames[frames.len() - lost].0 as usize;
    bytes[from..].fill(0);
    files.set_contents(&name, bytes);
    true
}

/// Returns the files of the log, the oldest first.
fn segments(files: &MemFiles) -> Vec<(String, Vec<u8>)> {
    let names = files.list().unwrap_or_default().into_iter();
    let logs = names.filter(|name| name.ends_with(".log") && name.starts_with("wal-"));
    logs.filter_map(|name| files.contents(&name).map(|bytes| (name, bytes))).collect()
}

/// Returns a file of the store's runs in most cases, if one exists.
fn draw_run(files: &MemFiles, dice: &mut Dice) -> Option<(String, Vec<u8>)> {
    let names = Vec::from_iter(files.list().ok()?.into_iter().filter(|name| name.starts_with("run-")));
    let name = names.get(dice.below(names.len() as u64) as usize).filter(|_| dice.chance(600))?;
    Some((name.clone(), files.contents(name).filter(|bytes| !bytes.is_empty())?))
}

/// Flips any bit of a run's file, or a bit of a value in the state file. `None` if no value is long enough.
pub(super) fn rot_store(files: &MemFiles, dice: &mut Dice) -> Option<String> {
    if let Some((name, bytes)) = draw_run(files, dice) {
        files.flip(&name, dice.below(bytes.len() as u64), 1 << dice.below(8));
        return Some(name);
    }
    let bytes = files.contents(STATE_FILE)?;
    // Clients fill their values with these bytes. No page of the database has so many of them for another reason.
    let places: Vec<usize> = (0..bytes.len().saturating_sub(FILLER)).step_by(FILLER / 2).collect();
    let inside = |at: &&usize| bytes[**at..**at + FILLER].iter().all(|byte| *byte == b'.');
    let values: Vec<usize> = places.iter().filter(inside).copied().collect();
    if values.is_empty() {
        return None;
    }
    let at = dice.pick(&values) + dice.below(FILLER as u64) as usize;
    files.flip(STATE_FILE, at as u64, 1 << dice.below(8));
    Some(STATE_FILE.into())
}

/// Cuts off the end of a log file or of a file of the state store. A run's file, or the log's newest one, may be lost
/// altogether.
pub(super) fn truncate(files: &MemFiles, dice: &mut Dice) -> Option<String> {
    let mut names: Vec<String> = segments(files).into_iter().map(|(name, _)| name).collect();
    let newest = names.last().cloned();
    names.push(STATE_FILE.into());
    let name = match draw_run(files, dice) {
        Some((name, _)) if dice.chance(400) => return files.remove(&name).ok().map(|()| name),
        Some((name, _)) => name,
        None => names.swap_remove(dice.below(names.len() as u64) as usize),
    };
    if Some(&name) == newest.as_ref() && dice.chance(400) {
        return files.remove(&name).ok().map(|()| name);
    }
    let mut bytes = files.contents(&name).filter(|bytes| !bytes.is_empty())?;
    bytes.truncate(dice.below(bytes.len() as u64) as usize);
    files.set_contents(&name, bytes);
    Some(name)
}

fn image(files: &MemFiles) -> Vec<(String, Option<Vec<u8>>)> {
    let names = files.list().unwrap_or_default();
    names.into_iter().map(|name| (name.clone(), files.contents(&name))).collect()
}

/// Returns offset and length of every frame up to the one that ends the segment. The length includes the header but
/// not the padding.
fn frames(segment: &[u8]) -> Vec<(u64, u64)> {
    let mut frames = Vec::new();
    let mut at = SEGMENT_HEADER_BYTES;
    while let Some(header) = segment.get(at as usize..(at + FRAME_HEADER_BYTES) as usize)
        && header[..4] == *b"QFRM"
    {
        let payload_bytes = u64::from(u32::from_le_bytes([header[4], header[5], header[6], header[7]]));
        frames.push((at, FRAME_HEADER_BYTES + payload_bytes));
        at += FRAME_HEADER_BYTES + payload_bytes.next_multiple_of(8);
    }
    frames
}

/// Damages a segment of a stream: flips a bit, cuts off its end, or puts bytes of any segment in a wrong place.
pub(super) fn damage_segment(files: &MemFiles, dice: &mut Dice) -> Option<String> {
    let names = files.list().ok()?.into_iter().filter(|name| name.starts_with("seg-"));
    let all: Vec<_> = names.filter_map(|name| Some((files.contents(&name)?, name))).collect();
    let mut any = || all.get(dice.below(all.len() as u64) as usize);
    let ((mut bytes, name), (misplaced, _)) = (any()?.clone(), any()?);
    let at = dice.below(bytes.len() as u64) as usize;
    match dice.below(3) {
        0 => *bytes.get_mut(at)? ^= 1 << dice.below(8),
        1 => bytes.truncate(at),
        // At position 0, the misplaced bytes are batches with valid checksums.
        _ => bytes[dice.pick(&[0, at])..].iter_mut().zip(misplaced).for_each(|(byte, other)| *byte = *other),
    }
    files.set_contents(&name, bytes);
    Some(name)
}
