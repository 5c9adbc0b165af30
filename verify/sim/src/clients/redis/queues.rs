//! Producers and workers of queues. Workers block as the Redis API does, and some of them vanish while they wait.

use check::{Kind, QueueForm, Resp};
use node::{Op, RedisAnswer, RedisOp, ReplyBody, Ticket, api::redis::WAIT_MS};
use redis::{Program, Wait};
use types::Applied;

use super::client::{Client, program, script};
use crate::world::plan::{MS, SECOND};

/// The list to which workers move their elements.
const TAKEN: &str = "redis:taken";
const READ_GROUP: &str = "XREADGROUP GROUP workers worker";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    /// A list with blocking pops.
    Jobs,
    /// A list whose workers use `BLMOVE`.
    Moved,
    /// A stream with one group.
    Stream,
    /// A list of several pages, on which nobody blocks.
    Backlog,
}

impl Queue {
    fn key(self) -> &'static str {
        match self {
            Queue::Jobs => "redis:jobs",
            Queue::Moved => "redis:moved",
            Queue::Stream => "redis:stream",
            Queue::Backlog => "redis:backlog",
        }
    }

    /// Whether the store still has an element after a pop whose reply was lost.
    fn keeps_popped(self) -> bool {
        matches!(self, Queue::Moved | Queue::Stream)
    }

    fn pop(self, client: &Client) -> Program {
        let key = self.key();
        program(&match self {
            Queue::Jobs if client.chance(300) => format!("BLMPOP 0 2 redis:empty {key} LEFT"),
            Queue::Jobs => format!("BLPOP {key} 0"),
            Queue::Moved => format!("BLMOVE {key} {TAKEN} LEFT RIGHT 0"),
            Queue::Stream => format!("{READ_GROUP} COUNT 1 BLOCK 0 STREAMS {key} >"),
            Queue::Backlog if client.chance(300) => {
                return script("return redis.call('RPOP', KEYS[1])", &format!("1 {key}"));
            }
            Queue::Backlog => format!("LPOP {key}"),
        })
    }
}

/// The end of one attempt to pop.
enum PopOutcome {
    Popped(Resp),
    Blocked(Wait, Ticket),
    Failed,
}

pub(super) async fn create_group(client: &Client) {
    let create = "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'workers', '0', 'MKSTREAM')";
    client.insist(script(create, &format!("1 {}", Queue::Stream.key()))).await;
}

pub(super) async fn producer(client: Client) {
    while client.think().await {
        let queue = client.pick(&[Queue::Jobs, Queue::Jobs, Queue::Moved, Queue::Stream]);
        push(&client, queue, client.pick(&[1, 1, 1, 2, 3])).await;
    }
}

/// Lets a list grow over several pages, and takes elements from both ends.
pub(super) async fn backlog(client: Client) {
    while client.think().await {
        if client.chance(350) {
            push(&client, Queue::Backlog, 1 + client.below(8)).await;
        } else {
            pop(&client, Queue::Backlog, Queue::Backlog.pop(&client), None).await;
        }
    }
}

pub(super) async fn worker(client: Client, queue: Queue) {
    while client.think().await {
        let (began_us, mut blocked_us) = (client.now_us(), None);
        let until_us = client.healed_us().min(began_us + client.below(10 * SECOND));
        let mut next = Some((queue.pop(&client), None));
        while let Some((command, ticket)) = next.take() {
            match pop(&client, queue, command, ticket).await {
                PopOutcome::Popped(reply) => {
                    client.checks().waiters.on_served(client.now_us(), queue.key(), began_us);
                    acknowledge(&client, queue, &reply).await;
                }
                PopOutcome::Blocked(wait, ticket) => {
                    let blocked_us = *blocked_us.get_or_insert(client.now_us());
                    next = Waiter { queue, wait, ticket, blocked_us, until_us }.wait(&client).await;
                }
                PopOutcome::Failed => {}
            }
        }
    }
}

/// A blocked command.
struct Waiter {
    queue: Queue,
    wait: Wait,
    ticket: Ticket,
    /// The time at which the command first blocked.
    blocked_us: u64,
    /// The end of the command's timeout.
    until_us: u64,
}

impl Waiter {
    /// Waits for the waiter's turn. Returns the command to run then, unless the client has left.
    async fn wait(self, client: &Client) -> Option<(Program, Option<Ticket>)> {
        let Waiter { queue, wait, ticket, blocked_us, until_us } = self;
        let command = Program { commands: vec![wait.arguments.clone()], ..Program::default() };
        loop {
            // Worlds are short, so many requests end earlier than those of the API.
            let limit_ms = client.pick(&[WAIT_MS, WAIT_MS / 8]);
            let token = client.send_within(Op::Redis(RedisOp::Wait { wait: wait.clone(), ticket }), limit_ms);
            client.checks().waiters.on_wait(client.now_us(), queue.key(), token, blocked_us);
            let response = client.response_until(token, until_us).await;
            client.checks().waiters.on_wait_end(token);
            match response {
                None => {
                    client.send(Op::Redis(RedisOp::Leave { wait, ticket }));
                    return None;
                }
                #[cfg(feature = "planted")]
                Some(Ok(ReplyBody::Redis(RedisAnswer::NotWoken)))
                    if client.planted == Some(types::Planted::TicketRenewed) =>
                {
                    return Some((command, None));
                }
                Some(Ok(ReplyBody::Redis(RedisAnswer::NotWoken))) => continue,
                Some(Ok(ReplyBody::Redis(RedisAnswer::Woken))) => {}
                Some(Ok(other)) => {
                    client.unfit(&other);
                }
                Some(Err(_)) => client.pause(10 * MS).await,
            }
            break;
        }
        if client.chance(750) {
            return Some((command, Some(ticket)));
        }
        // The client has vanished. The leader is not always notified, since the client's node may have died too.
        #[cfg(feature = "planted")]
        if client.planted == Some(types::Planted::PopForClosedConnection) {
            client.send(Op::Redis(RedisOp::Run { program: command, ticket: Some(ticket) }));
        }
        if client.chance(300) {
            client.send(Op::Redis(RedisOp::Leave { wait, ticket }));
        }
        None
    }
}

