//! Refuses a rewind that would empty a protected keyspace. A node sees only a few of its keys in each request.

use cli_support::{
    client::{Call, CallError},
    failure::Failure,
};
use types::ErrorCode;

use super::{Cursor, Rewinder, ShardSpan};

impl Rewinder<'_> {
    /// Fails if the keyspace is protected, and none of its keys existed at the earlier revision or is outside the prefix.
    pub(super) async fn check_protection(&self) -> Result<(), Failure> {
        let (client, name) = (self.args.connection.client()?, self.keyspace.name());
        let is_refused = async {
            let protections = client.protections().send().await?.into_result().protections;
            let is_protected = protections.iter().any(|it| it.keyspace == name && it.stream.is_none());
            Ok::<bool, CallError>(is_protected && self.has_only_later_keys().await?)
        };
        match is_refused.await {
            Ok(true) => {
                let message = format!(
                    "the rewind would delete all keys of keyspace {name}, which is protected; nothing was changed"
                );
                let step = format!("choose a later point, or run `quorate keyspace unprotect {name}`");
                Err(Failure { code: Some(ErrorCode::Protected.name().to_owned()), ..Failure::error(message) }
                    .next(step))
            }
            // A user with only a part of the keyspace may delete that part.
            Err(error) if !error.is_denial() => Err(super::revisions::unreadable(error)),
            _ => Ok(()),
        }
    }

    async fn has_only_later_keys(&self) -> Result<bool, CallError> {
        // The keys can be counted only at the newest revisions.
        let spans = self.spans.iter().map(|span| ShardSpan { from: None, ..*span }).collect();
        let (mut newest, mut cursor, mut later) = (Rewinder { spans, ..self.clone() }, Cursor::default(), 0);
        while let Some((_, items)) = newest.page(&mut cursor).await? {
            later += items.iter().filter(|item| item.earlier.is_none()).count();
        }
        let first_page = || self.keyspace.list("").without_values().read(quorate::Read::Strong);
        let (mut call, mut keys) = (first_page(), 0);
        loop {
            let page = call.send().await?.into_result();
            keys += page.items.len();
            match page.next {
                Some(next) if keys <= later => call = first_page().after(&next),
                _ => return Ok((1..=later).contains(&keys)),
            }
        }
    }
}
