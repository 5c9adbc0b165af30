//! Identical reads of one client that share a request. A separate task sends the request, so that no caller's
//! result depends on another caller that gives up.

use tokio::{sync::oneshot, time::timeout};

use crate::{
    Applied, Client, Code, Error,
    calls::Erased,
    client::{Answer, lock},
    outgoing::Outgoing,
    policy::Coalesce,
};

/// Reads in progress by address, with the callers that wait for each.
pub(crate) type SharedReads = Coalesce<String, oneshot::Sender<Result<Answer, Error>>>;

/// Reads with these options need not be strong, so they may share earlier requests.
const WEAK: [&str; 3] = ["read=causal", "read=bounded", "read=eventual"];

impl Client {
    pub(crate) fn call_coalesced<'a>(&'a self, outgoing: &'a Outgoing) -> Erased<'a, Result<Answer, Error>> {
        Box::pin(async move {
            // A shared request may not have asked for phases, and cannot have the headers of each caller.
            if self.wants_phases || !outgoing.headers.is_empty() {
                return self.call(outgoing).await;
            }
            let address = outgoing.address();
            let strong = !WEAK.iter().any(|weak| address.contains(weak));
            let (answer, receiver) = oneshot::channel();
            if lock(&self.shared.reads).join(address.clone(), strong, answer) {
                let (client, outgoing) = (self.clone(), outgoing.clone());
                tokio::spawn(async move { client.ask_for_all(&address, &outgoing).await });
            } else {
                self.count(|counters| counters.coalesced += 1);
            }
            let deadline = outgoing.deadline.unwrap_or_else(|| self.settings().deadline);
            if let Ok(Ok(answer)) = timeout(deadline, receiver).await {
                return answer;
            }
            let next_step = "check which nodes answer, or give the call more time";
            Err(Error::new(Code::DeadlineExceeded, Applied::NotApplied, "the deadline passed", next_step))
        })
    }

    async fn ask_for_all(&self, address: &String, outgoing: &Outgoing) {
        loop {
            let answer = self.call(outgoing).await;
            let (waiting, again) = lock(&self.shared.reads).on_answer(address);
            for one in waiting {
                // A caller that no longer waits needs no result.
                drop(one.send(answer.clone()));
            }
            if !again {
                return;
            }
        }
    }
}
