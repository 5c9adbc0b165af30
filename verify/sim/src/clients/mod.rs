//! Clients: each runs one operation at a time, at any node, with a deadline. Their responses form a history.

pub(crate) mod bank;
pub(crate) mod degrade;
pub(crate) mod early_acks;
pub(crate) mod idempotency;
pub(crate) mod increments;
pub(crate) mod keyspaces;
pub(crate) mod leaderless;
pub(crate) mod locks;
pub(crate) mod operations;
pub(crate) mod paxos;
pub(crate) mod probes;
pub(crate) mod procedure;
pub(crate) mod redis;
pub(crate) mod sessions;
pub(crate) mod shared;
pub(crate) mod silence;
pub(crate) mod streams;
pub(crate) mod transactions;
pub(crate) mod transfers;
pub(crate) mod typed_values;
mod watch_events;
pub(crate) mod watches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use check::{Action, Answer, Completion, History};
use keyspace::{Command, Expect, KeyRange, Outcome, Query, QueryAnswer};
use node::{CatalogAnswer, CatalogOp, Op, Reply, ReplyBody, Request};
use scenario::Kind;
use storage::Row;
use types::{
    Applied, Contract, ErrorCode, NodeId, Problem,
    contract::{Ack, Read, Values},
};

use crate::{
    checks::{
        histories::HistoryRecorder,
        invariants::{CheckOutcome, is_left_out},
        read_leases,
    },
    clients::{
        idempotency::{AttemptKind, KeyedWrite},
        keyspaces::KeyspaceRequest,
        locks::{Holders, LockRequest},
        sessions::{Session, Sessions},
        transactions::TOGETHER,
        transfers::{Account, Transfer},
        typed_values::{Tallies, Tally},
    },
    world::{
        dice::Dice,
        failure::Violation,
        plan::{HISTORY_TTL_S, KEYSPACES, LIMITED, Plan, QUOTA_BYTES, SHARDED, SHARDS, TALLIED},
    },
};

/// Number of history processes of one client: the history has each key of a range read as a separate read by its
/// own process.
const PROCESSES_PER_CLIENT: u64 = 100;

/// The operation that a client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientOp {
    /// One operation on one key.
    One(Action),
    /// A write that may be acknowledged before it is committed. The history leaves these writes out.
    Early {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// When the write is to be acknowledged.
        ack: Ack,
    },
    /// One range read of all these keys.
    Range(Vec<String>),
    /// A read of one key with weaker freshness. The history leaves these reads out.
    Stale {
        /// The key.
        key: String,
        /// The requested freshness.
        read: Read,
    },
    /// The creation of the keyspace, with a contract that remembers idempotency keys for this number of seconds.
    Create(u64),
    /// A transaction that moves money from one account to another.
    Transfer(Transfer),
    /// A request about a keyspace that comes and goes. The history leaves these requests out.
    Brief {
        /// Name of the keyspace.
        name: &'static str,
        /// The request.
        ask: KeyspaceRequest,
    },
    /// A step of a client that holds locks.
    Hold(LockRequest),
    /// A step of a client that counts.
    Tally(Tally),
    /// A read of all accounts, in one transaction or one range read.
    Audit {
        /// Whether the accounts are read by a range read.
        by_range: bool,
    },
}

/// An operation that waits for its response.
#[derive(Clone, Debug)]
pub struct PendingOp {
    /// Number of the client.
    pub client: usize,
    /// Index of the keyspace.
    pub keyspace: usize,
    /// The requested operation.
    pub client_op: ClientOp,
    /// The client's session at the request.
    pub session: Session,
    /// The request sent to the node.
    pub request: Request,
    /// The node asked.
    pub node: NodeId,
    /// Time limit of the request, in milliseconds.
    pub timeout_ms: u64,
    /// The node's boot that received the request, if one has.
    pub delivered: Option<u64>,
    /// The task of the finale that this operation performs, if any.
    pub task: Option<Task>,
    /// The idempotency key of the request, if any, and which try it is.
    pub try_of: Option<AttemptKind>,
}

/// An operation that must succeed after all faults are healed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The node to ask.
    pub node: NodeId,
    /// Index of the keyspace.
    pub keyspace: usize,
    /// The key.
    pub key: String,
    /// The operation.
    pub errand: TaskOp,
}

/// The operation of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskOp {
    /// Create the keyspace. An existing keyspace is fine under any contract.
    Create,
    /// Write the key.
    Write,
    /// Read the key.
    Read,
}

/// Possible times for which keyspaces remember idempotency keys, in seconds.
///
/// The shorter time is longer than a client continues to use one key: see `keyed`.
pub(crate) const TTLS_S: [u64; 2] = [86_400, 25];

