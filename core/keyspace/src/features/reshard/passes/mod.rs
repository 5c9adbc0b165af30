//! The copy of a keyspace that serves (`core/node/RESHARD.md`).
//!
//! A [`Sender`] reads one old shard in [views](SourceView). Its first pass sends all rows, and each later pass the
//! difference between two views. The rows of different old shards may arrive in any order.
//!
//! Guarantee G-RESHARD: a new shard opens only after each sender has compared it with a frozen view.
//!
//! | module | job |
//! |---|---|
//! | `step` | the log entries of the new shards, and the digests of their changes |
//! | `images` | the changes that stand for a row of an old shard |
//! | `walk` | the rows that a pass visits, and their differences |
//! | `copies` | the idempotency records that a sender may leave to another sender |
//! | `sender` | the passes of one old shard, and their comparison |
//! | `receiver` | the effect of the steps |

mod copies;
mod images;
mod leases;
mod receiver;
mod sender;
mod step;
mod walk;

pub use images::{SourceView, is_tracked};
pub use receiver::{StepVerdict, is_receiving};
pub use sender::{PassError, PassKind, Sender, SenderProgress, SenderSetup};
pub use step::{Batch, PassChange, PassStep};

pub(crate) use receiver::run;
