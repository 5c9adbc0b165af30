//! A transaction as a function. Its reads become compares, and its writes wait in memory. The commit applies the writes
//! only if all reads are still true, so the function takes effect as if it had run at that instant.

mod call;
mod range;
mod run;
mod turns;

pub(crate) use call::StepTransaction;
pub use call::TransactionOptions;
pub use range::KeyRange;
pub(crate) use turns::Turns;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue};

use crate::{
    Applied, Code, Error, Guarantee, Keyspace, Read, ReadCall, Receipt,
    api::limits::{RANGE_ITEMS_MAX, TXN_LIST_MAX},
    client::lock,
    runs::{Function, NewRun},
    streams::{Batch, DueTime, Group, IfWaiting, NewRecord, Recurrence},
    txn::{self, Done},
};
use call::Admission;
use range::{Bounds, successor};
use run::{Expiry, ReadsAndWrites, Write};

/// Most keys that a node compares in ranges.
const RANGE_KEYS_MAX: usize = 100_000;

/// One run of the function of [`Keyspace::transaction`]. Reads see the run's own writes. Every method fails once the
/// function has returned.
#[derive(Clone, Debug)]
pub struct Transaction {
    keyspace: Keyspace,
    admission: Arc<Admission>,
    run: Arc<Mutex<Option<ReadsAndWrites>>>,
}

