//! A group in memory, with the task that loads it, runs its timers and stores its changes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use kafka::{
    Failure,
    groups::{Client, Event, Group, Reply, Request, Ticket},
};
use stream::Change;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard, oneshot};

use super::{
    DEPOSED,
    term::{RETRY_PAUSE, Term},
};

/// Time for which a group without members stays in memory.
const IDLE: Duration = Duration::from_secs(30);

pub(super) struct Slot {
    name: String,
    /// The group's state, locked during the load. It is an error after a failed load, and after the end of the term.
    state: Arc<Mutex<Result<LoadedGroup, Failure>>>,
    wake: Notify,
}

struct LoadedGroup {
    group: Group,
    waiting: BTreeMap<Ticket, oneshot::Sender<Result<Reply, Failure>>>,
}

/// The next step of a group's task.
enum Step {
    Store(Change),
    Wait(Duration),
    End,
}

impl Slot {
    pub(super) fn start(term: Arc<Term>, name: &str) -> Arc<Slot> {
        let state = Arc::new(Mutex::new(Err(DEPOSED)));
        let loading = state.clone().try_lock_owned().expect("the lock is new");
        let slot = Arc::new(Slot { name: name.to_owned(), state, wake: Notify::new() });
        let own = slot.clone();
        gateway::tasks::spawn(async move {
            tokio::select! {
                _ = own.run(&term, loading) => return,
                () = term.leader().lost() => {}
            }
            *own.state.lock().await = Err(DEPOSED);
        });
        slot
    }

    /// Runs a function under the group's lock, once the group is loaded.
    pub(super) async fn with<T>(&self, action: impl FnOnce(&mut Group) -> T) -> Result<T, Failure> {
        self.live(|live| action(&mut live.group)).await
    }

    async fn live<T>(&self, action: impl FnOnce(&mut LoadedGroup) -> T) -> Result<T, Failure> {
        let mut state = self.state.lock().await;
        let live = state.as_mut().map_err(|failure| failure.clone())?;
        let result = action(live);
        live.deliver(&self.name);
        if live.group.needs_store() {
            self.wake.notify_one();
        }
        Ok(result)
    }

    /// Gives a member's request to the group, and waits for the reply.
    pub(super) async fn ask(
        &self,
        term: &Term,
        client: Client,
        version: i16,
        request: Request,
    ) -> Result<Reply, Failure> {
        let (sender, reply) = oneshot::channel();
        self.live(|live| {
            live.waiting.insert(live.group.handle(term.now_ms(), client, version, request), sender);
            self.wake.notify_one();
        })
        .await?;
        reply.await.unwrap_or(Err(DEPOSED))
    }

    async fn run(
        &self,
        term: &Term,
        mut loading: OwnedMutexGuard<Result<LoadedGroup, Failure>>,
    ) -> Result<(), Failure> {
        let group = term.read(&self.name).await.transpose().unwrap_or_else(|| term.group(&[]));
        *loading =
            group.map(|group| LoadedGroup { group, waiting: BTreeMap::new() }).inspect_err(|failure| {
                term.warn(&self.name, "load", failure);
                term.discard(&self.name);
            });
        drop(loading);
        let mut quiet = false;
        loop {
            match self.with(|group| self.next_step(term, group, quiet)).await? {
                Step::Store(change) => self.store(term, change).await?,
                Step::Wait(time) => quiet = tokio::time::timeout(time, self.wake.notified()).await.is_err(),
                Step::End => return Ok(()),
            }
        }
    }

    fn next_step(&self, term: &Term, group: &mut Group, quiet: bool) -> Step {
        let now_ms = term.now_ms();
        group.advance(now_ms);
        if let Some((summary, membership)) = group.begin_store() {
            return Step::Store(Change::StoreGroup { group: self.name.clone(), summary, membership });
        }
        match group.deadline_ms() {
            Some(deadline_ms) => Step::Wait(Duration::from_millis(deadline_ms.saturating_sub(now_ms))),
            None if quiet && term.evict(&self.name) => Step::End,
            None => Step::Wait(IDLE),
        }
    }

    async fn store(&self, term: &Term, change: Change) -> Result<(), Failure> {
        let Err(failure) = term.leader().change(change).await else { return self.with(Group::stored).await };
        term.warn(&self.name, "store", &failure);
        self.live(|live| {
            live.group.store_failed(term.now_ms(), failure.is_unknown());
            while let Some((_, waiting)) = live.waiting.pop_first() {
                let _ = waiting.send(Err(failure.clone()));
            }
        })
        .await?;
        tokio::time::sleep(RETRY_PAUSE).await;
        Ok(())
    }
}

impl LoadedGroup {
    fn deliver(&mut self, group: &str) {
        for event in self.group.events() {
            match event {
                Event::Left { member, client, why } => {
                    let (client, host) = (client.id(), client.host());
                    tracing::info!(group, member, client, host, "a member left a Kafka group: {why}");
                }
                Event::Assigned { generation, members } => {
                    tracing::info!(group, generation, members, "a Kafka group has a new assignment");
                }
                Event::Converted { protocol } => {
                    tracing::info!(group, protocol, "a Kafka group changed its protocol");
                }
            }
        }
        for (ticket, reply) in self.group.replies() {
            if let Some(waiting) = self.waiting.remove(&ticket) {
                // The client may have disconnected.
                let _ = waiting.send(Ok(reply));
            }
        }
    }
}
