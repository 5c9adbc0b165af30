//! Streams: ordered logs of records in a Raft keyspace, and the consumer groups that process them.
//!
//! A [`Stream`] appends and reads records. A [`Reader`] follows its partitions and stores nothing in the cluster. The
//! members of a [`Group`] share the partitions, and commit their progress.

mod contract;
mod descriptions;
mod group;
mod poll;
mod reader;
mod records;
mod stream;

pub use contract::{Contract, Delivery};
pub use descriptions::{
    Bounds, Confirmed, GroupState, GroupSummary, Listing, Progress, StreamState, StreamSummary, Trimmed,
    Versioned,
};
pub use group::Group;
pub use poll::{Batch, PollRequest, Polled};
pub use reader::{Reader, ReaderRequest};
pub use records::{Appended, AppendedAll, Header, NewRecord, Position, Record, Records, Start};
pub use stream::{APPEND_RECORDS_MAX, Stream};