/// The end of an operation.
#[derive(Debug)]
pub struct OpEnd {
    /// Number of the client.
    pub client: usize,
    /// Whether the operation took effect.
    pub ok: bool,
}

/// The ordinary clients of a world, and the histories of their operations.
#[derive(Debug)]
pub struct Clients {
    pub(crate) dice: Dice,
    pub(crate) keys: u64,
    pub(crate) transactions: bool,
    /// Kinds of operation that the clients leave out.
    pub(crate) idle: BTreeSet<Kind>,
    pub(crate) hot_key_per_mille: u64,
    /// Number of keyspaces that come and go.
    pub(crate) briefs: usize,
    pub(crate) value_bytes: u64,
    /// The current write with an idempotency key of each client.
    pub(crate) keyed: Vec<Option<KeyedWrite>>,
    /// Last revision of each key that each client has seen.
    pub(crate) known: Vec<BTreeMap<(usize, String), u64>>,
    /// The keyspace and key of each client's last write.
    pub(crate) wrote: Vec<Option<(usize, String)>>,
    /// The accounts of each keyspace, as each client last saw them.
    pub(crate) audited: Vec<BTreeMap<usize, Vec<Account>>>,
    pub(crate) waiting: BTreeMap<u64, PendingOp>,
    /// The session of each client.
    pub sessions: Sessions,
    pub(crate) tokens: u64,
    /// The clients that hold locks.
    pub holders: Holders,
    /// The clients that count.
    pub tallies: Tallies,
    /// Histories of lock holders, writes with idempotency keys, watches and sessions, for the checkers.
    pub(crate) saw: HistoryRecorder,
    /// The history of each keyspace: requests and responses.
    pub histories: Vec<History>,
    /// Remaining tasks of the finale.
    pub tasks: VecDeque<Task>,
}

impl Clients {
    /// Creates the clients of a world.
    pub fn new(dice: Dice, plan: &Plan) -> Clients {
        let (ordinary, holding) = (plan.clients as usize, (plan.clients + plan.holders) as usize);
        let all = holding + plan.talliers as usize;
        Clients {
            dice,
            keys: plan.keys,
            transactions: plan.transactions,
            idle: plan.idle.clone(),
            hot_key_per_mille: plan.hot_key_per_mille,
            briefs: plan.briefs,
            value_bytes: plan.value_bytes,
            keyed: vec![None; all],
            known: vec![BTreeMap::new(); all],
            wrote: vec![None; all],
            audited: vec![BTreeMap::new(); all],
            waiting: BTreeMap::new(),
            sessions: Sessions::new(all, plan.sharding()),
            tokens: 0,
            holders: Holders::new(ordinary, plan),
            tallies: Tallies::new(holding, plan.talliers),
            saw: HistoryRecorder::new(plan),
            histories: KEYSPACES.map(|_| History::new()).to_vec(),
            tasks: VecDeque::new(),
        }
    }

    /// Returns the number of clients.
    pub fn count(&self) -> usize {
        self.known.len()
    }

    /// Returns the keys of a keyspace.
    pub fn keys(&self) -> Vec<String> {
        (0..self.keys).map(|number| format!("k{number}")).chain([TOGETHER.to_string()]).collect()
    }

    /// Returns the operation of a token if it still waits.
    pub fn waiting(&mut self, token: u64) -> Option<&mut PendingOp> {
        self.waiting.get_mut(&token)
    }

    /// Returns the tokens and operations that wait.
    pub fn all_waiting(&self) -> impl Iterator<Item = (u64, &PendingOp)> {
        self.waiting.iter().map(|(token, waiting)| (*token, waiting))
    }

    /// Starts the next task of the finale on this client, if one is left. Returns the token.
    pub fn invoke_task(&mut self, client: usize, now_us: u64) -> Option<u64> {
        let task = self.tasks.pop_front()?;
        let key = task.key.clone();
        let client_op = match task.errand {
            TaskOp::Create => ClientOp::Create(self.dice.pick(&TTLS_S)),
            TaskOp::Write => ClientOp::One(Action::Write { key, value: self.value() }),
            TaskOp::Read => ClientOp::One(Action::Read { key }),
        };
        Some(self.invoke(client, now_us, task.node, task.keyspace, client_op, 2_000, Some(task)))
    }

