//! Jobs: the records of a stream, which the workers of a shared [`Group`](crate::streams::Group) take and finish
//! singly.
//!
//! A [`Worker`] runs a handler for each [`Job`]. A group also has the calls of an operator, such as
//! [`queues`](crate::streams::Group::queues).

mod carried;
mod finish;
mod flow;
mod handlers;
mod job;
mod order;
mod queues;
mod results;
mod signals;
#[cfg(feature = "opentelemetry")]
mod span;
mod take;
mod thread;
mod work_loop;
mod worker;

pub use finish::Finish;
pub use flow::Limits;
pub(crate) use handlers::{Handler, boxed, panic_text};
pub use job::Job;
pub use queues::JobState;
pub use signals::StopRequests;
pub use take::{TakeRequest, Taken};
pub(crate) use work_loop::is_outage;
pub use worker::{Worker, WorkerError};

pub use crate::api::streams::{
    FlowLimit, FlowOverride, FlowPage, FlowSettings, JobChanged, JobKey, JobKeyLimits, JobKeyPage,
    JobKeyState, JobName, JobPage, JobQueue, JobQueues, JobRate, JobRecord, KeyCancelled, LettersReturned,
    ListedJob, QueueFlow,
};
