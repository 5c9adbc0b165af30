//! Calls that walk through a keyspace. They can be slow although each of their requests is fast.

use std::{
    borrow::Cow,
    sync::{Arc, PoisonError},
    time::Duration,
};

use types::{ErrorCode, Phase};

use super::{Observation, Recorders};
use crate::caller::Caller;

/// A call that is listed as one slow request, with the sum of its requests' phases.
pub struct TimedCall {
    observation: Observation<'static>,
    of_steps: Caller,
}

impl TimedCall {
    pub(crate) fn new(
        recorders: Arc<Recorders>,
        caller: &Caller,
        operation: &'static str,
        keyspace: &str,
    ) -> TimedCall {
        let mut observation =
            Observation::new(Cow::Owned(recorders), Cow::Owned(caller.clone()), Duration::ZERO);
        observation.api = caller.api();
        observation.subject.set_call(operation, keyspace);
        let mut of_steps = caller.clone();
        of_steps.steps = Some(Arc::default());
        TimedCall { observation, of_steps }
    }

    /// The caller for the call's requests, which must run one after another.
    pub fn caller(&self) -> &Caller {
        &self.of_steps
    }

    /// Records the call's end.
    pub fn end(mut self, has_failed: bool) {
        let (Some(api), Some(steps)) = (self.observation.api.take(), &self.of_steps.steps) else { return };
        let mut steps = *steps.lock().unwrap_or_else(PoisonError::into_inner);
        let took = self.observation.begun.elapsed();
        steps.phases.fill(Phase::Apply, took.as_micros() as u64);
        let error = has_failed.then(|| steps.last_error.unwrap_or(ErrorCode::InvalidArgument).name());
        self.observation.record(api, took, steps.phases, error);
    }
}
