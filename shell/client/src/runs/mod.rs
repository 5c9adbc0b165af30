//! Durable functions: a run records its steps, continues after any crash, and repeats no recorded step.
//!
//! A [`Function`] starts, reads and mends runs. Its [worker](Function::worker) is an ordinary worker of jobs, whose
//! [handler](Function::handler) replays the function with a [`Run`]. The nodes decide all retries, waits and ends.

mod error;
mod execution;
mod function;
mod handler;
mod outbox;
mod polls;
mod run;
mod step;

pub use error::{ResultError, RunError};
pub use function::{Function, NewRun};
pub(crate) use polls::OpenPolls;
pub use run::{Child, Run};
pub use step::{Step, StepCall};

pub use crate::api::runs::{
    EndedRun, FunctionDeclared, FunctionInfo, FunctionList, RunChanged, RunDetails, RunName, RunPage,
    RunResults, RunState, RunStatus, RunStep, RunsStarted, StartedRun, StepKind, StepState, TimeAdvanced,
};