    #[expect(clippy::too_many_arguments, reason = "each is one fact of the operation")]
    pub(crate) fn invoke(
        &mut self,
        client: usize,
        now_us: u64,
        node: NodeId,
        keyspace: usize,
        client_op: ClientOp,
        timeout_ms: u64,
        task: Option<Task>,
    ) -> u64 {
        self.tokens += 1;
        for (process, action) in processes(client, &client_op) {
            let invoked = self.histories[keyspace].invoke(process, now_us, action);
            invoked.expect("a client does one thing at a time");
        }
        let (op, try_of) = match &mut self.keyed[client] {
            Some(keyed) => (keyed.op(op(keyspace, &client_op)), Some(AttemptKind::First)),
            None => (op(keyspace, &client_op), None),
        };
        let name = keyspaces::of(&client_op).map_or(KEYSPACES[keyspace], |(name, _)| name);
        let request = Request::new(name, op);
        let session = self.sessions.of(client).clone();
        let request = match keyspaces::of(&client_op) {
            Some((_, ask)) => ask.request(request),
            None => in_session(request, &session, &client_op),
        };
        if let ClientOp::One(Action::Write { value, .. } | Action::Cas { value, .. }) = &client_op {
            self.sessions.on_write(client, value);
        }
        let delivered = None;
        let waiting = PendingOp {
            client,
            keyspace,
            client_op,
            session,
            request,
            node,
            timeout_ms,
            delivered,
            task,
            try_of,
        };
        self.saw.asks(now_us, &waiting);
        self.waiting.insert(self.tokens, waiting);
        self.tokens
    }

    /// Ends an operation without a response: its request never reached a node, or its effect or response is lost.
    /// `applied` says what is known about the effect.
    pub fn lose(&mut self, now_us: u64, token: u64, applied: Applied) -> Option<OpEnd> {
        let waiting = self.waiting.remove(&token)?;
        let ended = OpEnd { client: waiting.client, ok: false };
        self.saw.lost(now_us, &waiting, applied);
        self.after_tally_failure(&waiting, now_us, applied);
        let Some(applied) = self.after_failure(&waiting, now_us, applied) else { return Some(ended) };
        let completion = || match applied {
            Applied::NotApplied => Completion::Fail { current: None },
            Applied::Applied | Applied::Unknown => Completion::Unknown,
        };
        for (process, _) in processes(waiting.client, &waiting.client_op) {
            self.complete(waiting.keyspace, process, now_us, completion());
        }
        self.tasks.extend(waiting.task);
        Some(ended)
    }

    /// Ends an operation that the history leaves out.
    pub fn end(&mut self, token: u64) -> Option<OpEnd> {
        let waiting = self.waiting.remove(&token)?;
        Some(OpEnd { client: waiting.client, ok: true })
    }