impl Transaction {
    /// The value of a key, if the key exists.
    ///
    /// # Errors
    /// If the read fails, or cannot be guarded.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let key = key.as_ref();
        if !self.with(|run| run.knows(key))? {
            self.load(key).await?;
        }
        self.with(|run| run.value(key))?
    }

    /// The values of several keys, in their order. This needs one request, or several beyond 4 MiB.
    ///
    /// # Errors
    /// As for [`Transaction::get`].
    pub async fn get_many(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        let missing: BTreeSet<&[u8]> =
            self.with(|run| keys.iter().map(AsRef::as_ref).filter(|key| !run.knows(key)).collect())?;
        let missing = Vec::from_iter(missing);
        self.load_many(&missing).await?;
        self.with(|run| keys.iter().map(|key| run.value(key.as_ref())).collect())?
    }

    /// Like [`Keyspace::expiry`]. It includes the run's own writes.
    ///
    /// # Errors
    /// As for [`Transaction::get`], and after the run's own [`Transaction::put_for`], whose time begins at the commit.
    pub async fn expiry(&self, key: impl AsRef<[u8]>) -> Result<Option<SystemTime>, Error> {
        let key = key.as_ref();
        match self.with(|run| run.expiry(key))? {
            Expiry::Never => return Ok(None),
            Expiry::After(_) => {
                let detail = "the expiry of the function's own put is not known before the commit";
                return Err(Error::invalid(detail, "read the expiry before the put"));
            }
            Expiry::Kept => {}
        }
        if !self.with(|run| run.reads.contains_key(key))? {
            self.load(key).await?;
        }
        self.read(&|other| other == key, self.keyspace.expiry(key)).await
    }

    /// The keys with a prefix, and their values. A key that another client adds is a conflict too.
    ///
    /// # Errors
    /// If the read fails, or has more keys than a transaction can guard: 100,000.
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        Ok(self.range(KeyRange::prefix(prefix)).await?.into_iter().collect())
    }

    /// Like [`Transaction::list`], with bounds, a limit and an order.
    ///
    /// # Errors
    /// As for [`Transaction::list`].
    pub async fn range(&self, range: KeyRange) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let (mut bounds, limit) = (range.bounds.clone(), range.limit.unwrap_or(usize::MAX));
        if limit == 0 {
            return Err(Error::invalid("the limit of a range is 0", "pass at least 1"));
        }
        if !bounds.is_empty() && !self.with(|run| run.listed.iter().any(|listed| listed.covers(&bounds)))? {
            let count = limit.saturating_add(self.with(|run| run.deletes_in(&bounds))?);
            bounds = self.load_range(&range, count).await?;
        }
        let mut items = self.with(|run| run.items(&bounds))??;
        if range.is_descending {
            items.reverse();
        }
        items.truncate(limit);
        Ok(items)
    }

    /// Sets a key at the commit, and removes its expiry.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.replace(key.as_ref(), value.as_ref(), Expiry::Never)
    }

    /// Sets a key at the commit, and lets it expire after `ttl`.
    pub fn put_for(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<(), Error> {
        self.replace(key.as_ref(), value.as_ref(), Expiry::After(ttl))
    }

    /// Sets a key at the commit, and keeps its expiry or lease.
    pub fn put_keeping_ttl(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.replace(key.as_ref(), value.as_ref(), Expiry::Kept)
    }

    /// Adds to a key's decimal number at the commit. That causes no conflict, unless the run reads the key too.
    pub fn increment(&self, key: impl AsRef<[u8]>, by: i64) -> Result<(), Error> {
        self.with(|run| run.write(key.as_ref(), Write::Increment(by)))?
    }

    /// Removes a key at the commit.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.with(|run| run.write(key.as_ref(), Write::Delete))?
    }

    /// Appends a record to a stream at the commit.
    pub fn append(&self, stream: &str, record: NewRecord) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::append(stream, record)))
    }

    /// Stores a delayed record under a name at the commit, like [`txn::put_delayed`].
    pub fn put_delayed(
        &self,
        stream: &str,
        name: &str,
        record: NewRecord,
        if_waiting: IfWaiting,
    ) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::put_delayed(stream, name, record, if_waiting)))
    }

    /// Gives a delayed record another time at the commit, if the record still waits then.
    pub fn move_delayed(&self, stream: &str, id: impl Into<String>, due: DueTime) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::move_delayed(stream, id, due)))
    }

    /// Removes a delayed record at the commit, if the record still waits then. To learn whether it did, pass
    /// [`txn::cancel_delayed`] to [`Keyspace::transact`] instead.
    pub fn cancel_delayed(&self, stream: &str, id: impl Into<String>) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::cancel_delayed(stream, id)))
    }

    /// Creates or replaces a schedule at the commit, like [`txn::put_schedule`].
    pub fn put_schedule(
        &self,
        stream: &str,
        name: &str,
        recurrence: Recurrence,
        record: NewRecord,
    ) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::put_schedule(stream, name, recurrence, record)))
    }

    /// Removes a schedule at the commit, if it exists then.
    pub fn delete_schedule(&self, stream: &str, name: &str) -> Result<(), Error> {
        self.with(|run| run.on_streams.push(txn::delete_schedule(stream, name)))
    }

    /// Starts a run of a durable function at the commit, unless a run has its ID then.
    pub fn start(&self, function: &Function, new_run: NewRun) -> Result<(), Error> {
        if function.keyspace.name() != self.keyspace.name() {
            let next_step = "run the transaction in the durable function's keyspace";
            return Err(Error::invalid("the durable function belongs to another keyspace", next_step));
        }
        self.with(|run| run.on_streams.push(txn::start(function.name(), new_run)))
    }

    /// Commits polled records with the function's writes, so that they take effect exactly once. If the group's offset
    /// has moved since the poll, the transaction fails with [`Code::Conflict`](crate::Code::Conflict).
    pub fn commit_batch(&self, group: &Group, batch: &Batch) -> Result<(), Error> {
        if group.keyspace.name() != self.keyspace.name() {
            let next_step = "run the function in the group's keyspace";
            return Err(Error::invalid("the group belongs to another keyspace", next_step));
        }
        let (unmoved, commit) = group.guarded_commit(batch);
        self.with(|run| {
            run.offset_guards.push(unmoved);
            run.on_streams.push(commit);
        })
    }

    /// Finishes a job with the function's writes, so that they take effect exactly once. If the job is finished, or
    /// another worker has taken it, the transaction fails with [`Code::Fenced`](crate::Code::Fenced).
    pub fn ack(&self, job: &crate::jobs::Job) -> Result<(), Error> {
        if job.group().keyspace.name() != self.keyspace.name() {
            let next_step = "run the function in the job's keyspace";
            return Err(Error::invalid("the job belongs to another keyspace", next_step));
        }
        self.with(|run| run.on_streams.push(txn::ack(job)))
    }

    async fn load(&self, key: &[u8]) -> Result<(), Error> {
        let entry = self.read(&|other| other == key, self.keyspace.get(key)).await?;
        self.check_final(&entry.receipt)?;
        self.with(|run| run.note(Bytes::copy_from_slice(key), entry.value, entry.mod_revision))
    }

    /// Reads sorted keys. A node's refusal of a large read has no reason of its own, so each refused chunk is halved.
    async fn load_many(&self, mut keys: &[&[u8]]) -> Result<(), Error> {
        let mut size = TXN_LIST_MAX;
        while !keys.is_empty() {
            let (chunk, rest) = keys.split_at(size.min(keys.len()));
            let gets: Vec<txn::Operation> = chunk.iter().map(txn::get).collect();
            let call = self.keyspace.reading_txn(&[], gets).read(Read::Strong);
            self.with(|run| run.requests += 1)?;
            let result = self
                .admission
                .read(&|key| chunk.binary_search_by(|own| <[u8] as Ord>::cmp(own, key)).is_ok(), call)
                .await;
            match result {
                Ok(answer) => {
                    self.note_gets(chunk, answer)?;
                    keys = rest;
                }
                Err(error) if error.code() == Code::InvalidArgument && chunk.len() > 1 => {
                    size = chunk.len() / 2
                }
                Err(error) => return Err(self.fail(error)),
            }
        }
        Ok(())
    }

    fn note_gets(&self, keys: &[&[u8]], answer: txn::Transacted) -> Result<(), Error> {
        self.check_final(&answer.receipt)?;
        let mut results = answer.done.into_iter();
        for key in keys {
            let Some(Done::Get { item }) = results.next() else {
                return Err(self.fail(Error::misread(Applied::NotApplied, "not a result for each key")));
            };
            let (value, mod_revision) =
                item.map_or((None, 0), |found| (Some(found.value), found.mod_revision));
            self.with(|run| run.note(Bytes::copy_from_slice(key), value, mod_revision))?;
        }
        Ok(())
    }

    /// Reads up to `count` keys. Returns the part of the range that is then known and guarded.
    async fn load_range(&self, range: &KeyRange, count: usize) -> Result<Bounds, Error> {
        let (mut items, mut bounds) = (Vec::new(), range.bounds.clone());
        let (mut cursor, mut digest) = (String::new(), "0".to_owned());
        while items.len() < count {
            let limit = (count - items.len()).min(RANGE_ITEMS_MAX as usize);
            let mut call = self.keyspace.list(&range.prefix).limit(limit as u32);
            call = call.start(&bounds.start).end(&bounds.end).after(&cursor);
            call.outgoing.query.retain(|(_, value)| !value.is_empty());
            let header = HeaderValue::try_from(digest).ok();
            call.outgoing
                .headers
                .extend(header.map(|value| (HeaderName::from_static("quorate-digest"), value)));
            let call = if range.is_descending { call.descending() } else { call };
            let page = self.read(&|key| bounds.contains(key), call).await?;
            self.check_final(&page.receipt)?;
            items.extend(page.items);
            let unguarded = || self.fail(Error::misread(Applied::NotApplied, "the page has no digest"));
            digest = page.digest.ok_or_else(unguarded)?;
            if items.len() > RANGE_KEYS_MAX {
                let detail = format!("a transaction cannot guard more than {RANGE_KEYS_MAX} keys");
                return Err(self.fail(Error::invalid(detail, "read a range with bounds or a limit")));
            }
            let Some(next) = page.next else { break };
            cursor = next;
        }
        match items.last().filter(|_| items.len() >= count) {
            Some(last) if range.is_descending => bounds.start = last.key.to_vec(),
            Some(last) => bounds.end = successor(&last.key),
            None => {}
        }
        self.with(|run| run.note_range(bounds.clone(), items, digest))?;
        Ok(bounds)
    }

    async fn read<T: Send + 'static>(
        &self,
        keys: turns::KeyFilter<'_>,
        call: ReadCall<T>,
    ) -> Result<T, Error> {
        self.with(|run| run.requests += 1)?;
        self.admission.read(keys, call.read(Read::Strong)).await.map_err(|error| self.fail(error))
    }

    /// Refuses a read whose revisions prove nothing, such as a provisional one.
    fn check_final(&self, receipt: &Receipt) -> Result<(), Error> {
        if receipt.delivered == Guarantee::Linearizable {
            return Ok(());
        }
        let detail = "a transaction cannot guard a read that is not linearizable";
        Err(self.fail(Error::invalid(detail, "try again once the node reaches a majority")))
    }

    fn fail(&self, error: Error) -> Error {
        if let Some(run) = lock(&self.run).as_mut() {
            run.failure = Some(error.clone());
        }
        error
    }

    fn replace(&self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<(), Error> {
        self.with(|run| run.write(key, Write::Put(Bytes::copy_from_slice(value), expiry)))?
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
