//! One observer of an election, and the events that it received.

use std::sync::{Arc, Mutex, PoisonError};

use etcd::pb::{mvccpb::KeyValue, v3electionpb::LeaderRequest};
use etcd_rpc::v3electionpb::election_client::ElectionClient;
use tokio::{task::JoinHandle, time::Instant, time::sleep};
use tonic::Status;

use super::{LOOK_EVERY, PATIENCE};
use crate::{caller::Transport, operation::key_values};

/// An observer of an election, with all events so far.
#[derive(Debug)]
pub struct ElectionObserver {
    observed: Arc<Mutex<Vec<KeyValue>>>,
    reader: JoinHandle<()>,
}

impl ElectionObserver {
    /// Starts an observer. The connection must have no time limit for calls.
    pub fn begin(mut elections: ElectionClient<Transport>, name: &'static str) -> ElectionObserver {
        let observed = Arc::new(Mutex::new(Vec::new()));
        let telling = Arc::clone(&observed);
        let reader = tokio::spawn(async move {
            // The response header only arrives with the first leader.
            let Ok(answers) = elections.observe(LeaderRequest { name: name.into() }).await else { return };
            let mut answers = answers.into_inner();
            while let Ok(Some(answer)) = answers.message().await {
                telling.lock().unwrap_or_else(PoisonError::into_inner).extend(answer.kv);
            }
        });
        ElectionObserver { observed, reader }
    }

    /// Waits until the observer has received this leader.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn until(&self, leader: &KeyValue) -> Result<(), Status> {
        let begun = Instant::now();
        while self.observed.lock().unwrap_or_else(PoisonError::into_inner).last() != Some(leader) {
            if begun.elapsed() > PATIENCE {
                return Err(Status::deadline_exceeded("an observer was not told who leads"));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Returns all events so far.
    pub fn observed(&self, base: i64) -> Vec<KeyValue> {
        let mut observed = self.observed.lock().unwrap_or_else(PoisonError::into_inner).clone();
        key_values(&mut observed, base);
        observed
    }
}

impl Drop for ElectionObserver {
    fn drop(&mut self) {
        self.reader.abort();
    }
}
