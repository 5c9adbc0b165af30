//! Undo files that no directory has accepted. The cluster keeps them until the user deletes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::ValueEnum;
use cli_support::{failure::Failure, say_result};
use prost::Message;
use serde_json::json;

use super::UndoFiles;
use crate::copies::ListStore;

/// Most bytes of values in one request.
const PIECE_BYTES: usize = 192 * 1024;

/// The values of `--stored-undo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StoredUndoAction {
    /// Write them to undo files, and print the commands that load these
    Fetch,
    /// Delete them from the cluster
    Delete,
}

/// The cluster's list. Appended messages read as one message.
#[derive(Message)]
struct Pieces {
    #[prost(message, repeated, tag = "1")]
    pieces: Vec<Piece>,
}

/// A part of the values that were saved together. A repeated request stores a piece twice.
#[derive(Message)]
struct Piece {
    /// See [`super::FileId`].
    #[prost(uint64, tag = "1")]
    created_ms: u64,
    #[prost(fixed32, tag = "2")]
    salt: u32,
    /// Number of the keys that the run has stored before these values.
    #[prost(uint64, tag = "3")]
    keys_before: u64,
    #[prost(uint64, tag = "4")]
    number: u64,
    /// Number of the keys in all pieces. Only the last piece has it.
    #[prost(uint64, tag = "5")]
    keys: u64,
    #[prost(bytes = "bytes", tag = "6")]
    values: Bytes,
}

impl UndoFiles {
    /// Appends values to the cluster's list. The inner error is its refusal.
    pub(super) async fn store(
        &mut self,
        cluster: &mut impl ListStore,
        keys: u64,
        values: Bytes,
    ) -> Result<Result<(), String>, Failure> {
        let (created_ms, salt) = self.file_id;
        for (number, part) in (1..).zip(values.chunks(PIECE_BYTES)) {
            let keys = if number as usize * PIECE_BYTES >= values.len() { keys } else { 0 };
            let values = values.slice_ref(part);
            let pieces = vec![Piece { created_ms, salt, keys_before: self.stored, number, keys, values }];
            if let Err(reason) = cluster.ask_list("UNDO-ADD", &Pieces { pieces }.encode_to_vec()).await? {
                self.close();
                return Ok(Err(reason));
            }
        }
        self.stored += keys;
        Ok(Ok(()))
    }

    /// Fetches or deletes one keyspace's list. The inner error is the cluster's refusal.
    pub async fn take_stored(
        &mut self,
        cluster: &mut impl ListStore,
        action: StoredUndoAction,
    ) -> Result<Result<(), String>, Failure> {
        if action == StoredUndoAction::Delete {
            return Ok(cluster.ask_list("UNDO-CLEAR", &[]).await?.map(drop));
        }
        let pages = match cluster.read_list("UNDO-READ").await? {
            Ok(pages) => pages,
            Err(reason) => return Ok(Err(reason)),
        };
        let mut batches = BTreeMap::<_, BTreeMap<u64, Piece>>::new();
        for page in pages {
            for piece in Pieces::decode(page).map_err(unreadable)?.pieces {
                let batch = ((piece.created_ms, piece.salt), piece.keys_before);
                batches.entry(batch).or_default().insert(piece.number, piece);
            }
        }
        let mut current = None;
        for ((file_id, _), pieces) in batches {
            // A run that has ended before the last piece has not changed these keys.
            let Some(keys @ 1..) = pieces.values().next_back().map(|last| last.keys) else { continue };
            if current.replace(file_id) != Some(file_id) {
                self.close();
                self.file_id.0 = file_id.0;
            }
            let values = Vec::from_iter(pieces.into_values().map(|piece| piece.values)).concat();
            if !self.write(keys, values.into())? {
                return Err(Failure::error(format!(
                    "no directory accepts the undo file ({})",
                    self.errors()
                ))
                .next("run the command in a writable directory; the cluster keeps the values"));
            }
        }
        Ok(Ok(()))
    }

    /// Prints the result of [`UndoFiles::take_stored`].
    pub fn report_stored(
        mut self,
        action: StoredUndoAction,
        result: Result<(), String>,
    ) -> Result<(), Failure> {
        result.map_err(|reason| {
            Failure::error(format!("the cluster has refused its stored values; nothing was done ({reason})"))
                .next("log in as the user of the migration")
        })?;
        self.files.sort_by(|one, other| other.0.file_name().cmp(&one.0.file_name()));
        let (event, summary) = match action {
            StoredUndoAction::Fetch => {
                ("fetched", format!("fetched {} undo files, newest first", self.files.len()))
            }
            StoredUndoAction::Delete => {
                ("deleted", "deleted the old values that the cluster kept".to_owned())
            }
        };
        let warnings = self.warnings();
        let words = warnings.iter().fold(summary, |words, warning| format!("{words}\na run has {warning}"));
        say_result!(self.json, json!({ "event": event, "warnings": warnings }), "{words}");
        Ok(())
    }
}

pub fn unreadable(error: prost::DecodeError) -> Failure {
    Failure::error(format!("the stored values are unreadable: {error}"))
        .next("use the release that has stored them; the cluster keeps them")
}
