//! The messages that one client has not received yet.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use redis::Reply;
use tokio::sync::Notify;

use super::{ALL_WAITING_BYTES_MAX, ClusterClient, MESSAGE_BYTES, WAITING_BYTES_MAX};

/// The subject of a message, which decides the permissions of its reader.
#[derive(Clone, Debug)]
pub(crate) enum Subject {
    /// A published message needs only its channel.
    Channel,
    /// An event needs its channel and its key.
    Key { keyspace: Arc<str>, key: Bytes },
    /// An invalidation was checked at the connection that redirected it.
    Cache,
}

#[derive(Debug)]
pub(crate) struct Mailbox {
    /// Set by the first subscription at the cluster port.
    pub(crate) cluster_client: OnceLock<ClusterClient>,
    waiting: Mutex<PendingMessages>,
    arrived: Notify,
    closed: Notify,
    /// Size of the messages in all mailboxes.
    all_bytes: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct PendingMessages {
    /// Messages, each with its counted size.
    messages: VecDeque<(Reply, Subject, usize)>,
    bytes: usize,
    /// Whether messages were dropped, so that the connection must end.
    is_closed: bool,
}

impl Mailbox {
    pub(super) fn new(all_bytes: Arc<AtomicUsize>) -> Mailbox {
        let (cluster_client, waiting, arrived, closed) = Default::default();
        Mailbox { cluster_client, waiting, arrived, closed, all_bytes }
    }

    pub(crate) fn push(&self, message: Reply, subject: &Subject, bytes: usize) {
        let mut waiting = self.waiting();
        if waiting.is_closed {
            return;
        }
        let bytes = bytes + MESSAGE_BYTES;
        let all_bytes = self.all_bytes.load(Ordering::Relaxed) + bytes;
        if waiting.bytes + bytes > WAITING_BYTES_MAX || all_bytes > ALL_WAITING_BYTES_MAX {
            return self.close_with(waiting);
        }
        self.all_bytes.fetch_add(bytes, Ordering::Relaxed);
        waiting.bytes += bytes;
        waiting.messages.push_back((message, subject.clone(), bytes));
        drop(waiting);
        self.arrived.notify_one();
    }

    /// Drops the waiting messages and all later messages.
    pub(super) fn close(&self) {
        self.close_with(self.waiting());
    }

    fn close_with(&self, mut waiting: MutexGuard<'_, PendingMessages>) {
        self.all_bytes.fetch_sub(waiting.bytes, Ordering::Relaxed);
        *waiting = PendingMessages { is_closed: true, ..PendingMessages::default() };
        self.closed.notify_one();
        self.arrived.notify_one();
    }

    /// Completes when there is a message, or when the mailbox is closed.
    pub(super) async fn arrived(&self) {
        let is_idle = |waiting: &PendingMessages| waiting.messages.is_empty() && !waiting.is_closed;
        while is_idle(&self.waiting()) {
            self.arrived.notified().await;
        }
    }

    pub(crate) async fn closed(&self) {
        while !self.waiting().is_closed {
            self.closed.notified().await;
        }
    }

    /// Takes the oldest messages, up to about this size; `None` if messages were dropped.
    pub(crate) fn take(&self, bytes_max: usize) -> Option<Vec<(Reply, Subject)>> {
        let mut waiting = self.waiting();
        if waiting.is_closed {
            return None;
        }
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some((message, subject, more)) = waiting.messages.pop_front()
        {
            taken.push((message, subject));
            bytes += more;
        }
        if bytes > 0 {
            waiting.bytes -= bytes;
            self.all_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        Some(taken)
    }

    fn waiting(&self) -> MutexGuard<'_, PendingMessages> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
