//! A transaction as a function. Its reads become compares, and its writes wait in memory. The commit applies the writes
//! only if all reads are still true, so the function takes effect as if it had run at that instant.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use http::Method;

use crate::{
    Applied, Code, Error, Guarantee, Keyspace, Read, ReadCall, Receipt, answers,
    api::limits::TXN_LIST_MAX,
    client::lock,
    outgoing::Class,
    streams::NewRecord,
    txn::{self, Compare, Operation, Transacted},
};

/// Default time in which conflicts repeat a function.
const RETRY: Duration = Duration::from_secs(30);

/// One run of the function of [`Keyspace::transaction`]. Reads see the run's own writes. Every method fails once the
/// function has returned.
#[derive(Clone, Debug)]
pub struct Transaction {
    keyspace: Keyspace,
    run: Arc<Mutex<Option<ReadsAndWrites>>>,
}

#[derive(Debug, Default)]
struct ReadsAndWrites {
    /// The value of each key at its first read.
    reads: BTreeMap<Bytes, Option<Bytes>>,
    listed: BTreeSet<Vec<u8>>,
    guards: Vec<Compare>,
    writes: BTreeMap<Bytes, (Option<Bytes>, Operation)>,
    appends: Vec<Operation>,
    /// The error of a read. That read has no guard, so the run fails even if the function ignores the error.
    failure: Option<Error>,
}

impl Keyspace {
    /// Runs a function as one strictly serializable transaction, and returns its result. After a conflict, the function
    /// runs again, so it must have no other effects. If it returns an error, nothing is written.
    ///
    /// # Errors
    /// The function's error, or [`Code::Conflict`] after 30 s of conflicts. If the commit's outcome is unknown, the
    /// function took effect at most once, and is not repeated.
    pub async fn transaction<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        function: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        self.transaction_within(RETRY, function).await
    }

    /// Like [`Keyspace::transaction`], but no run begins after the time `retry`.
    ///
    /// # Errors
    /// As for [`Keyspace::transaction`].
    pub async fn transaction_within<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        retry: Duration,
        mut function: impl FnMut(Transaction) -> F,
    ) -> Result<T, E> {
        let (until, mut runs) = (self.client.now().saturating_add(retry), 0);
        loop {
            let shared = Arc::new(Mutex::new(Some(ReadsAndWrites::default())));
            let result = function(Transaction { keyspace: self.clone(), run: Arc::clone(&shared) }).await;
            let run = lock(&shared).take().unwrap_or_default();
            // An error may come from reads that never held together, so it counts only if they still hold.
            if run.commit(self, result.is_ok()).await? {
                return result;
            }
            runs += 1;
            let pause = self.client.settings().backoff.pause(runs, fastrand::f64());
            if self.client.now() + pause >= until {
                let detail = format!("other writes changed the transaction's reads in each of {runs} runs");
                let next_step = "try again, or read fewer keys that change often";
                return Err(Error::new(Code::Conflict, Applied::NotApplied, detail, next_step).into());
            }
            tokio::time::sleep(pause).await;
        }
    }
}