    /// Records a node's response in the history.
    ///
    /// # Errors
    /// If the response does not match the request.
    pub fn reply(
        &mut self,
        now_us: u64,
        token: u64,
        result: &Result<Reply, Problem>,
    ) -> Result<OpEnd, Violation> {
        let Some(waiting) = self.waiting.get(&token) else {
            return Err(Violation::safety("one_reply", format!("request {token} was answered twice")));
        };
        let reply = match result {
            // A keyspace over its quota has not executed the request, so the client may send it again. A task of
            // the finale is done with such a response.
            Ok(Reply { body: ReplyBody::Outcome(Outcome::OverQuota { .. }), .. }) => {
                let waiting = self.waiting.get_mut(&token).expect("it was just found");
                waiting.task = None;
                let ended = self.lose(now_us, token, Applied::NotApplied);
                return Ok(OpEnd { ok: true, ..ended.expect("it was waiting") });
            }
            Ok(reply) => {
                self.saw.record_reply(now_us, waiting, reply);
                reply
            }
            Err(Problem { code: ErrorCode::Conflict, .. })
                if matches!(waiting.client_op, ClientOp::Create(_)) =>
            {
                let waiting = self.waiting.remove(&token).expect("it was just found");
                return Ok(OpEnd { client: waiting.client, ok: true });
            }
            Err(problem) => {
                if matches!(waiting.client_op, ClientOp::Hold(_)) {
                    self.holders.on_problem(waiting.client, Some(problem));
                }
                self.saw.refused(now_us, waiting, problem);
                self.check_refusal(token, problem).unless_left_out()?;
                let ended = self.lose(now_us, token, problem.applied);
                return Ok(ended.expect("it was waiting"));
            }
        };
        let nonsense = || {
            Violation::safety(
                "answers_fit",
                format!("request {token} {:?} got {:?}", waiting.client_op, reply.body),
            )
        };
        let completions = match (&waiting.client_op, &reply.body) {
            (ClientOp::One(action), body) if action.key() == TOGETHER => {
                vec![transactions::completion(action, body)?.ok_or_else(nonsense)?]
            }
            (ClientOp::One(action), body) => vec![completion(action, body).ok_or_else(nonsense)?],
            (ClientOp::Range(keys), ReplyBody::Answer(QueryAnswer::Range { items, next: None, .. })) => {
                let row =
                    |key: &str| items.iter().find(|item| item.key == key.as_bytes()).map(|item| &item.row);
                let read = |key: &String| {
                    let row = if key == TOGETHER {
                        transactions::one(transactions::parts().map(|part| row(&part)))?
                    } else {
                        row(key)
                    };
                    Ok(read(row))
                };
                keys.iter().map(read).collect::<Result<_, Violation>>()?
            }
            (ClientOp::Create(_), ReplyBody::Catalog(CatalogAnswer::Created { .. })) => Vec::new(),
            (ClientOp::Transfer(_), ReplyBody::Outcome(outcome)) => {
                transfers::check(outcome).ok_or_else(nonsense)?;
                Vec::new()
            }
            (ClientOp::Audit { .. }, ReplyBody::Answer(answer)) => {
                let accounts = transfers::accounts(answer).ok_or_else(nonsense)?;
                transfers::check_sum(&accounts).unless_left_out()?;
                self.audited[waiting.client].insert(waiting.keyspace, accounts);
                Vec::new()
            }
            (ClientOp::Stale { .. }, ReplyBody::Answer(QueryAnswer::Get { .. })) => Vec::new(),
            (ClientOp::Early { .. }, ReplyBody::Accepted | ReplyBody::Outcome(Outcome::Put { .. })) => {
                Vec::new()
            }
            // These responses were checked before.
            (ClientOp::Hold(_) | ClientOp::Tally(_), _) => Vec::new(),
            (
                ClientOp::Range(_)
                | ClientOp::Stale { .. }
                | ClientOp::Early { .. }
                | ClientOp::Create(_)
                | ClientOp::Transfer(_)
                | ClientOp::Brief { .. }
                | ClientOp::Audit { .. },
                _,
            ) => {
                return Err(nonsense());
            }
        };
        let waiting = self.waiting.remove(&token).expect("it was just found");
        self.sessions.on_reply(&waiting.session, &waiting, reply)?;
        let over = match self.after_success(&waiting, reply) {
            Err(broken) if is_left_out(broken.invariant) => {
                self.keyed[waiting.client] = None;
                matches!(waiting.try_of, Some(AttemptKind::Repeated | AttemptKind::Misused))
            }
            over => over?,
        };
        if over {
            return Ok(OpEnd { client: waiting.client, ok: true });
        }
        for ((process, action), completion) in
            processes(waiting.client, &waiting.client_op).into_iter().zip(completions)
        {
            self.learn(&waiting, action.key(), &completion);
            self.complete(waiting.keyspace, process, now_us, completion);
        }
        Ok(OpEnd { client: waiting.client, ok: true })
    }

    fn learn(&mut self, waiting: &PendingOp, key: &str, completion: &Completion) {
        if matches!(completion, Completion::Ok(Answer::Written { .. })) {
            self.wrote[waiting.client] = Some((waiting.keyspace, key.to_string()));
        }
        let revision = match completion {
            Completion::Ok(Answer::Read { revision, .. } | Answer::Written { revision }) => {
                revision.unwrap_or(0)
            }
            Completion::Fail { current: Some(current) } => *current,
            Completion::Ok(Answer::Deleted { .. }) => 0,
            Completion::Ok(Answer::ReadMany { .. })
            | Completion::Fail { current: None }
            | Completion::Differs { .. }
            | Completion::Unknown => return,
        };
        self.known[waiting.client].insert((waiting.keyspace, key.to_string()), revision);
    }

    pub(crate) fn complete(&mut self, keyspace: usize, process: u64, now_us: u64, completion: Completion) {
        let completed = self.histories[keyspace].complete(process, now_us, completion);
        completed.expect("the completion is of the open operation");
    }
}

/// Returns the history processes of an operation, each with its action.
fn processes(client: usize, client_op: &ClientOp) -> Vec<(u64, Action)> {
    let first = client as u64 * PROCESSES_PER_CLIENT;
    match client_op {
        ClientOp::One(action) => vec![(first, action.clone())],
        ClientOp::Create(_) | ClientOp::Stale { .. } | ClientOp::Brief { .. } | ClientOp::Early { .. } => {
            Vec::new()
        }
        ClientOp::Hold(_) | ClientOp::Tally(_) => Vec::new(),
        ClientOp::Range(keys) => {
            (first..).zip(keys.iter().map(|key| Action::Read { key: key.clone() })).collect()
        }
        ClientOp::Transfer(_) | ClientOp::Audit { .. } => Vec::new(),
    }
}

