//! Reads of more keys than one request holds. All requests of a call share its deadline.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::IntoFuture,
    time::Duration,
};

use bytes::Bytes;
use serde_json::json;

use crate::{
    Applied, Client, Code, Entry, Error, Guarantee, Item, Keyspace, Page, Read, ReadCall, answers,
    api::{
        binary::Text,
        limits::RANGE_ITEMS_MAX,
        pipeline::{KEYS_MAX, PipelineRead},
    },
    calls::CallFuture,
    outgoing::Outgoing,
};

/// A read of several independent keys, which is sent when it is awaited. It returns an entry for each key, in the
/// given order.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct GetMany {
    keyspace: Keyspace,
    keys: Vec<Bytes>,
    read: Option<Read>,
    deadline: Option<Duration>,
}

impl Keyspace {
    /// Reads any number of keys, with one request for up to 1,024 keys and 4 MiB. Each key is read independently; a
    /// [transaction](Keyspace::transaction) reads keys at one instant.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> GetMany {
        let keys = keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        GetMany { keyspace: self.clone(), keys, read: None, deadline: None }
    }
}

impl GetMany {
    /// Sets the consistency level.
    pub fn read(self, read: Read) -> GetMany {
        GetMany { read: Some(read), ..self }
    }

    /// Sets the time limit of the call with all its requests.
    pub fn deadline(self, deadline: Duration) -> GetMany {
        GetMany { deadline: Some(deadline), ..self }
    }

    /// A node's refusal of large keys or values has no reason of its own, so each refused request is halved.
    async fn send(self) -> Result<Vec<Entry>, Error> {
        let (time_left, mut found) = (countdown(&self.keyspace.client, self.deadline), BTreeMap::new());
        let distinct = Vec::from_iter(BTreeSet::from_iter(&self.keys));
        let (mut keys, mut count_max) = (distinct.as_slice(), KEYS_MAX);
        while !keys.is_empty() {
            let (step, rest) = keys.split_at(count_max.min(keys.len()));
            let get = Vec::from_iter(step.iter().map(|key| Text(key.to_vec())));
            let call = self.keyspace.pipeline_json(json!({"get": get}).to_string()).deadline(time_left());
            match self.read.into_iter().fold(call, ReadCall::read).await {
                Ok(answer) => {
                    found.extend(answer.steps.into_iter().flatten().map(keyed_entry));
                    keys = rest;
                }
                Err(error) if error.code() == Code::InvalidArgument && step.len() > 1 => {
                    count_max = step.len() / 2
                }
                Err(error) => return Err(error),
            }
        }
        let entries: Option<_> = self.keys.iter().map(|key| found.get(key).cloned()).collect();
        entries.ok_or_else(|| Error::misread(Applied::NotApplied, "not a result for each key"))
    }
}

impl IntoFuture for GetMany {
    type Output = Result<Vec<Entry>, Error>;
    type IntoFuture = CallFuture<Vec<Entry>>;

    fn into_future(self) -> CallFuture<Vec<Entry>> {
        Box::pin(self.send())
    }
}

fn keyed_entry(PipelineRead { item, receipt }: PipelineRead) -> (Bytes, Entry) {
    let Item { key, value, create_revision, mod_revision, version, .. } = item;
    (key, Entry { value, create_revision, mod_revision, version, receipt })
}

/// Joins a node's pages to one page of up to `limit` keys. The pages of a strong list show the state of the first.
pub(crate) fn list_in_pages(client: Client, outgoing: Outgoing, limit: u32) -> CallFuture<Page> {
    Box::pin(async move {
        let time_left = countdown(&client, outgoing.deadline);
        let call = |wanted: u32| {
            let call = ReadCall::<Page>::new(client.clone(), outgoing.clone(), answers::json);
            call.limit(wanted.min(RANGE_ITEMS_MAX)).deadline(time_left())
        };
        let mut page = call(limit).await?;
        let has_revision = outgoing.query.iter().any(|(name, _)| *name == "revision");
        let is_strong = page.receipt.delivered == Guarantee::Linearizable;
        let position = page.position.clone().filter(|_| is_strong && !has_revision);
        loop {
            let wanted = limit.saturating_sub((page.items.len() + page.folders.len()) as u32);
            let Some(next) = page.next.as_ref().filter(|_| wanted > 0) else { return Ok(page) };
            let more = position.as_deref().into_iter().fold(call(wanted).after(next), ReadCall::at).await?;
            page.items.extend(more.items);
            page.folders.extend(more.folders);
            // A node's digest does not cover the joined page.
            (page.next, page.digest) = (more.next, None);
        }
    })
}

/// Returns a function for the time that is left of a call which begins now.
fn countdown(client: &Client, deadline: Option<Duration>) -> impl Fn() -> Duration {
    let until = client.now().saturating_add(deadline.unwrap_or(client.settings().deadline));
    move || until.saturating_sub(client.now())
}
