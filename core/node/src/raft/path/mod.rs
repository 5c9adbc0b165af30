//! The stages of a request in a group. Each stage calls the [parts](super::parts) in a stated order.
//!
//! | module | stage |
//! |---|---|
//! | `route` | the request is kept, answered here, or sent to the leader |
//! | `admit`, `propose` | a command enters a batch, and the batch enters the log |
//! | `programs` | a program of the Redis API runs at the end of the log |
//! | `apply` | a committed entry changes the state, and each part follows it |
//! | `reads`, `read_proof` | a replica answers a read without a round |
//! | `confirmed_reads`, `cut_steps` | a read is answered once its leader is confirmed |
//! | `due_keys` | a strong read or a command waits for the deletion of expired keys |
//! | `answer` | the response gets its facts, or the reason for a missed deadline |

mod admit;
mod answer;
mod apply;
mod confirmed_reads;
mod cut_steps;
mod due_keys;
#[cfg(feature = "planted")]
mod planted;
mod programs;
mod propose;
pub mod read_proof;
pub(crate) mod reads;
mod route;
