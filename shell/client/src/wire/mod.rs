//! Sends one request to one node, once, over HTTP/1.1, with or without TLS, on pooled connections. It applies no
//! policy, unlike [`Client`](crate::Client), and is for tools that make these decisions themselves.

mod attempt;
mod endpoint;
mod events;
mod renewed;
mod session_headers;
mod tls;
mod transport;

pub(crate) use attempt::FailedAttempt;
pub use attempt::{AttemptError, RemoteProblem};
pub use endpoint::{Endpoint, EndpointError};
pub(crate) use events::Block;
pub use events::{Event, EventParser};
pub(crate) use session_headers::{SESSION_HEADER, changes_header};
pub use tls::{AccessError, Tls};
pub(crate) use transport::{REASON_HEADER, TIMEOUT_HEADER};
pub use transport::{Reply, Request, Transport};

pub use crate::outgoing::encode;