impl Transaction {
    /// The value of a key, if the key exists.
    ///
    /// # Errors
    /// If the read fails, or cannot be guarded.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let key = key.as_ref();
        if let Some(known) = self.with(|run| run.value(key))? {
            return Ok(known);
        }
        let entry =
            self.guardable(self.keyspace.get(key).read(Read::Strong).await, |entry| &entry.receipt)?;
        self.with(|run| {
            run.note(Bytes::copy_from_slice(key), entry.value, entry.mod_revision);
            run.value(key).flatten()
        })
    }

    /// The keys with a prefix, and their values. A key that another client adds is a conflict too.
    ///
    /// # Errors
    /// If the read fails, or has more than the 511 keys that a transaction can guard.
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        let prefix = prefix.as_ref();
        let (mut call, mut gap_start) = (self.keyspace.list(prefix).without_snapshot(), prefix.to_vec());
        while !self.with(|run| run.listed.contains(prefix))? {
            let page = self.guardable(call.read(Read::Strong).await, |page| &page.receipt)?;
            call = self.keyspace.list(prefix).after(page.next.as_deref().unwrap_or_default());
            self.with(|run| {
                // Shards count their revisions separately, so only a compare of each gap finds every new key.
                for item in page.items {
                    run.guards.push(txn::empty_range(&gap_start, &item.key));
                    gap_start = [&item.key[..], &[0]].concat();
                    run.note(item.key, item.value, item.mod_revision);
                }
                if page.next.is_none() {
                    run.guards.push(txn::empty_range(&gap_start, &end_of(prefix)));
                    run.listed.insert(prefix.to_vec());
                }
            })?;
        }
        self.with(|run| {
            let keys = run.reads.keys().chain(run.writes.keys()).filter(|key| key.starts_with(prefix));
            keys.filter_map(|key| Some((key.clone(), run.value(key)??))).collect()
        })
    }

    /// Sets a key at the commit.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.write(key.as_ref(), Some(value.as_ref()), txn::put(&key, &value))
    }

    /// Sets a key at the commit, and lets it expire after `ttl`.
    pub fn put_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), Error> {
        self.write(key.as_ref(), Some(value.as_ref()), txn::put_for(&key, &value, ttl))
    }

    /// Removes a key at the commit.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.write(key.as_ref(), None, txn::delete(&key))
    }

    /// Appends a record to a stream at the commit.
    pub fn append(&self, stream: &str, record: NewRecord) -> Result<(), Error> {
        self.with(|run| run.appends.push(txn::append(stream, record)))
    }

    fn guardable<T>(&self, read: Result<T, Error>, receipt: fn(&T) -> &Receipt) -> Result<T, Error> {
        let read = read.and_then(|found| check_final(receipt(&found)).map(|()| found));
        if let Err(error) = &read {
            self.with(|run| run.failure = Some(error.clone()))?;
        }
        read
    }

    fn write(&self, key: &[u8], value: Option<&[u8]>, operation: Operation) -> Result<(), Error> {
        let write = (value.map(Bytes::copy_from_slice), operation);
        self.with(|run| run.writes.insert(Bytes::copy_from_slice(key), write)).map(drop)
    }

    fn with<T>(&self, step: impl FnOnce(&mut ReadsAndWrites) -> T) -> Result<T, Error> {
        let mut run = lock(&self.run);
        let ended =
            || Error::invalid("the transaction's function has returned", "use it only in the function");
        let run = run.as_mut().ok_or_else(ended)?;
        let result = step(run);
        run.check().map(|()| result)
    }
}

impl ReadsAndWrites {
    /// The key's value in this run; `None` if the run has neither read nor written the key.
    fn value(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.writes.get(key).map(|(value, _)| value).or_else(|| self.reads.get(key)).cloned()
    }

    fn note(&mut self, key: Bytes, value: Option<Bytes>, mod_revision: u64) {
        self.reads.entry(key).or_insert_with_key(|key| {
            self.guards.push(txn::unchanged(key, mod_revision));
            value
        });
    }

    fn check(&self) -> Result<(), Error> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if self.guards.len() <= TXN_LIST_MAX {
            return Ok(());
        }
        let detail = format!("the transaction's reads need more than {TXN_LIST_MAX} compares");
        Err(Error::invalid(detail, "read fewer keys: a get needs one compare, and a listed key two"))
    }

    /// Returns whether the reads still held.
    async fn commit(self, keyspace: &Keyspace, may_write: bool) -> Result<bool, Error> {
        self.check()?;
        let writes = self.writes.into_values().map(|(_, operation)| operation).chain(self.appends);
        let writes: Vec<Operation> = if may_write { writes.collect() } else { Vec::new() };
        if !writes.is_empty() {
            return Ok(keyspace
                .transact(self.guards, writes, [])
                .await
                .map_err(Error::of_function)?
                .succeeded);
        }
        if self.guards.len() <= 1 {
            return Ok(true);
        }
        let compares =
            keyspace.outgoing(Class::Read, Method::POST, "txn").json(&txn::document(self.guards, [], []));
        let call = ReadCall::<Transacted>::new(keyspace.client.clone(), compares, answers::json);
        Ok(call.read(Read::Strong).await?.succeeded)
    }
}

/// Refuses a read whose revisions prove nothing, such as a provisional one.
fn check_final(receipt: &Receipt) -> Result<(), Error> {
    if receipt.delivered == Guarantee::Linearizable {
        return Ok(());
    }
    let detail = "a transaction cannot guard a read that is not linearizable";
    Err(Error::invalid(detail, "try again once the node reaches a majority"))
}

/// The first key after all keys with a prefix; empty if there is none.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
    last.map_or_else(Vec::new, |last| [&prefix[..last], &[prefix[last] + 1]].concat())
}
