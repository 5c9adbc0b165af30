//! The origin of a request.

use std::sync::Arc;

use host::admission::{Priority, QueueKey};

use crate::tls::CommonName;

/// The client on whose behalf a request is made, or the server itself. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's name for itself, or its address. It selects the flow of the fair queue, and proves nothing.
    name: Arc<str>,
    certificate_name: Option<CommonName>,
    priority: Priority,
    /// Whether each read is a separate call of the client, not one of many that a single call makes.
    reads_are_calls: bool,
}

impl Caller {
    /// The client of a connection.
    pub(crate) fn new(name: Arc<str>, certificate_name: Option<CommonName>) -> Caller {
        Caller { name, certificate_name, priority: Priority::default(), reads_are_calls: false }
    }

    /// The server itself. Its tasks with the same name share one flow of the fair queue.
    pub fn server(task: &str) -> Caller {
        Caller::new(task.into(), None)
    }

    /// The same client in one call, for which it may have chosen a name and a priority. The ledger counts each read of
    /// this caller as a call.
    pub fn in_call(&self, name: Option<Arc<str>>, priority: Priority) -> Caller {
        let (name, certificate_name) =
            (name.unwrap_or_else(|| self.name.clone()), self.certificate_name.clone());
        Caller { name, certificate_name, priority, reads_are_calls: true }
    }

    /// The same client, for further reads of a single call.
    pub fn within_call(&self) -> Caller {
        Caller { reads_are_calls: false, ..self.clone() }
    }

    /// The same client, at an API where its certificate identifies no user.
    pub fn without_certificate(&self) -> Caller {
        Caller { certificate_name: None, ..self.clone() }
    }

    /// The common name of the client's certificate, which an authority of its API has signed.
    pub fn certificate_name(&self) -> Option<&str> {
        self.certificate_name.as_ref().map(|CommonName(name)| &**name)
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) fn reads_are_calls(&self) -> bool {
        self.reads_are_calls
    }

    /// The place of a request to this keyspace in the fair queue.
    pub(crate) fn queue_key(&self, keyspace: &str) -> QueueKey {
        QueueKey::new(&self.name, keyspace, self.priority)
    }
}
