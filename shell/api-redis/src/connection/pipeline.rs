//! Keeps the code `LOADING` out of pipelines that have had an effect.
//!
//! redis-py repeats a whole pipeline if any reply has that code, and go-redis does so after the first reply. The code
//! must therefore neither follow nor precede a write. A pipeline ends when the node sends its last reply while no further
//! byte has arrived. Later bytes cannot be told from the next pipeline.

use redis::{Failure, Reply};

use super::replies::remove_outage_prefix;

/// The outcomes of a pipeline's commands so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pipeline {
    /// No command has had an effect.
    #[default]
    Repeatable,
    /// A command may have had an effect.
    HasWritten,
    /// A reply has had the code, so no further command may have an effect.
    Refused,
}

impl Pipeline {
    /// Notes the result of a write, before the replies to the commands that ran with it.
    pub(super) fn note_write(&mut self, reply: &Reply) {
        if !is_loading(reply) {
            *self = Pipeline::HasWritten;
        }
    }

    /// Prepares the next reply.
    pub(super) fn screen(&mut self, reply: &mut Reply) {
        if *self == Pipeline::HasWritten {
            remove_outage_prefix(reply);
        } else if is_loading(reply) {
            *self = Pipeline::Refused;
        }
    }

    /// The reply in place of a command that may have an effect.
    pub(super) fn refusal(self) -> Option<Reply> {
        const REFUSAL: Failure = Failure::known(
            "LOADING UNAVAILABLE not carried out: an earlier command of the pipeline has met an outage; send the \
             pipeline again",
        );
        (self == Pipeline::Refused).then(|| REFUSAL.into())
    }
}

fn is_loading(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(Failure::OUTAGE_PREFIX))
}
