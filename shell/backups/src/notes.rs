//! The facts from earlier sections that a restore needs later. Each section may arrive at another node, so the notes
//! are a record of the meta group, `restore/KEYSPACE/notes`.
//!
//! The notes are apart from the restore's mark, whose bytes the nodes up to release 0.4.0 compare. Such a node adds
//! nothing to the notes.

use std::collections::{BTreeMap, BTreeSet};

use gateway::Scope;
use node::{Fact, FactOp};
use serde::{Deserialize, Serialize};
use types::{ErrorCode, Problem};

use crate::{offsets::RestoredEnds, restore::Target};

/// The notes of one restore into a keyspace. With the most streams and partitions, they have less than 1 MiB.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoreNotes {
    /// The restore's number. The notes of an abandoned restore do not count.
    run: u64,
    /// The node of each shard that was read without a majority.
    pub local_copies: BTreeMap<u32, u64>,
    /// The nodes that hold reservations in the backup.
    pub holders: BTreeSet<u64>,
    /// The ends of the restored streams, by their new IDs.
    pub ends: BTreeMap<u64, RestoredEnds>,
}

impl Target<'_> {
    pub(crate) async fn notes(&self) -> Result<RestoreNotes, Problem> {
        self.note(|_| {}).await
    }

    /// Changes the notes, and returns them.
    pub(crate) async fn note(&self, change: impl Fn(&mut RestoreNotes)) -> Result<RestoreNotes, Problem> {
        loop {
            // In this order, a late request cannot overwrite the notes of the next restore.
            let (stored, run) = (self.notes_record(FactOp::Get).await?, self.run().await?);
            let before =
                serde_json::from_slice::<RestoreNotes>(&stored.value).ok().filter(|notes| notes.run == run);
            let before = before.unwrap_or(RestoreNotes { run, ..RestoreNotes::default() });
            let mut notes = before.clone();
            change(&mut notes);
            if notes == before {
                return Ok(notes);
            }
            let value = serde_json::to_vec(&notes).expect("the notes are plain data");
            match self.notes_record(FactOp::Put { value, revision: stored.revision }).await {
                // A section of another shard has changed the notes.
                Err(problem) if problem.code == ErrorCode::Conflict => {}
                result => return result.map(|_| notes),
            }
        }
    }

    /// Ends the restore whose mark has this revision. The notes outlast the mark, since a repeated end needs them.
    pub(crate) async fn clear_records(&self, revision: u64) -> Result<(), Problem> {
        let notes = self.notes_record(FactOp::Get).await?;
        self.mark(FactOp::Put { value: Vec::new(), revision }).await?;
        if notes.value.is_empty() {
            return Ok(());
        }
        match self.notes_record(FactOp::Put { value: Vec::new(), revision: notes.revision }).await {
            Err(problem) if problem.code != ErrorCode::Conflict => Err(problem),
            _ => Ok(()),
        }
    }

    async fn notes_record(&self, op: FactOp) -> Result<Fact, Problem> {
        let scope = Scope::new(format!("{}/notes", self.mark_name()), self.time_left());
        Ok(self.as_admin().fact(scope, op).await?.0)
    }
}
