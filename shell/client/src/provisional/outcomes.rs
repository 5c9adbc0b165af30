//! A watch on the outcomes of provisional writes, which continues at another node when its node fails.

use http::Method;
use hyper::body::Incoming;

use super::Outcome;
use crate::{
    Applied, Client, Error, Keyspace,
    outgoing::{Class, Outgoing},
    policy::Follow,
    watch::{BEGIN_MAX, PATIENCE, REST, SILENCE_MAX, receive},
    wire::{Block, EventParser},
};

/// A running watch on outcomes. Each outcome arrives once, in the order of its shard. A held write arrives again with
/// its final outcome.
#[derive(Debug)]
pub struct Outcomes {
    client: Client,
    outgoing: Outgoing,
    cursor: Option<String>,
    /// Paces the search for another node. The position is in `cursor`.
    follow: Follow,
    stream: Option<(usize, Incoming, EventParser)>,
}

impl Outcomes {
    pub(super) async fn begin(keyspace: &Keyspace, after: Option<&str>) -> Result<Outcomes, Error> {
        let client = keyspace.client.clone();
        let mut outgoing = keyspace.outgoing(Class::Read, Method::GET, "outcomes");
        outgoing.patience = Some(BEGIN_MAX);
        let follow = Follow::new(client.now(), None, PATIENCE, client.settings().backoff);
        let mut outcomes =
            Outcomes { client, outgoing, cursor: after.map(str::to_owned), follow, stream: None };
        // The first event has the cursor at which the watch begins.
        outcomes.next_block().await?;
        Ok(outcomes)
    }

    /// Waits for the next outcome. It is cancel-safe: dropping the future loses no outcome.
    ///
    /// # Errors
    /// [`Code::Compacted`](crate::Code::Compacted) if outcomes after the cursor are no longer kept, or the last
    /// failure if no node has served the watch for 60 s.
    pub async fn next(&mut self) -> Result<Outcome, Error> {
        loop {
            let error = match self.next_block().await {
                Ok(block) if block.field("event") == Some("outcome") => {
                    let outcome = serde_json::from_str(block.field("data").unwrap_or_default());
                    return outcome.map_err(|error| Error::misread(Applied::NotApplied, error));
                }
                Ok(_) => continue,
                Err(error) => error,
            };
            if let Some((node, ..)) = self.stream.take() {
                self.client.rest(node, REST);
            }
            let again = self.follow.on_lost(self.client.now(), fastrand::f64());
            let at = again.filter(|_| error.is_temporary()).ok_or(error)?;
            tokio::time::sleep(at.saturating_sub(self.client.now())).await;
        }
    }

    /// The position after the last delivered outcome. Store it to [continue](Keyspace::outcomes) in another process.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Receives one event, after connecting to a node if none serves the watch.
    async fn next_block(&mut self) -> Result<Block, Error> {
        let (node, body, parser) = match &mut self.stream {
            Some(stream) => stream,
            None => {
                if let Some(cursor) = &self.cursor {
                    self.outgoing.ask("after", cursor);
                }
                let (node, body) = self.client.open(&self.outgoing).await?;
                self.follow.on_started(self.client.now(), 0);
                self.stream.insert((node, body, EventParser::default()))
            }
        };
        let block = loop {
            match parser.next_block() {
                Some(block) => break block,
                None => receive(&self.client, *node, body, parser, SILENCE_MAX).await?,
            }
        };
        if let Some(problem) = block.problem() {
            return Err(self.client.error_in_stream(*node, problem));
        }
        if let Some(cursor) = block.field("id") {
            self.cursor = Some(cursor.to_owned());
        }
        Ok(block)
    }
}
