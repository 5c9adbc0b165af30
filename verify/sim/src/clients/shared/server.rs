//! Runs the server's code for exports and restores in a client's turns, at the client's node.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Mutex, MutexGuard},
    task::{Context, Poll, Waker},
    time::Duration,
};

use backups::{Call, NodeCalls, Target};
use node::{Fact, Reply, Request};
use types::{ErrorCode, Problem};

use super::Customer;
use crate::world::plan::MS;

/// Share of the requests that the gateway refuses.
const REFUSALS_PER_MILLE: u64 = 15;

/// The state that the running code shares with [`Server::run`].
#[derive(Default)]
struct Mailbox {
    now_us: u64,
    /// The earliest end of a sleep.
    wake_us: Option<u64>,
    wakers: Vec<Waker>,
    last_wall_us: u64,
    /// All requests with their time limits. The position is a request's number.
    requests: Vec<(Request, Duration)>,
    responses: BTreeMap<usize, Result<Reply, Problem>>,
}

/// A node's process, as it was when a client's request arrived. The cluster has no users.
pub(super) struct Server {
    mailbox: Mutex<Mailbox>,
    boot: u64,
    version: u32,
    facts: BTreeMap<String, Fact>,
    /// The virtual time and the node's wall clock at that moment.
    arrival_us: (u64, u64),
}

impl Server {
    /// Returns `None` if the node is down.
    pub async fn reach(client: &Customer) -> Option<Server> {
        let (version, facts, wall_ms) = client
            .inspect(|node, now| (node.cluster_version(), node.facts(), node.corrected(now).wall_ms))
            .await?;
        let mailbox = Mutex::new(Mailbox { now_us: client.now_us(), ..Mailbox::default() });
        let arrival_us = (client.now_us(), wall_ms * MS);
        Some(Server { mailbox, boot: client.boot()?, version, facts: facts.ok()?, arrival_us })
    }

    fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.mailbox.lock().expect("a panic ends the world")
    }

    /// Runs code that calls this server, and waits for all its requests. Returns `None` if the process ends first.
    pub async fn run<T>(&self, client: &Customer, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut result) = (pin!(work), None);
        let (mut open, mut sent) = (BTreeMap::new(), self.mailbox().requests.len());
        while client.boot() == Some(self.boot) {
            self.deliver(client, &mut open);
            if result.is_none()
                && let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                result = Some(done);
            }
            let unsent = self.mailbox().requests[sent..].to_vec();
            for (request, time_limit) in unsent {
                if client.in_chaos()
                    && client.shop.outage.borrow().is_none()
                    && client.chance(REFUSALS_PER_MILLE)
                {
                    let problem =
                        Problem::not_applied(ErrorCode::Overloaded, "the queue is full", "try again");
                    self.mailbox().responses.insert(sent, Err(problem));
                    self.mailbox().wake_us = Some(client.now_us() + 1);
                } else {
                    open.insert(sent, client.send(request, time_limit.as_millis() as u64));
                }
                sent += 1;
            }
            if result.is_some() && open.is_empty() {
                break;
            }
            let wake_us = self.mailbox().wake_us.take();
            client.wait(wake_us).await;
        }
        result
    }

    fn deliver(&self, client: &Customer, open: &mut BTreeMap<usize, u64>) {
        let mut mailbox = self.mailbox();
        mailbox.now_us = client.now_us();
        open.retain(|number, token| {
            client.take(*token).map(|it| mailbox.responses.insert(*number, it)).is_none()
        });
        mailbox.wakers.drain(..).for_each(Waker::wake);
    }

    /// Returns the requests that have had a reply.
    pub fn replies(&self) -> Vec<(Request, Reply)> {
        let Mailbox { requests, responses, .. } = &*self.mailbox();
        responses.iter().filter_map(|(at, it)| Some((requests[*at].0.clone(), it.clone().ok()?))).collect()
    }

    fn until<T>(&self, look: impl Fn(&mut Mailbox) -> Option<T>) -> impl Future<Output = T> {
        poll_fn(move |context| {
            let mut mailbox = self.mailbox();
            mailbox.wakers.push(context.waker().clone());
            look(&mut mailbox).map_or(Poll::Pending, Poll::Ready)
        })
    }
}

impl NodeCalls for Server {
    fn request(&self, request: Request, time_limit: Duration, _: Option<&str>) -> Call<'_, Reply> {
        let number = self.mailbox().requests.len();
        self.mailbox().requests.push((request, time_limit));
        Box::pin(self.until(move |mailbox| mailbox.responses.get(&number).cloned()))
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.mailbox().now_us)
    }

    fn sleep(&self, time: Duration) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let until_us = (self.now() + time).as_micros() as u64;
        Box::pin(self.until(move |mailbox| {
            if mailbox.now_us >= until_us {
                return Some(());
            }
            mailbox.wake_us = Some(mailbox.wake_us.unwrap_or(u64::MAX).min(until_us));
            None
        }))
    }

    fn wall_ms(&self) -> u64 {
        (self.arrival_us.1 + self.mailbox().now_us - self.arrival_us.0) / MS
    }

    fn unique_wall_us(&self) -> u64 {
        let (wall_us, mut mailbox) = (self.wall_ms() * MS, self.mailbox());
        mailbox.last_wall_us = wall_us.max(mailbox.last_wall_us + 1);
        mailbox.last_wall_us
    }

    fn cluster_version(&self) -> u32 {
        self.version
    }

    fn knows_fact(&self, name: &str, value: &[u8]) -> bool {
        self.facts.get(name).is_some_and(|fact| fact.value == value)
    }

    fn admit_restore<'a>(&'a self, _: &'a Target<'a>, _: bool) -> Call<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn counts_keys<'a>(&'a self, _: &'a Target<'a>) -> Call<'a, bool> {
        unreachable!("the shared keyspace uses Raft")
    }

    fn restore_etcd_users<'a>(&'a self, _: &'a Target<'a>, _: &'a [u8]) -> Call<'a, Vec<String>> {
        unreachable!("no export has users")
    }
}
