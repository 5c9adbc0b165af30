//! Kafka's transactional producers, of both protocol versions. A transaction writes orders, or reads orders, writes
//! their invoice and commits their offset.

use check::LogForm;
use stream::{Change, ChangeResult, Command, Partition, Refusal, Transactional};
use types::Applied;

use super::{
    client::{Client, RequestError},
    consumers::{assign, commit_of, note_end, read},
    producers::Sequencer,
    records::Draft,
    setup::{COPIERS, INVOICES, ORDERS, log},
};
use crate::world::{failure::Violation, plan::MS};

const TIMEOUT_MS: u64 = 1_000;
/// Largest number of attempts of a request.
const ATTEMPTS_MAX: usize = 4;

/// Runs the producer that consumes a partition, if the stream has that partition.
pub async fn run(client: Client, partition: u32) -> Result<(), Violation> {
    let (id, is_version_2, mut current) = (format!("producer-{partition}"), client.chance(300), None);
    let source = (partition < client.setup.contract.partitions).then(|| Partition::new(ORDERS, partition));
    while client.think().await {
        let init =
            Change::InitTransactions { id: id.clone(), timeout_ms: TIMEOUT_MS, current: current.take() };
        let Ok(changed) = client.change(init).await else { continue };
        let sequencer = Sequencer::of(changed);
        let mut session =
            Session { client: &client, id: &id, sequencer, is_version_2, connections: [None; 2] };
        while session
            .transact(source.as_ref().filter(|_| !client.setup.transacts_orders() || client.chance(600)))
            .await
            .is_ok()
            && client.think().await
        {}
        current = Some(session.sequencer.producer);
    }
    Ok(())
}

/// The roles in which the leader gets a producer's requests, each by its own connection.
#[derive(Clone, Copy)]
enum Coordinator {
    Transaction,
    Group,
}

/// A producer from its initialization to its first failure.
struct Session<'a> {
    client: &'a Client,
    id: &'a str,
    sequencer: Sequencer,
    /// Whether batches join the transaction, and its end begins a new epoch.
    is_version_2: bool,
    /// Term and number of the connection to each coordinator.
    connections: [Option<(u64, u64)>; 2],
}

impl Session<'_> {
    async fn transact(&mut self, source: Option<&Partition>) -> Result<(), RequestError> {
        let (client, transaction) = (self.client, format!("t{}", self.client.unique()));
        let written = self.write(&transaction, source).await;
        if written.is_ok() {
            let longest_us = if client.chance(30) { 2 * TIMEOUT_MS * MS } else { client.setup.think_us };
            client.pause(client.below(longest_us)).await;
        }
        let (commit, bumps) = (written.is_ok() && client.chance(700), self.is_version_2);
        let late = if !commit && client.setup.is_across { Some(Draft::orders(client)) } else { None };
        let permits = match &late {
            Some(drafts) => client.change_in(0, self.enlist(drafts)).await.ok(),
            None => None,
        };
        let form = match commit {
            true => LogForm::CommitTransaction { transaction: transaction.clone() },
            false => LogForm::AbortTransaction { transaction: transaction.clone() },
        };
        let end = self.ask(Coordinator::Transaction, |by| Change::End { by, commit, bumps });
        let changed = client.record(vec![form], end, |_, _| ()).await?;
        // The abort has overtaken a permit and its batch.
        if let (Some(drafts), Some(ChangeResult::Permits(mut permits)), Ok(())) = (late, permits, &written)
            && let Some((shard, permit)) = permits.pop_first()
        {
            _ = client.change_in(shard, Change::Admit(permit)).await;
            if let Err(RequestError::Lost(applied)) =
                self.sequencer.produce(client, &drafts, Some(&transaction), false).await
            {
                return Err(RequestError::Lost(applied));
            }
        }
        if bumps {
            self.sequencer = Sequencer::of(changed);
        }
        // A batch with an unknown outcome leaves the sequence numbers unknown, until a new epoch begins.
        if bumps { Ok(()) } else { written }
    }

    async fn write(&mut self, transaction: &str, source: Option<&Partition>) -> Result<(), RequestError> {
        let (client, joins) = (self.client, self.is_version_2);
        let writes_orders = client.setup.transacts_orders();
        if !joins {
            let partitions: Vec<_> = client
                .setup
                .partitions()
                .filter(|_| writes_orders)
                .chain([Partition::new(INVOICES, 0)])
                .collect();
            self.ask(Coordinator::Transaction, |by| Change::Join { by, partitions: partitions.clone() })
                .await?;
        }
        if writes_orders {
            self.produce(transaction, &Draft::orders(client)).await?;
        }
        let Some(at) = source else { return Ok(()) };
        let page = read(client, at, COPIERS, assign(client, COPIERS, at).await?, 0).await?;
        if page.records.is_empty() {
            return Ok(());
        }
        self.produce(transaction, &[Draft::invoice(client, COPIERS, at, &page.records)]).await?;
        note_end(client, at).await?;
        let (group, transaction) = (COPIERS.to_owned(), Some(transaction.to_owned()));
        let form = LogForm::Commit { group, log: log(at), offset: page.next, transaction, backwards: false };
        let stage =
            |by| Change::StageAhead { by, group: COPIERS.into(), offsets: commit_of(at, page.next), joins };
        client.record(vec![form], self.ask(Coordinator::Group, stage), |_, _| ()).await.map(drop)
    }

    fn enlist(&self, drafts: &[Draft]) -> Change {
        let (producer, joins) = (self.sequencer.producer, self.is_version_2);
        Change::Enlist { producer, partitions: vec![drafts[0].at.clone()], joins }
    }

    async fn produce(&mut self, transaction: &str, drafts: &[Draft]) -> Result<(), RequestError> {
        loop {
            let sent = async {
                if self.client.setup.is_across {
                    self.client.change(self.enlist(drafts)).await?;
                }
                self.sequencer.produce(self.client, drafts, Some(transaction), self.is_version_2).await
            };
            match sent.await {
                Err(RequestError::Lost(_)) if self.client.chance(600) => {}
                result => return result,
            }
        }
    }

    /// Sends a request, and repeats it on a new connection if it gets no response.
    async fn ask(
        &mut self,
        to: Coordinator,
        change: impl Fn(Transactional) -> Change,
    ) -> Result<ChangeResult, RequestError> {
        let mut applied = Applied::NotApplied;
        for _ in 0..ATTEMPTS_MAX {
            let (term, leader) = self.client.shared.borrow().leader;
            self.client.node.set(leader);
            let (term, connection) =
                *self.connections[to as usize].get_or_insert((term, self.client.unique()));
            let by = Transactional { id: self.id.into(), producer: self.sequencer.producer, connection };
            match self.client.change(Command { term: Some(term), change: change(by) }).await {
                Ok(changed) => return Ok(changed),
                Err(RequestError::Lost(Applied::NotApplied) | RequestError::Refused(Refusal::OtherTerm)) => {}
                Err(RequestError::Lost(_)) => applied = Applied::Unknown,
                Err(RequestError::Refused(_)) => break,
            }
            self.connections[to as usize] = None;
        }
        Err(RequestError::Lost(applied))
    }
}
