//! Sends the invalidations of a connection with `CLIENT TRACKING ON`.
//!
//! An invalidation follows the reply to the read that it concerns, also if it is redirected. It must not wait for a
//! slow command, though, so the client then gets an invalidation of everything in between.

use std::{future::pending, io, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use redis::{Protocol, Reply};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::{sleep, timeout},
};

use super::{Connection, LINGER, read_ahead::ReadAhead};
use crate::{
    RedisApi,
    changes::Tracker,
    clients::{ClientEntry, invalidation},
};

/// Longest time for which an invalidation waits for a running command.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The way of a connection's invalidations to its client.
pub(super) struct Outlet {
    api: RedisApi,
    tracker: Arc<Tracker>,
    entry: Arc<ClientEntry>,
    protocol: Protocol,
}

impl Outlet {
    /// Forwards redirected invalidations, and returns the messages for the connection itself.
    fn route(&self, contents: Vec<Reply>) -> Reply {
        let messages = match self.tracker.redirect() {
            None => contents.into_iter().map(invalidation).collect(),
            Some(id) => {
                match contents.is_empty() || self.entry.forward_invalidations(&self.api, id, contents) {
                    true => Vec::new(),
                    false => {
                        vec![Reply::Push(vec![Reply::text("tracking-redir-broken"), Reply::Int(id as i64)])]
                    }
                }
            }
        };
        // RESP2 cannot tell such a message from a reply.
        Reply::Several(if self.protocol == Protocol::Three { messages } else { Vec::new() })
    }
}

/// Awaits commands whose replies are not written meanwhile. Those that wait for a reshard end with their client.
pub(super) async fn without_delay<T>(
    outlet: Option<Box<Outlet>>,
    stream: &mut ReadAhead<impl AsyncRead + AsyncWrite + Unpin>,
    mut commands: Pin<&mut impl Future<Output = T>>,
) -> io::Result<T> {
    loop {
        let overdue = async {
            let Some(outlet) = &outlet else { return pending().await };
            outlet.tracker.arrived().await;
            sleep(DELAY_MAX).await;
            outlet
        };
        let outlet = tokio::select! {
            biased;
            result = &mut commands => return Ok(result),
            () = gateway::abandoned(stream.closed()) => return Err(io::ErrorKind::ConnectionAborted.into()),
            outlet = overdue => outlet,
        };
        if outlet.tracker.has_invalidations() {
            let message = outlet.route(vec![Reply::Null]).encoded(outlet.protocol);
            let write = async {
                stream.write_all(&message).await?;
                stream.flush().await
            };
            if let Err(error) = timeout(LINGER, write).await.unwrap_or_else(|late| Err(late.into())) {
                // A committed script must still publish its messages.
                commands.await;
                return Err(error);
            }
        }
    }
}

impl Connection {
    pub(super) fn outlet(&self) -> Option<Box<Outlet>> {
        let (session, tracker) = (&self.session, self.session.api.tracker.clone()?);
        let (api, entry) = (session.api.clone(), session.entry.clone());
        Some(Box::new(Outlet { api, tracker, entry, protocol: session.protocol }))
    }

    /// Completes when there is a message or an invalidation to send.
    pub(super) fn arrived(&self) -> impl Future<Output = ()> + use<> {
        let message = self.session.listener.arrived(self.session.protocol);
        let tracker = self.session.api.tracker.clone();
        async move {
            let invalidation = async {
                let Some(tracker) = tracker else { return pending().await };
                tracker.arrived().await;
            };
            tokio::select! {
                biased;
                () = message => {}
                () = invalidation => {}
            }
        }
    }

    /// Adds or forwards the waiting invalidations. A connection whose user has lost a tracked key ends.
    pub(super) fn add_invalidations(&mut self) {
        let Some(outlet) = self.outlet() else { return };
        let contents = outlet.tracker.take(&outlet.api);
        self.session.ends |= contents.is_none();
        self.push(outlet.route(contents.unwrap_or_else(|| vec![Reply::Null])));
    }

    /// Notes the arrival of a command, and returns whether it is `CLIENT`.
    pub(super) fn begin_command(&mut self, arguments: &[Bytes]) -> bool {
        let is =
            |at: usize, word: &[u8]| arguments.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word));
        let is_client = is(0, b"client");
        self.has_queued_tracking |=
            is_client && self.session.transaction.is_open() && (is(1, b"caching") || is(1, b"tracking"));
        is_client
    }

    /// Ends the effect of `CLIENT CACHING`, which lasts for one command or transaction.
    pub(super) async fn end_tracked_command(&mut self) {
        let tracker = self.session.api.tracker.clone();
        let Some(tracker) = tracker.filter(|_| !self.session.transaction.is_open()) else { return };
        // A queued `CLIENT` runs after the transaction's reads, which were therefore not tracked.
        if std::mem::take(&mut self.has_queued_tracking) {
            tracker.invalidate_all();
        }
        if tracker.has_exception() {
            Box::pin(self.run_together()).await;
            tracker.end_exception();
        }
    }
}
