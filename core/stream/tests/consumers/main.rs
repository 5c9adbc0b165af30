//! Readers and the compactor on the real state machine and store.

mod backlogs;
mod compaction;
mod delayed;
mod flow;
mod flow_model;
mod jobs;
mod keyed;
mod limits;
mod promises;
mod queues;
mod reading;
mod replica;
mod restore;
mod rounds;
mod timing;
mod unique;
