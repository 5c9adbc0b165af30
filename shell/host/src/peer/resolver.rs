//! Lookups of a peer's host name. A lookup outlasts the attempt that began it, because the system's resolver waits
//! for seconds before it asks its next name server.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{task::JoinHandle, time::timeout};

/// The lookups of one address, one at a time.
#[derive(Default)]
pub(super) struct Resolver {
    running: Option<JoinHandle<io::Result<Vec<SocketAddr>>>>,
    /// The result of the last lookup, if it succeeded.
    known: Option<Vec<SocketAddr>>,
}

impl Resolver {
    /// Starts `lookup` unless an earlier lookup still runs. Returns the previous result if the time passes first.
    pub(super) async fn resolve(
        &mut self,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
        within: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        let Ok(ended) = timeout(within, self.running.get_or_insert_with(|| tokio::spawn(lookup))).await
        else {
            return self.known.clone().ok_or_else(|| io::Error::other("no name server has answered yet"));
        };
        *self = Resolver::default();
        Ok(self.known.insert(ended??).clone())
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_late_answer_serves_the_next_attempts() {
        let (mut resolver, (answer, late)) = (Resolver::default(), oneshot::channel());
        let found = vec![SocketAddr::from(([127, 0, 0, 1], 7500))];
        assert!(resolver.resolve(async { Ok(late.await.unwrap()) }, Duration::ZERO).await.is_err());
        answer.send(found.clone()).unwrap();
        assert_eq!(resolver.resolve(pending(), Duration::from_secs(60)).await.unwrap(), found);
        assert_eq!(resolver.resolve(pending(), Duration::ZERO).await.unwrap(), found);
    }
}
