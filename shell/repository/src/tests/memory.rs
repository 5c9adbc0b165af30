//! A store in memory, which fails or pauses at a chosen operation.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Notify;

use super::PIECE_BYTES;
use crate::{
    Error, ErrorKind, Repository,
    store::{Folder, Object, Store},
};

/// The behaviour of the chosen operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It fails without an effect.
    Refused,
    /// It takes effect, and fails.
    Unanswered,
    /// It takes effect and fails. All later operations fail, as if the process were killed.
    Killed,
    /// It waits for [`Client::resume`].
    Paused,
}

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<(Folder, String), (Bytes, i64)>,
    pub now_ms: i64,
}

#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<Contents>>);

/// The connection of one process to a [`Memory`].
pub struct Client {
    memory: Memory,
    fault: Option<(usize, Fault)>,
    operations: Mutex<usize>,
    pub paused: Notify,
    pub resume: Notify,
}

impl Memory {
    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("not poisoned")
    }

    pub fn count(&self, folder: Folder) -> usize {
        self.contents().objects.keys().filter(|key| key.0 == folder).count()
    }

    pub fn repository(&self) -> Repository {
        self.connect(None).0
    }

    /// A repository whose operation with this number has a fault.
    pub fn connect(&self, fault: Option<(usize, Fault)>) -> (Repository, Arc<Client>) {
        let client = Arc::new(Client {
            memory: self.clone(),
            fault,
            operations: Mutex::new(0),
            paused: Notify::new(),
            resume: Notify::new(),
        });
        (Repository { store: client.clone(), location: "memory".into(), piece_bytes: PIECE_BYTES }, client)
    }
}

impl Client {
    pub fn has_reached_fault(&self) -> bool {
        self.fault.is_some_and(|(at, _)| *self.operations.lock().expect("not poisoned") > at)
    }

    async fn run<T>(&self, operation: impl FnOnce(&mut Contents) -> T) -> Result<T, Error> {
        let number = {
            let mut operations = self.operations.lock().expect("not poisoned");
            *operations += 1;
            *operations - 1
        };
        let failed = Error::new(ErrorKind::Unavailable, "the store failed", "none");
        match self.fault {
            Some((at, Fault::Refused)) if number == at => return Err(failed),
            Some((at, Fault::Killed)) if number > at => return Err(failed),
            Some((at, Fault::Unanswered | Fault::Killed)) if number == at => {
                operation(&mut self.memory.contents());
                return Err(failed);
            }
            Some((at, Fault::Paused)) if number == at => {
                self.paused.notify_one();
                self.resume.notified().await;
            }
            _ => {}
        }
        Ok(operation(&mut self.memory.contents()))
    }
}

#[async_trait]
impl Store for Client {
    async fn put(&self, folder: Folder, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.run(|contents| {
            contents.objects.insert((folder, name.to_owned()), (bytes, contents.now_ms));
        })
        .await
    }

    async fn get(&self, folder: Folder, name: &str, _: u64) -> Result<Option<Bytes>, Error> {
        self.run(|contents| contents.objects.get(&(folder, name.to_owned())).map(|found| found.0.clone()))
            .await
    }

    async fn list(&self, folder: Folder) -> Result<Vec<Object>, Error> {
        self.run(|contents| {
            let mut objects = Vec::new();
            for ((of, name), (bytes, written_ms)) in &contents.objects {
                if *of == folder {
                    objects.push(Object {
                        name: name.clone(),
                        bytes: bytes.len() as u64,
                        written_ms: *written_ms,
                    });
                }
            }
            objects
        })
        .await
    }

    async fn delete(&self, folder: Folder, name: &str) -> Result<(), Error> {
        self.run(|contents| {
            contents.objects.remove(&(folder, name.to_owned()));
        })
        .await
    }
}
