//! Latency histograms by API and keyspace. Only an existing keyspace has them, so clients cannot create series.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use access::Api;
use host::run::NodeView;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
    registry::Unit,
};

use super::{BUCKETS, FIRST_BUCKET_US, Latencies};

/// Number of keyspaces that a thread finds without a lock.
const CACHED: usize = 64;
/// The owner of a deleted keyspace's histograms.
const NO_OWNER: u64 = 0;

thread_local! {
    static CACHE: RefCell<[Option<Arc<KeyspaceLatencies>>; CACHED]> = const { RefCell::new([const { None }; CACHED]) };
}

/// The histograms of one keyspace.
#[derive(Debug)]
pub(super) struct KeyspaceLatencies {
    name: String,
    /// The ID of the table that lists them.
    owner: AtomicU64,
    pub(super) by_api: [Latencies; Api::ALL.len()],
}

/// The histograms of all keyspaces. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct LatencyTable {
    /// Distinguishes the nodes of one process.
    id: u64,
    view: NodeView,
    keyspaces: Arc<Mutex<BTreeMap<String, Arc<KeyspaceLatencies>>>>,
}

impl LatencyTable {
    pub(super) fn new(view: NodeView) -> LatencyTable {
        static NEXT_ID: AtomicU64 = AtomicU64::new(NO_OWNER + 1);
        LatencyTable { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), view, keyspaces: Arc::default() }
    }

    /// The histograms of a keyspace, if it exists.
    pub(super) fn of(&self, name: &str) -> Option<Arc<KeyspaceLatencies>> {
        let (first, last) = (*name.as_bytes().first()?, *name.as_bytes().last()?);
        let place = (9 * name.len() + 5 * usize::from(first) + usize::from(last)) % CACHED;
        CACHE.with_borrow_mut(|cache| match &mut cache[place] {
            Some(known) if known.owner.load(Ordering::Relaxed) == self.id && known.name == name => {
                Some(known.clone())
            }
            slot => Some(slot.insert(self.find_or_add(name)?).clone()),
        })
    }

    #[cold]
    fn find_or_add(&self, name: &str) -> Option<Arc<KeyspaceLatencies>> {
        if let Some(known) = self.keyspaces().get(name) {
            return Some(known.clone());
        }
        self.view.contract(name)?;
        self.drop_deleted();
        let new =
            KeyspaceLatencies { name: name.to_owned(), owner: self.id.into(), by_api: Default::default() };
        Some(self.keyspaces().entry(name.to_owned()).or_insert(Arc::new(new)).clone())
    }

    fn drop_deleted(&self) {
        self.keyspaces().retain(|name, latencies| {
            let exists = self.view.contract(name).is_some();
            if !exists {
                latencies.owner.store(NO_OWNER, Ordering::Relaxed);
            }
            exists
        });
    }

    fn keyspaces(&self) -> MutexGuard<'_, BTreeMap<String, Arc<KeyspaceLatencies>>> {
        self.keyspaces.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collector for LatencyTable {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        self.drop_deleted();
        let keyspaces = self.keyspaces().clone();
        let help = "Time from a request's admission to its result or cancellation, without requests that wait for a \
             lock or records. Pipelined Redis commands can share a request. Only existing keyspaces have \
             series, from an API's first request on. Labels: api, keyspace";
        let mut family = encoder.encode_descriptor(
            "keyspace_request",
            help,
            Some(&Unit::Seconds),
            MetricType::Histogram,
        )?;
        let ends =
            (0..BUCKETS - 1).map(|index| (FIRST_BUCKET_US << index) as f64 / 1e6).chain([f64::INFINITY]);
        for (name, latencies) in &keyspaces {
            for api in Api::ALL {
                let (sum_us, counts) = latencies.by_api[api as usize].read();
                let count @ 1.. = counts.iter().sum::<u64>() else { continue };
                let buckets: Vec<(f64, u64)> = ends.clone().zip(counts).collect();
                let labels = [("api", api.name()), ("keyspace", name.as_str())];
                family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                    sum_us as f64 / 1e6,
                    count,
                    &buckets,
                    None,
                )?;
            }
        }
        Ok(())
    }
}