/// Whether a write asks for an acknowledgement from every replica. About one write in twelve does, and the same
/// write does so each time it is sent.
fn on_all(action: &Action) -> bool {
    let text = match action {
        Action::Write { value, .. } => value,
        _ => action.key(),
    };
    text.len() % 12 == 5
}

/// Adds the client's session to a request.
pub(crate) fn in_session(mut request: Request, session: &Session, client_op: &ClientOp) -> Request {
    request.options.session = session.token.clone();
    if let ClientOp::One(action @ (Action::Write { .. } | Action::Delete { .. })) = client_op
        && on_all(action)
    {
        request.options.ack = Some(Ack::All);
    }
    if let ClientOp::Early { ack, .. } = client_op {
        request.options.ack = Some(*ack);
    }
    if let ClientOp::Stale { read, .. } = client_op {
        request.options.read = Some(*read);
    }
    request
}

pub(crate) fn op(keyspace: usize, client_op: &ClientOp) -> Op {
    let put = |key: &str, value: &str, expect| {
        let (key, value) = (key.as_bytes().to_vec(), value.as_bytes().to_vec());
        Op::Command(Command::Put { key, value, expect, lease: None })
    };
    match client_op {
        ClientOp::One(action) if action.key() == TOGETHER => transactions::op(action),
        ClientOp::Early { key, value, .. } => early_acks::op(key, value),
        ClientOp::Transfer(transfer) => transfer.op(),
        ClientOp::Hold(_) | ClientOp::Tally(_) => unreachable!("they make their requests themselves"),
        ClientOp::Audit { by_range } => transfers::audit(*by_range),
        ClientOp::Brief { ask, .. } => ask.op(),
        ClientOp::Stale { key, .. } | ClientOp::One(Action::Read { key }) => {
            Op::Query(Query::Get { key: key.as_bytes().to_vec() })
        }
        ClientOp::One(Action::Write { key, value }) => put(key, value, Expect::Anything),
        ClientOp::One(Action::Cas { key, expected_revision: 0, value }) => put(key, value, Expect::Absent),
        ClientOp::One(Action::Cas { key, expected_revision, value }) => {
            put(key, value, Expect::Revision(*expected_revision))
        }
        ClientOp::One(Action::Delete { key }) => {
            Op::Command(Command::Delete { key: key.as_bytes().to_vec(), expect: Expect::Anything })
        }
        ClientOp::One(Action::CasValue { .. } | Action::ReadMany { .. } | Action::Final { .. }) => {
            unreachable!("no client asks so")
        }
        ClientOp::Create(idempotency_ttl_s) => {
            let shards = if keyspace == SHARDED { SHARDS } else { 1 };
            let quota_bytes = (keyspace == LIMITED).then_some(QUOTA_BYTES);
            let values = if keyspace == TALLIED { Values::Map } else { Values::Register };
            Op::Catalog(CatalogOp::Create(Contract {
                idempotency_ttl_s: *idempotency_ttl_s,
                history_ttl_s: HISTORY_TTL_S,
                shards,
                quota_bytes,
                lease_reads: read_leases::has_lease_reads(keyspace),
                values,
                ..Contract::default()
            }))
        }
        ClientOp::Range(_) => {
            let range = KeyRange::default();
            Op::Query(Query::Range { range, limit: 1_000, keys_only: false, descending: false })
        }
    }
}

/// Returns the history's entry for a read that found this row.
pub(crate) fn read(row: Option<&Row>) -> Completion {
    Completion::Ok(Answer::Read {
        value: row.map(|row| text(&row.value)),
        revision: row.map(|row| row.mod_revision),
    })
}

fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

/// Returns the history's entry for a response to an action; `None` if the response does not match the action.
pub(crate) fn completion(action: &Action, body: &ReplyBody) -> Option<Completion> {
    Some(match (action, body) {
        (Action::Read { .. }, ReplyBody::Answer(QueryAnswer::Get { row, .. })) => read(row.as_ref()),
        (Action::Write { .. } | Action::Cas { .. }, ReplyBody::Outcome(Outcome::Put { revision, .. })) => {
            Completion::Ok(Answer::Written { revision: Some(*revision) })
        }
        (Action::Cas { .. }, ReplyBody::Outcome(Outcome::Conflict { current, .. })) => {
            Completion::Fail { current: Some(*current) }
        }
        (Action::Delete { .. }, ReplyBody::Outcome(Outcome::Deleted { revision, existed })) => {
            let revision = existed.then_some(*revision);
            Completion::Ok(Answer::Deleted { existed: Some(*existed), revision })
        }
        _ => return None,
    })
}
