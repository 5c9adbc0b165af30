//! Kafka's protocol without I/O. The server adds sockets, clocks and entropy; `docs/concepts/kafka.md` describes the
//! behaviour.

mod api;
pub mod codec;
mod error;
mod topics;

pub use api::Api;
pub use error::{Code, Failure, Role};
pub use topics::Topics;
