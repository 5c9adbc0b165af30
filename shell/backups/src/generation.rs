//! Generations tell a keyspace from a deleted keyspace of the same name, whose backups may be another team's.
//!
//! A name's generation is the time, in microseconds, of the last deletion that ended its grants. It is 0 without such a
//! deletion. Reshards and the deletions of `--replace` keep it, and a restore under the saved name brings back the saved
//! generation. It is the record `restore/KEYSPACE/generation` of the meta group.

use std::collections::BTreeMap;

use backup::Shard;
use node::{Fact, FactOp};
use types::{ErrorCode, Problem, shard::client_name};

use crate::restore::Target;

fn fact_name(keyspace: &str) -> String {
    format!("restore/{}/generation", client_name(keyspace))
}

fn generation_in(fact: &Fact) -> Option<u64> {
    fact.value.first_chunk().copied().map(u64::from_be_bytes)
}

/// A keyspace's generation among a node's facts.
pub fn generation_among(facts: &BTreeMap<String, Fact>, keyspace: &str) -> u64 {
    facts.get(&fact_name(keyspace)).and_then(generation_in).unwrap_or(0)
}

impl Target<'_> {
    /// The keyspace's generation; `None` if its name has never had another.
    ///
    /// # Errors
    /// If the meta group does not respond.
    pub async fn generation(&self) -> Result<Option<u64>, Problem> {
        Ok(generation_in(&self.as_admin().fact(&fact_name(&self.keyspace), FactOp::Get).await?))
    }

    /// Records that the next keyspace of this name is another keyspace.
    ///
    /// # Errors
    /// If the meta group does not respond.
    pub async fn end_generation(&self) -> Result<(), Problem> {
        self.set_generation(self.node.unique_wall_us()).await
    }

    /// Continues the generation of a backup that is restored under its own name.
    pub(crate) async fn adopt_generation(&self, head: &Shard) -> Result<(), Problem> {
        let is_first = self.shard == 0 && head.keyspace == client_name(&self.keyspace);
        match head.origin.as_ref().filter(|origin| is_first && !origin.cluster.is_empty()) {
            Some(origin) => self.as_admin().set_generation(origin.generation).await,
            None => Ok(()),
        }
    }

    async fn set_generation(&self, generation: u64) -> Result<(), Problem> {
        let name = fact_name(&self.keyspace);
        loop {
            let stored = self.fact(&name, FactOp::Get).await?;
            if generation_in(&stored).unwrap_or(0) == generation {
                return Ok(());
            }
            let put = FactOp::Put { value: generation.to_be_bytes().to_vec(), revision: stored.revision };
            match self.fact(&name, put).await {
                Err(problem) if problem.code == ErrorCode::Conflict => {}
                result => return result.map(drop),
            }
        }
    }
}
