//! The file `SCRUB`, with which a pass and the list of damaged files outlast a restart.

use std::collections::BTreeSet;

use types::GroupId;

use super::{blocks::BlockPosition, pages::PagePosition, runs::RunPosition};
use crate::{DiskError, Files, STATE_FILE, records, segments, store::runs, wal};

/// Name of the file with the scrub's progress.
pub const SCRUB_FILE: &str = "SCRUB";

/// The place at which a scan continues. A pass takes the state file first: its pages, and each group's embedded runs and
/// values. Each group's other runs and blocks follow, and then the log.
#[derive(Clone, Debug)]
pub(super) enum Position {
    Pages(PagePosition),
    Runs(RunPosition),
    Blocks(BlockPosition),
    /// The newest segment comes first, so that a pass ends although the log grows.
    Log {
        sequence: u64,
        offset: u64,
    },
}

impl Position {
    pub fn first() -> Position {
        Position::Pages(PagePosition::default())
    }

    /// The beginning of a file; `None` if the scrub does not read such files.
    pub fn of_file(name: &str) -> Option<Position> {
        if let Some((group, file)) = segments::parse_name(name) {
            return Some(Position::Blocks(BlockPosition {
                group,
                file,
                rank: 0,
                end_file: file.checked_add(1)?,
            }));
        }
        if let Some((group, file)) = runs::parse_name(name) {
            return Some(Position::Runs(RunPosition {
                file,
                lowest: file,
                ..RunPosition::first(group, false)
            }));
        }
        let log = wal::segment_sequence(name).map(|sequence| Position::Log { sequence, offset: 0 });
        log.or_else(|| (name == STATE_FILE).then(Position::first))
    }
}

/// The saved part of a scrubber.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    /// Beginning of the running or the last pass.
    pub began_wall_ms: u64,
    /// `None` between passes.
    pub position: Option<Position>,
    pub damaged: BTreeSet<String>,
}

impl Progress {
    pub fn save(&self, files: &dyn Files) -> Result<(), DiskError> {
        let mut lines = vec![format!("began {}", self.began_wall_ms)];
        match &self.position {
            Some(Position::Pages(PagePosition { table, up_to: None })) => {
                lines.push(format!("pages {table}"))
            }
            Some(Position::Pages(PagePosition { table, up_to: Some(key) })) => {
                lines.push(format!("pages {table} {}", encode_hex(key)));
            }
            Some(Position::Runs(RunPosition { group, is_embedded, file, chapter, .. })) => {
                lines.push(format!("runs {group} {is_embedded} {file} {chapter}"));
            }
            Some(Position::Blocks(BlockPosition { group, file, rank, end_file })) => {
                lines.push(format!("blocks {group} {file} {rank} {end_file}"));
            }
            // A start verifies the whole log, which completes the pass.
            Some(Position::Log { .. }) | None => {}
        }
        lines.extend(self.damaged.iter().map(|file| format!("damaged {file}")));
        records::save(files, SCRUB_FILE, &lines)
    }

    /// `None` if the file is missing or unusable. A new pass then finds all that it held.
    pub fn load(files: &dyn Files) -> Option<Progress> {
        let mut progress = Progress { began_wall_ms: 0, position: None, damaged: BTreeSet::new() };
        for line in records::load(files, SCRUB_FILE).ok()?? {
            let pages =
                |table: &str, up_to| Some(Position::Pages(PagePosition { table: table.into(), up_to }));
            match Vec::from_iter(line.split(' '))[..] {
                ["began", wall_ms] => progress.began_wall_ms = wall_ms.parse().ok()?,
                ["pages", table] => progress.position = pages(table, None),
                ["pages", table, key] => progress.position = pages(table, Some(decode_hex(key)?)),
                ["blocks", group, file, rank, end_file] => {
                    progress.position = Some(Position::Blocks(BlockPosition {
                        group: GroupId(group.parse().ok()?),
                        file: file.parse().ok()?,
                        rank: rank.parse().ok()?,
                        end_file: end_file.parse().ok()?,
                    }));
                }
                ["runs", group, is_embedded, file, chapter] => {
                    let first = RunPosition::first(GroupId(group.parse().ok()?), is_embedded.parse().ok()?);
                    let (file, chapter) = (file.parse().ok()?, chapter.parse().ok()?);
                    progress.position = Some(Position::Runs(RunPosition { file, chapter, ..first }));
                }
                ["damaged", file] if Position::of_file(file).is_some() => {
                    progress.damaged.insert(file.to_owned());
                }
                _ => return None,
            }
        }
        Some(progress)
    }
}

fn encode_hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
}

fn decode_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}
