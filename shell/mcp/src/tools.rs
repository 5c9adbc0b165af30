//! The tools. Each returns JSON, or an error that says whether the operation was applied.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use cli_support::provisional::{self, notices};
use quorate::{Keyspace, provisional::State};
use rmcp::{
    ServerHandler,
    handler::server::{router::tool::ToolRouter, wrapper::Parameters},
    model::{Implementation, ServerCapabilities, ServerConfig},
    tool, tool_handler, tool_router,
};
use serde_json::{Value, json};

use super::{
    arguments::{
        Append, Differences, Explain, FollowRun, Lag, List, ListStreams, Outcome, Read, ReadMany, ReadStream,
        StartRun, Watch, Write,
    },
    budget::Budget,
    cluster::{Cluster, describe_change_error, describe_read_error},
    pages::{self, Page, RESPONSE_BYTES_MAX, message_bytes, without_nulls},
    reads, runs, schemas, streams, watch, words, write,
};
use crate::Mcp;

const INSTRUCTIONS: &str = "Quorate is a replicated key-value store that states what each response guarantees. Read \
many keys, and keys that their values name, with one read_many. Do not poll: watch waits for a change. Give every \
write an idempotency_key of your own if you may have to repeat it, and if_revision if it depends on what you read. \
Leaderless keyspaces have neither, and only Raft keyspaces, the default, can be watched. A \
hint in a response says how to use fewer calls. A response with a warning is from a node without a majority: its data \
may be old, and a provisional write is not done until the tool outcome says so. Streams are ordered logs of \
records: append adds records, and read_stream reads them or waits for them. start_run starts a durable function, and \
follow_run waits for its result.";
/// Longest wait for a change, in milliseconds.
pub const WAIT_MS_MAX: u64 = 30_000;
/// Largest difference that `outcome` returns whole. It leaves room for the other fields.
const DIFFERENCE_BYTES_MAX: usize = RESPONSE_BYTES_MAX - 64 * 1024;

/// The tools offered to one agent, with the agent's budget.
pub struct Tools {
    cluster: Cluster,
    keyspace: String,
    read_only: bool,
    timeout: Duration,
    budget: Mutex<Budget>,
    started: Instant,
    tool_router: ToolRouter<Tools>,
}

/// The response as JSON text, or the reason of a failure.
type ToolResult = Result<String, String>;

impl Tools {
    /// Creates the tools with a full budget.
    pub fn new(cluster: Cluster, args: &Mcp) -> Tools {
        let mut tool_router = Tools::tool_router();
        for route in tool_router.map.values_mut() {
            schemas::simplify(Arc::make_mut(&mut route.attr.input_schema));
        }
        Tools {
            cluster,
            keyspace: args.connection.keyspace.clone(),
            read_only: args.read_only,
            timeout: args.connection.timeout(),
            budget: Mutex::new(Budget::new(args.calls_per_minute, args.bytes_per_minute)),
            started: Instant::now(),
            tool_router,
        }
    }

    fn keys(&self, keyspace: Option<&str>) -> Keyspace {
        self.cluster.keys(keyspace.unwrap_or(&self.keyspace))
    }

    fn handle(&self, keyspace: Option<&str>) -> Keyspace {
        self.cluster.keyspace(keyspace.unwrap_or(&self.keyspace))
    }

    /// Returns the idempotency key of a change, if the agent may change anything.
    fn begin_change(&self, idempotency_key: Option<String>) -> Result<String, String> {
        if self.read_only {
            return Err("not done: this agent has read-only access".to_owned());
        }
        self.budget().call(self.now_ms())?;
        Ok(idempotency_key.unwrap_or_else(|| format!("{:032x}", fastrand::u128(..))))
    }

    /// Subtracts the response to a change, which the agent gets even if other calls have spent the budget.
    fn end_change(&self, result: Result<Value, String>) -> ToolResult {
        charged(&mut self.budget(), result.map(|response| response.to_string()))
    }

