//! A local copy of the keys with a prefix, which a list and a watch keep current.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    Applied, Code, Error, Item, Keyspace, Read, Version, WatchRequest,
    freshness::{Freshness, Probe},
    watch::{AbortOnDrop, Notification},
};

/// Interval of the probes that bound the staleness, and the pause after a failure.
const REFRESH: Duration = Duration::from_secs(1);
/// Time for which the start of a mirror waits through an outage.
const PATIENCE: Duration = Duration::from_secs(60);

/// All keys with a prefix, in this process's memory. Reads send no request, and continue during an outage, so check
/// [`staleness`](Mirror::staleness). It is cheap to clone, and stops when the last clone is dropped.
///
/// The changes of one shard's revision appear together. A transaction over several shards can appear in parts.
#[derive(Clone, Debug)]
pub struct Mirror {
    source: Arc<MirrorSource>,
    _task: Arc<AbortOnDrop>,
}

#[derive(Debug)]
struct MirrorSource {
    keyspace: Keyspace,
    prefix: Vec<u8>,
    request: WatchRequest,
    state: watch::Sender<MirrorState>,
}

#[derive(Debug, Default)]
struct MirrorState {
    items: BTreeMap<Bytes, Version>,
    freshness: Freshness,
    error: Option<Error>,
}

impl Keyspace {
    /// Loads the keys with this prefix, and keeps them current through failovers and compactions.
    ///
    /// # Errors
    /// If the keys cannot be listed. Temporary errors count only after 60 s.
    pub async fn mirror(&self, prefix: impl AsRef<[u8]>) -> Result<Mirror, Error> {
        let (prefix, state) = (prefix.as_ref().to_vec(), watch::Sender::new(MirrorState::default()));
        let request = self.watch_prefix(&prefix);
        let source = Arc::new(MirrorSource { keyspace: self.clone(), prefix, request, state });
        let until = self.client.now() + PATIENCE;
        while let Err(error) = source.load().await {
            if !error.is_temporary() || self.client.now() + REFRESH >= until {
                return Err(error);
            }
            sleep(REFRESH).await;
        }
        let own = Arc::clone(&source);
        let task = tokio::spawn(async move { tokio::join!(own.keep_current(), own.keep_probing()) });
        Ok(Mirror { source, _task: Arc::new(AbortOnDrop(task.abort_handle())) })
    }

    /// Reads all keys with this prefix, with their values, strongly and from one instant.
    ///
    /// # Errors
    /// If a page cannot be read.
    pub async fn scan(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<Item>, Error> {
        Ok(self.read_snapshot(prefix.as_ref()).await?.0)
    }

    async fn read_snapshot(&self, prefix: &[u8]) -> Result<(Vec<Item>, Probe), Error> {
        let began = self.client.now();
        let first = self.list(prefix).read(Read::Strong).snapshot().await?;
        let probe = Probe::of(began, &first)?;
        let (mut items, mut next) = (first.items, first.next);
        while let Some(cursor) = next {
            let page = self.list(prefix).read(Read::Strong).after(&cursor).at(&probe.position).await?;
            items.extend(page.items);
            next = page.next;
        }
        Ok((items, probe))
    }
}

impl Mirror {
    /// The content of a key, whose name includes the prefix.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Version> {
        self.source.state.borrow().items.get(key.as_ref()).cloned()
    }

    /// A copy of all keys.
    pub fn items(&self) -> BTreeMap<Bytes, Version> {
        self.source.state.borrow().items.clone()
    }

    /// The position that the keys reflect.
    pub fn position(&self) -> String {
        self.source.state.borrow().freshness.position().to_owned()
    }

    /// The mirror has every write that is older than this time. It is normally below 2 s.
    pub fn staleness(&self) -> Duration {
        let as_of = self.source.state.borrow().freshness.as_of();
        self.source.keyspace.client.now().saturating_sub(as_of.unwrap_or_default())
    }

    /// The last failure, until the mirror makes progress again. The mirror never gives up.
    pub fn error(&self) -> Option<Error> {
        self.source.state.borrow().error.clone()
    }

    /// Waits until the mirror has every write that was acknowledged before this call.
    ///
    /// # Errors
    /// If that takes longer than the client's deadline.
    pub async fn sync(&self) -> Result<(), Error> {
        let client = &self.source.keyspace.client;
        let (began, mut state) = (Some(client.now()), self.source.state.subscribe());
        let caught_up = async {
            self.source.probe().await?;
            drop(state.wait_for(|state| state.freshness.as_of() >= began).await);
            Ok(())
        };
        timeout(client.settings().deadline, caught_up).await.unwrap_or_else(|_| {
            let (detail, next_step) =
                ("the mirror has not caught up", "see the mirror's error, and try again");
            Err(Error::new(Code::DeadlineExceeded, Applied::NotApplied, detail, next_step))
        })
    }
}

impl MirrorSource {
    fn update(&self, change: impl FnOnce(&mut MirrorState)) {
        self.state.send_modify(|state| {
            let before = state.freshness.as_of();
            change(state);
            if state.freshness.as_of() > before {
                state.error = None;
            }
        });
    }

    async fn load(&self) -> Result<(), Error> {
        let (items, probe) = self.keyspace.read_snapshot(&self.prefix).await?;
        let entry = |Item { key, value, create_revision, mod_revision, version, .. }| {
            (key, Version::new(value.unwrap_or_default(), create_revision, mod_revision, version))
        };
        let items = items.into_iter().map(entry).collect();
        self.update(|state| {
            state.items = items;
            state.freshness.on_position(&probe.position);
            state.freshness.on_probe(probe);
        });
        Ok(())
    }

    async fn keep_current(&self) {
        let mut is_loaded = true;
        loop {
            let result = if is_loaded { self.follow().await } else { self.load().await };
            // After any other error than a temporary one, the position may be compacted or of a deleted keyspace.
            is_loaded = result.as_ref().err().is_none_or(|error| is_loaded && error.is_temporary());
            if let Err(error) = result {
                self.update(|state| state.error = Some(error));
                sleep(REFRESH).await;
            }
        }
    }

    async fn follow(&self) -> Result<(), Error> {
        let request = self.request.clone().after(self.state.borrow().freshness.position());
        let mut watch = request.await?;
        while let Some(notification) = watch.next_notification().await {
            let events = match notification? {
                Notification::Change(_, change) => change.events,
                Notification::Started { .. } | Notification::Progress(_) => Vec::new(),
            };
            self.update(|state| {
                for event in events {
                    match event.now {
                        Some(now) => state.items.insert(event.key, now),
                        None => state.items.remove(&event.key),
                    };
                }
                state.freshness.on_position(watch.position());
            });
        }
        Ok(())
    }

    async fn keep_probing(&self) {
        loop {
            sleep(REFRESH).await;
            if let Err(error) = self.probe().await {
                self.update(|state| state.error = Some(error));
            }
        }
    }

    async fn probe(&self) -> Result<(), Error> {
        let probe = Probe::take(&self.keyspace, &self.prefix).await?;
        self.update(|state| {
            if state.freshness.leaves_node(self.keyspace.client.now()) {
                self.request.leave.notify_waiters();
            }
            state.freshness.on_probe(probe);
        });
        Ok(())
    }
}
