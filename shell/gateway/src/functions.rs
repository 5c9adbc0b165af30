//! The libraries of Redis' functions, which all keyspaces share.
//!
//! A function runs with the permissions of its caller. Only `root` may therefore change a library.

use std::collections::BTreeMap;

use access::Need;
use futures_util::future::BoxFuture;
use node::{Fact, FactOp, api::redis::FUNCTIONS_FACT};
use redis::Failure;
pub use redis::{Libraries, OnConflict};
use types::{ErrorCode, Problem};

use crate::NodeHandle;

/// Most attempts of a change. Each failed attempt has lost to another change.
const ATTEMPTS_MAX: usize = 64;

/// A change of the libraries.
pub type LibraryEdit<'a> = &'a (dyn Fn(Libraries) -> Result<Libraries, Failure> + Sync);

/// The libraries among these facts of the meta group.
///
/// # Errors
/// If this release cannot read them.
pub fn libraries_among(facts: &BTreeMap<String, Fact>) -> Result<Libraries, Problem> {
    facts.get(FUNCTIONS_FACT).map_or_else(|| Ok(Libraries::default()), libraries_in)
}

fn libraries_in(fact: &Fact) -> Result<Libraries, Problem> {
    Libraries::from_bytes(&fact.value).ok_or_else(|| {
        Problem::not_applied(
            ErrorCode::Unavailable,
            "this node cannot read the stored functions",
            "run quorate verify",
        )
    })
}

impl NodeHandle {
    /// The current revision of the libraries; 0 if there never were any.
    pub fn libraries_revision(&self) -> BoxFuture<'_, Result<u64, Problem>> {
        Box::pin(
            async move { Ok(self.running().access.ask(FUNCTIONS_FACT, FactOp::Revision).await?.revision) },
        )
    }

    /// The current libraries, with their revision. The API checks who may see their texts.
    pub fn libraries(&self) -> BoxFuture<'_, Result<(Libraries, u64), Problem>> {
        Box::pin(async move {
            let fact = self.running().access.ask(FUNCTIONS_FACT, FactOp::Get).await?;
            Ok((libraries_in(&fact)?, fact.revision))
        })
    }

    /// Changes the libraries atomically. The inner error is that of `edit`. Applications load their libraries at each
    /// start, so only a difference needs the permission.
    pub fn change_libraries<'a>(
        &'a self,
        action: &'a str,
        edit: LibraryEdit<'a>,
    ) -> BoxFuture<'a, Result<Result<(), Failure>, Problem>> {
        Box::pin(async move {
            let mut attempts = 1;
            loop {
                let (old, revision) = self.libraries().await?;
                let value = match edit(old.clone()) {
                    Ok(new) if new != old => new.to_bytes(),
                    result => return Ok(result.map(drop)),
                };
                if attempts == 1 {
                    self.check_admin(&[Need::Root], action).await?;
                }
                match self.running().access.ask(FUNCTIONS_FACT, FactOp::Put { value, revision }).await {
                    Err(Problem { current_revision: Some(_), .. }) if attempts < ATTEMPTS_MAX => {
                        attempts += 1
                    }
                    stored => return stored.map(|_| Ok(())),
                }
            }
        })
    }
}
