//! The commit of a request that spans shards: its pure functions, and its effects on one shard.
//!
//! A [`Plan`] splits the request into one ordinary command for each shard, its [`Part`]. One shard is the *home*.
//!
//! 1. **Prepare.** Each other shard tries both branches of its part, holds the part's [`Footprint`], and returns a [`Vote`].
//! 2. **Decide.** The home combines the votes, runs its own part, and stores a [`Decision`]. All holds exist at this
//!    entry, so all votes are true at once, and the transaction takes effect here.
//! 3. **Finish.** Each shard with writes runs the chosen branch. Holds and reservations have kept it possible.
//!
//! An entry that meets a hold has no effect. The node orders and repeats the steps.

mod decide;
mod embedded;
mod footprint;
mod holds;
mod layout;
mod part;
mod plan;
mod run;
mod state;
mod step;
mod vote;

pub use crate::placement::check_revision;
pub use holds::{Access, Footprint, HoldIndex};
pub use layout::{Layout, TxnLayout};
pub use part::Part;
pub use plan::{Plan, home};
pub use state::{CommitState, decisions_of_producer, is_crossed};
pub use step::{
    Age, Assigned, AttemptId, Branches, Decide, Decision, Step, StepOutcome, StepRefusal, is_prepare,
};
pub use vote::{CompareResult, Trial, Vote, read_vote};

pub(crate) use run::{Shard, decide_markers};
pub(crate) use state::{Reservations, prepared_command};