    /// Runs a read if the budget allows it. Its page gets the bytes that parallel calls have left by its end.
    async fn within_budget(&self, work: impl Future<Output = Result<Page, String>>) -> ToolResult {
        self.budget().call(self.now_ms())?;
        let page = work.await;
        let mut budget = self.budget();
        let room = budget.room(self.now_ms())?;
        charged(&mut budget, page.and_then(|page| page.cut(room)))
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

fn charged(budget: &mut Budget, response: ToolResult) -> ToolResult {
    let (Ok(text) | Err(text)) = &response;
    budget.answered(message_bytes(text));
    response
}

#[tool_router]
impl Tools {
    /// Read one key.
    #[tool(annotations(read_only_hint = true))]
    async fn read(&self, Parameters(arguments): Parameters<Read>) -> ToolResult {
        let keyspace = self.keys(arguments.keyspace.as_deref());
        self.within_budget(reads::one(keyspace, self.cluster.session(), arguments)).await
    }

    /// Read many keys, then the keys named in their values, step by step, in one call. If the result is too long
    /// for one response, left_to_read contains the request for the rest. With follow, also_left_to_read may list further
    /// requests.
    #[tool(annotations(read_only_hint = true))]
    async fn read_many(&self, Parameters(arguments): Parameters<ReadMany>) -> ToolResult {
        let keyspace = self.keys(arguments.keyspace.as_deref());
        self.within_budget(reads::many(keyspace, self.cluster.session(), arguments)).await
    }

    /// List keys in order, one page at a time, without their values.
    #[tool(annotations(read_only_hint = true))]
    async fn list(&self, Parameters(arguments): Parameters<List>) -> ToolResult {
        let keyspace = self.keys(arguments.keyspace.as_deref());
        self.within_budget(reads::list(keyspace, arguments)).await
    }

    /// Wait until a key, or any key with a prefix, changes. Use this tool instead of reading a key repeatedly. The
    /// response contains the changes of up to 200 revisions, or none if the time is over, and a position, after
    /// which to continue without a gap. Leaderless and Paxos keyspaces cannot be watched.
    #[tool(annotations(read_only_hint = true))]
    async fn watch(&self, Parameters(arguments): Parameters<Watch>) -> ToolResult {
        let keyspace = self.keys(arguments.keyspace.as_deref());
        self.within_budget(watch::run(keyspace, &arguments, self.timeout)).await
    }

    /// Set or remove a key. The receipt says how many replicas have the change on disk, and a warning says if it is
    /// only provisional. A change sent several times with the same idempotency_key is applied once.
    #[tool(annotations(destructive_hint = true, idempotent_hint = false))]
    async fn write(&self, Parameters(arguments): Parameters<Write>) -> ToolResult {
        let name = self.begin_change(arguments.idempotency_key.clone())?;
        self.end_change(write::run(self.keys(arguments.keyspace.as_deref()), &arguments, &name).await)
    }

    /// Look up the outcome of a provisional write, or wait for it. The write is done only if took_effect is true.
    /// If it met another writer's value, difference contains both values. The outcome stays the same if an
    /// operator undoes that difference later, so read the key for its current value.
    #[tool(annotations(read_only_hint = true))]
    async fn outcome(&self, Parameters(arguments): Parameters<Outcome>) -> ToolResult {
        self.within_budget(async {
            let keyspace = self.handle(arguments.keyspace.as_deref());
            let wait = Duration::from_millis(arguments.wait_ms.min(WAIT_MS_MAX));
            let report = keyspace.wait_for_outcome(&arguments.id, wait).await.map_err(describe_read_error)?;
            let outcome = &report.outcome;
            let is_known = outcome.state.has_effect() || outcome.state == State::Refused;
            let is_whole = pages::fits(&json!(report.difference).to_string(), DIFFERENCE_BYTES_MAX);
            let difference = report.difference.as_ref();
            Ok(Page::whole(without_nulls(json!({
                "outcome": outcome.state,
                "took_effect": is_known.then(|| outcome.state.has_effect()),
                "meaning": provisional::words::outcome(outcome),
                "revision": outcome.revision,
                "difference": difference.filter(|_| is_whole),
                "excerpts": difference.filter(|_| !is_whole).map(provisional::words::difference),
            }))))
        })
        .await
    }

    /// List provisional writes that were refused, held, merged, or applied over another value, one page at a time.
    /// Each has excerpts of both values; outcome returns them whole.
    #[tool(annotations(read_only_hint = true))]
    async fn differences(&self, Parameters(arguments): Parameters<Differences>) -> ToolResult {
        self.within_budget(async {
            let (keyspace, cursor) = (self.keys(arguments.keyspace.as_deref()), arguments.cursor.as_deref());
            let mut page = keyspace.differences(cursor).await.map_err(describe_read_error)?;
            loop {
                let response = without_nulls(json!({
                    "differences": page.differences.iter().map(provisional::words::difference).collect::<Value>(),
                    "next": page.next,
                    "total": page.total,
                    "held": page.held,
                    "pending": page.pending,
                    "absent": page.absent.iter().map(provisional::words::absent).collect::<Value>(),
                    "warning": notices::of_read(&page.receipt),
                }));
                let (room, half) = (self.budget().room(self.now_ms())?, page.differences.len() as u32 / 2);
                if half == 0 || pages::fits(&response.to_string(), room) {
                    return Ok(Page::whole(response));
                }
                // Only a node can make the cursor of a shorter page.
                page = keyspace.differences_limited(cursor, half).await.map_err(describe_read_error)?;
            }
        })
        .await
    }

    /// List streams with their numbers of partitions, one page at a time.
    #[tool(annotations(read_only_hint = true))]
    async fn list_streams(&self, Parameters(arguments): Parameters<ListStreams>) -> ToolResult {
        let work = streams::list(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(async { work.await.map_err(describe_read_error) }).await
    }

    /// Read the records of one partition of a stream in order, or wait for new records. Pass next as from to continue
    /// without a gap. Reading removes no records, and moves no consumer group.
    #[tool(annotations(read_only_hint = true))]
    async fn read_stream(&self, Parameters(arguments): Parameters<ReadStream>) -> ToolResult {
        let work = streams::read(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(async { work.await.map_err(describe_read_error) }).await
    }

    /// Append records to a stream: all of them or none, durable on a majority of the nodes. Records sent several times
    /// with the same idempotency_key are appended once.
    #[tool(annotations(destructive_hint = false))]
    async fn append(&self, Parameters(arguments): Parameters<Append>) -> ToolResult {
        // The client would send nothing, so the result would have no receipt of a node.
        if arguments.records.is_empty() {
            return Err("nothing was appended, since `records` is empty; pass at least one record".to_owned());
        }
        let name = self.begin_change(arguments.idempotency_key.clone())?;
        let appended = streams::append(self.handle(arguments.keyspace.as_deref()), &arguments, &name).await;
        self.end_change(appended.map_err(|error| describe_change_error(&error, Some(&name))))
    }

    /// Show how far a consumer group is behind, in records and milliseconds: in total, and for the 200 partitions with
    /// the most lag. Without a group, list the groups.
    #[tool(annotations(read_only_hint = true))]
    async fn lag(&self, Parameters(arguments): Parameters<Lag>) -> ToolResult {
        let work = streams::lag(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(async { work.await.map_err(describe_read_error) }).await
    }

    /// Start a run of a durable function, which the cluster's workers continue after any crash. Calls with the same id
    /// start one run. follow_run returns its result.
    #[tool(annotations(destructive_hint = false))]
    async fn start_run(&self, Parameters(arguments): Parameters<StartRun>) -> ToolResult {
        let id = self.begin_change(arguments.id.clone())?;
        self.end_change(runs::start(self.handle(arguments.keyspace.as_deref()), &arguments, &id).await)
    }

    /// Show the state, progress and steps of a run, or wait for its end. The run has ended if its state is completed,
    /// failed or cancelled. Its result is JSON text.
    #[tool(annotations(read_only_hint = true))]
    async fn follow_run(&self, Parameters(arguments): Parameters<FollowRun>) -> ToolResult {
        let work = runs::follow(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(async { work.await.map_err(describe_read_error) }).await
    }

    /// Explain in plain words what a receipt guarantees, or what an error code means and what to do about it.
    #[tool(annotations(read_only_hint = true))]
    async fn explain(&self, Parameters(arguments): Parameters<Explain>) -> ToolResult {
        match (&arguments.receipt, &arguments.code) {
            (Some(receipt), None) => words::receipt(receipt),
            (None, Some(code)) => words::error(code),
            _ => Err("give either a receipt or a code".to_owned()),
        }
    }
}

#[tool_handler(router = self.tool_router)]
impl ServerHandler for Tools {
    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("quorate", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }
}
