//! Elections: locks whose holder publishes a value, such as its address.

use std::{future::IntoFuture, ops::Deref, time::Duration};

use crate::{
    Code, Error, Keyspace, Lock, LockRequest, Read,
    api::locks::{LockHolder, Proclaim},
    calls::CallFuture,
    lease::WAIT_MAX,
    outgoing::Class,
    txn::encoded,
};

/// An election. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Election {
    keyspace: Keyspace,
    name: String,
}

impl Keyspace {
    /// A handle on an election. Nothing is sent.
    pub fn election(&self, name: &str) -> Election {
        Election { keyspace: self.clone(), name: name.to_owned() }
    }
}

impl Election {
    /// Becomes a candidate with this value. Awaiting the campaign waits until the candidate leads.
    pub fn campaign(&self, value: impl AsRef<[u8]>) -> Campaign {
        let mut request = self.keyspace.lock(&self.name);
        request.value_base64 = encoded(value);
        Campaign { election: self.clone(), request, wait: Duration::MAX }
    }

    /// The present leader.
    ///
    /// # Errors
    /// If no majority responds.
    pub async fn leader(&self) -> Result<Option<LockHolder>, Error> {
        Ok(self.keyspace.leader(&self.name, None).read(Read::Strong).await?.holder)
    }

    /// Waits until the leader or its value differs from `known`, also through outages, and returns the new leader.
    ///
    /// # Errors
    /// If the election cannot be read for a lasting reason, such as a denial.
    pub async fn next_leader(&self, known: Option<&LockHolder>) -> Result<Option<LockHolder>, Error> {
        let known = known.map_or((0, 0), |leader| (leader.token, leader.mod_revision));
        loop {
            let mut call =
                self.keyspace.leader(&self.name, Some(known)).read(Read::Strong).deadline(WAIT_MAX);
            (call.outgoing.class, call.outgoing.patience) = (Class::Consume, Some(WAIT_MAX));
            match call.await {
                Err(error) if error.code() == Code::DeadlineExceeded => {}
                Err(error) if error.is_temporary() => tokio::time::sleep(self.pause()).await,
                state => return Ok(state?.holder),
            }
        }
    }

    fn pause(&self) -> Duration {
        self.keyspace.client.settings().backoff.max.mul_f64(fastrand::f64())
    }
}

/// A candidacy, which begins when it is awaited.
#[must_use = "nothing is sent before it is awaited"]
#[derive(Clone, Debug)]
pub struct Campaign {
    election: Election,
    request: LockRequest,
    wait: Duration,
}

impl Campaign {
    /// Sets how long a leader that has disappeared keeps its office. The default is 10 s.
    pub fn ttl(self, ttl: Duration) -> Campaign {
        Campaign { request: self.request.ttl(ttl), ..self }
    }

    /// Limits the wait for other leaders. By default, a candidate waits forever, also through outages.
    pub fn wait(self, wait: Duration) -> Campaign {
        Campaign { wait, ..self }
    }
}

impl IntoFuture for Campaign {
    type Output = Result<Leadership, Error>;
    type IntoFuture = CallFuture<Leadership>;

    fn into_future(self) -> CallFuture<Leadership> {
        let Campaign { election, request, wait } = self;
        let client = election.keyspace.client.clone();
        Box::pin(async move {
            let until = client.now().saturating_add(wait);
            loop {
                let error = match request.clone().wait(until.saturating_sub(client.now())).await {
                    Ok(lock) => return Ok(Leadership { election, lock }),
                    Err(error) => error,
                };
                let (may_pass, pause) =
                    (error.is_temporary() || error.code() == Code::LeaseNotFound, election.pause());
                if !may_pass || client.now() + pause >= until {
                    return Err(error);
                }
                tokio::time::sleep(pause).await;
            }
        })
    }
}

/// The office of an election's leader. It dereferences to its [`Lock`]: write through the fenced
/// [`keyspace`](Lock::keyspace), and stop working once it is [`lost`](Lock::lost).
#[derive(Debug)]
pub struct Leadership {
    election: Election,
    lock: Lock,
}

impl Leadership {
    /// Publishes another value.
    ///
    /// # Errors
    /// [`Code::Fenced`] if the office was lost.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<(), Error> {
        let Election { keyspace, name } = &self.election;
        let request = Proclaim {
            lease: self.lock.lease_id(),
            token: self.token(),
            value: None,
            value_base64: encoded(value),
        };
        // Without a key, a delayed attempt could replace a later value.
        keyspace.proclaim(name, &request).idempotency_key(keyspace.client.new_key()).await.map(drop)
    }

    /// Hands the office to the next candidate.
    ///
    /// # Errors
    /// [`Code::LeaseNotFound`] if it was lost before.
    pub async fn resign(self) -> Result<(), Error> {
        self.lock.release().await
    }
}

impl Deref for Leadership {
    type Target = Lock;

    fn deref(&self) -> &Lock {
        &self.lock
    }
}