async fn push(client: &Client, queue: Queue, count: u64) {
    let (key, sent_us) = (queue.key(), client.now_us());
    let processes: Vec<u64> = (0..count).map(|_| client.unique()).collect();
    let element = |process| format!("#{process}");
    let record_all = |kind| {
        for &process in &processes {
            record(client, process, kind, QueueForm::Push { queue: key.into(), element: element(process) });
        }
    };
    let command = |&process: &u64| {
        let padded = element(process) + &".".repeat(client.below(client.value_bytes) as usize);
        match queue {
            Queue::Stream => format!("XADD {key} * job {padded}"),
            _ => format!("RPUSH {key} {padded}"),
        }
    };
    record_all(Kind::Invoke);
    match client.run(program(&processes.iter().map(command).collect::<Vec<_>>().join(";"))).await {
        Ok(_) => {
            record_all(Kind::Ok);
            for &process in &processes {
                client.checks().waiters.on_pushed(sent_us..client.now_us(), key, element(process));
            }
        }
        Err(Applied::NotApplied) => record_all(Kind::Fail),
        Err(_) => record_all(Kind::Unknown),
    }
}

async fn pop(client: &Client, queue: Queue, program: Program, ticket: Option<Ticket>) -> PopOutcome {
    let token = client.send(Op::Redis(RedisOp::Run { program, ticket }));
    let record =
        |kind, element| record(client, token, kind, QueueForm::Pop { queue: queue.key().into(), element });
    record(Kind::Invoke, None);
    let replies = match client.response(token).await {
        Ok(ReplyBody::Redis(RedisAnswer::Blocked { wait, ticket })) => {
            record(Kind::Ok, None);
            return PopOutcome::Blocked(wait, ticket);
        }
        response => response.and_then(|body| client.replies(body)),
    };
    let popped = replies.and_then(|replies| match (&replies[..], &elements(&replies)[..]) {
        ([reply], [element]) => Ok((reply.clone(), Some(element.clone()))),
        ([Resp::Nil], []) if queue == Queue::Backlog => Ok((Resp::Nil, None)),
        _ => Err(client.unfit(&replies)),
    });
    match popped {
        Ok((reply, element)) => {
            client.checks().waiters.received.extend(element.clone());
            record(Kind::Ok, element);
            return PopOutcome::Popped(reply);
        }
        Err(Applied::NotApplied) => record(Kind::Fail, None),
        Err(_) => {
            client.checks().waiters.on_unknown_pop();
            // A lost reply excuses no loss if the store keeps the element.
            record(if queue.keeps_popped() { Kind::Fail } else { Kind::Unknown }, None);
        }
    }
    PopOutcome::Failed
}

/// Tries to remove the copy that the store keeps of a popped element.
async fn acknowledge(client: &Client, queue: Queue, reply: &Resp) {
    let command = match (queue, &texts(std::slice::from_ref(reply))[..]) {
        (Queue::Moved, [element]) => format!("LREM {TAKEN} 1 {element}"),
        (Queue::Stream, [key, id, ..]) => format!("XACK {key} workers {id}; XDEL {key} {id}"),
        _ => return,
    };
    drop(client.run(program(&command)).await);
}

/// Records the elements that no client has received: those in each queue, and those whose pops lost their replies.
pub(super) async fn read_remaining(client: &Client) {
    for queue in [Queue::Jobs, Queue::Moved, Queue::Stream, Queue::Backlog] {
        let (key, process) = (queue.key(), client.unique());
        let read = match queue {
            Queue::Moved => format!("LRANGE {TAKEN} 0 -1; LRANGE {key} 0 -1"),
            Queue::Stream => format!("{READ_GROUP} STREAMS {key} 0; {READ_GROUP} STREAMS {key} >"),
            Queue::Jobs | Queue::Backlog => format!("LRANGE {key} 0 -1"),
        };
        record(client, process, Kind::Invoke, QueueForm::Remaining { queue: key.into(), elements: None });
        let replies = client.insist(program(&read)).await;
        let (popped, queued) = replies.split_at(queue.keeps_popped().into());
        let mut received = client.checks().waiters.received.clone();
        let unreceived = elements(popped).into_iter().filter(|element| !received.remove(element));
        let elements = Some(unreceived.chain(elements(queued)).collect());
        record(client, process, Kind::Ok, QueueForm::Remaining { queue: key.into(), elements });
    }
}

fn record(client: &Client, process: u64, kind: Kind, form: QueueForm) {
    client
        .checks()
        .queues
        .add(process, kind, client.now_us(), form)
        .expect("each operation has its own process");
}

/// Returns the elements in replies, without their padding.
fn elements(replies: &[Resp]) -> Vec<String> {
    let padded = texts(replies).into_iter().filter(|text| text.starts_with('#'));
    padded.map(|text| text.trim_end_matches('.').to_owned()).collect()
}

/// Returns the strings in replies, at any depth.
fn texts(replies: &[Resp]) -> Vec<&str> {
    replies.iter().flat_map(|reply| reply.text().into_iter().chain(texts(reply.items()))).collect()
}
