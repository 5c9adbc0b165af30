//! Kafka's protocol without I/O. The server adds sockets, clocks and entropy; `docs/reference/kafka.md` describes the
//! behaviour.

pub mod acls;
mod api;
pub mod codec;
mod error;
mod frame;
pub mod groups;
pub mod messages;
pub mod sasl;
pub mod settings;
mod topics;

pub use api::Api;
pub use error::{Code, Failure, Role};
pub use frame::{FrameError, REQUEST_BYTES_MAX, Request};
pub use topics::Topics;
