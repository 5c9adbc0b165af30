//! The order in which a worker asks its streams. A job can be snoozed or released for ever, so its stream then comes
//! last in the next take.

use crate::api::streams::{JobAction, JobResult};

pub(super) struct StreamOrder {
    preferred: Vec<String>,
    present: Vec<String>,
    /// Whether a stream has moved to the end since the last take.
    has_yielded: bool,
}

impl StreamOrder {
    pub fn new(streams: &[String]) -> StreamOrder {
        StreamOrder { preferred: streams.to_vec(), present: streams.to_vec(), has_yielded: false }
    }

    pub fn on_result(&mut self, result: &JobResult) {
        if matches!(result.action, JobAction::Snooze | JobAction::Release) {
            self.present.sort_by_key(|stream| *stream == result.stream);
            self.has_yielded = true;
        }
    }

    pub fn for_take(&mut self) -> Vec<String> {
        if !std::mem::take(&mut self.has_yielded) {
            self.present.clone_from(&self.preferred);
        }
        self.present.clone()
    }
}
