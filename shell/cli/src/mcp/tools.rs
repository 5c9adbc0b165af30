//! The tools. Each returns JSON, or an error that says whether the operation was applied.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderName, HeaderValue, Method, header};
use quorate::provisional::State;
use rmcp::{
    ServerHandler,
    handler::server::{router::tool::ToolRouter, wrapper::Parameters},
    model::{Implementation, ServerCapabilities, ServerConfig},
    tool, tool_handler, tool_router,
};
use serde_json::{Value, json};

use super::{
    arguments::{
        Append, Differences, Explain, Lag, List, ListStreams, Outcome, Read, ReadMany, ReadStream, Watch,
        Write,
    },
    budget::Budget,
    cluster::Cluster,
    streams, words,
};
use crate::{
    args::Mcp,
    client::{Repeat, api::encode},
    provisional::{self, notices},
};

const INSTRUCTIONS: &str = "Quorate is a replicated key-value store that states what each response guarantees. Read \
many keys, and keys that their values name, with one read_many. Do not poll: watch waits for a change. Give every \
write an idempotency_key of your own if you may have to repeat it, and if_revision if it depends on what you read. A \
hint in a response says how to use fewer calls. A response with a warning is from a node without a majority: its data \
may be old, and a provisional write is not done until the tool outcome says so. Streams are ordered logs of \
records: append adds records, and read_stream reads them or waits for them.";
/// Longest wait for a change, in milliseconds.
pub const WAIT_MS_MAX: u64 = 30_000;
/// Largest number of items on a page.
pub const PAGE_MAX: u32 = 200;

/// The tools offered to one agent, with the agent's budget.
pub struct Tools {
    cluster: Cluster,
    keyspace: String,
    read_only: bool,
    budget: Mutex<Budget>,
    started: Instant,
    tool_router: ToolRouter<Tools>,
}

/// The response as JSON text, or the reason of a failure.
type ToolResult = Result<String, String>;

impl Tools {
    /// Creates the tools with a full budget.
    pub fn new(cluster: Cluster, args: &Mcp) -> Tools {
        Tools {
            cluster,
            keyspace: args.connection.keyspace.clone(),
            read_only: args.read_only,
            budget: Mutex::new(Budget::new(args.calls_per_minute, args.bytes_per_minute)),
            started: Instant::now(),
            tool_router: Tools::tool_router(),
        }
    }

    fn path(&self, keyspace: Option<&str>) -> String {
        format!("/v1/keyspaces/{}", encode(keyspace.unwrap_or(&self.keyspace).as_bytes()))
    }

    fn handle(&self, keyspace: Option<&str>) -> quorate::Keyspace {
        self.cluster.keyspace(keyspace.unwrap_or(&self.keyspace))
    }

    /// Returns the idempotency key of a change, if the agent may change anything.
    fn begin_change(&self, idempotency_key: Option<String>) -> Result<String, String> {
        if self.read_only {
            return Err("not done: this agent has read-only access".to_owned());
        }
        Ok(idempotency_key.unwrap_or_else(|| format!("{:032x}", fastrand::u128(..))))
    }

    /// Runs `work` if the budget allows it, and subtracts the length of the response.
    async fn within_budget(&self, work: impl Future<Output = Result<Value, String>>) -> ToolResult {
        let now_ms = self.started.elapsed().as_millis() as u64;
        self.budget.lock().unwrap_or_else(PoisonError::into_inner).call(now_ms)?;
        let response = work.await.map(|answer| answer.to_string());
        let length = response.as_ref().map_or_else(String::len, String::len);
        self.budget.lock().unwrap_or_else(PoisonError::into_inner).answered(length);
        response
    }

    /// Sends a pipeline of reads. An eventual read has no session, so it works even if the session cannot be served.
    async fn pipeline(
        &self,
        keyspace: Option<&str>,
        read: Option<&str>,
        document: &Value,
    ) -> Result<Value, String> {
        let path = format!("{}/pipeline{}", self.path(keyspace), reading(read));
        let mut headers = vec![(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        headers.extend(self.cluster.session().filter(|_| read != Some("eventual")));
        let answer =
            self.cluster.ask(Method::POST, path, headers, document.to_string(), Repeat::Read).await?;
        serde_json::from_slice(&answer.body).map_err(|error| format!("the answer is not JSON: {error}"))
    }
}

#[tool_router]
impl Tools {
    /// Read one key.
    #[tool(annotations(read_only_hint = true))]
    async fn read(&self, Parameters(arguments): Parameters<Read>) -> ToolResult {
        self.within_budget(async {
            let document = json!({"get": [arguments.key]});
            let answer =
                self.pipeline(arguments.keyspace.as_deref(), arguments.read.as_deref(), &document).await?;
            let read = &answer["steps"][0][0];
            let mut response = shown(read);
            response["hint"] = read["receipt"]["hint"].clone();
            if arguments.receipt {
                response["receipt"] = read["receipt"].clone();
            }
            Ok(without_nulls(response))
        })
        .await
    }

    /// Read many keys, then the keys named in their values, step by step, in one call. If the result is too long
    /// for one response, left_to_read contains the request for the rest.
    #[tool(annotations(read_only_hint = true))]
    async fn read_many(&self, Parameters(arguments): Parameters<ReadMany>) -> ToolResult {
        self.within_budget(async {
            let document = json!({"get": arguments.keys, "follow": arguments.follow});
            let answer =
                self.pipeline(arguments.keyspace.as_deref(), arguments.read.as_deref(), &document).await?;
            let step = |step: &Value| -> Value {
                step.as_array().into_iter().flatten().map(|read| without_nulls(shown(read))).collect()
            };
            let steps: Vec<Value> = answer["steps"].as_array().into_iter().flatten().map(step).collect();
            let mut response = json!({"steps": steps, "calls_saved": answer["calls_saved"]});
            if let Value::Object(next) = &answer["next"] {
                response["left_to_read"] = json!({"keys": next["get"], "follow": next["follow"]});
            }
            Ok(response)
        })
        .await
    }

    /// List keys in order, one page at a time, without their values.
    #[tool(annotations(read_only_hint = true))]
    async fn list(&self, Parameters(arguments): Parameters<List>) -> ToolResult {
        self.within_budget(async {
            let (limit, prefix) = (arguments.limit.clamp(1, PAGE_MAX), encode(arguments.prefix.as_bytes()));
            let mut path =
                format!("{}/keys?prefix={prefix}&limit={limit}", self.path(arguments.keyspace.as_deref()));
            if let Some(cursor) = &arguments.cursor {
                path += &format!("&cursor={}", encode(cursor.as_bytes()));
            }
            let answer = self.cluster.ask(Method::GET, path, Vec::new(), String::new(), Repeat::Read).await?;
            let page: Value = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            let items = page["items"].as_array().into_iter().flatten();
            let item = |item: &Value| {
                json!({
                    "key": bytes_as_json(&item["key_base64"]),
                    "revision": item["mod_revision"],
                    "value_bytes": item["value_bytes"],
                })
            };
            let mut response = json!({"keys": items.map(item).collect::<Vec<_>>(), "next": page["next"]});
            if let Some(warning) = notices::of_read(&page["receipt"]) {
                response["warning"] = warning.into();
            }
            Ok(response)
        })
        .await
    }

    /// Wait until a key, or any key with a prefix, changes. Use this tool instead of reading a key repeatedly. The
    /// response contains the changes of one or more revisions, or none if the time is over, and next_revision, from
    /// which to continue without a gap.
    #[tool(annotations(read_only_hint = true))]
    async fn watch(&self, Parameters(arguments): Parameters<Watch>) -> ToolResult {
        self.within_budget(async {
            let (name, watched) = match (&arguments.key, &arguments.prefix) {
                (Some(key), None) => ("key", key),
                (None, Some(prefix)) => ("prefix", prefix),
                _ => return Err("name either a key or a prefix".to_owned()),
            };
            let wait_ms = arguments.wait_ms.clamp(1, WAIT_MS_MAX);
            let mut path = format!(
                "{}/watch?{name}={}&for_ms={wait_ms}",
                self.path(arguments.keyspace.as_deref()),
                encode(watched.as_bytes())
            );
            if let Some(shard) = arguments.shard {
                path += &format!("&shard={shard}");
            }
            if let Some(from) = arguments.from_revision {
                path += &format!("&from_revision={from}");
            }
            let mut answer = self.cluster.changes(&path, Duration::from_millis(wait_ms)).await?;
            for change in answer["changes"].as_array_mut().into_iter().flatten() {
                for event in change["events"].as_array_mut().into_iter().flatten() {
                    *event = json!({
                        "type": event["type"], "key": bytes_as_json(&event["key_base64"]),
                        "value": bytes_as_json(&event["value_base64"]),
                    });
                }
            }
            Ok(answer)
        })
        .await
    }

    /// Set or remove a key. An answered change is durable on a majority of the nodes, unless the response says that it
    /// is provisional. A change sent several times with the same idempotency_key is applied once.
    #[tool(annotations(destructive_hint = true, idempotent_hint = true))]
    async fn write(&self, Parameters(arguments): Parameters<Write>) -> ToolResult {
        let name = self.begin_change(arguments.idempotency_key)?;
        self.within_budget(async {
            let quoted = format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""));
            let quoted = HeaderValue::try_from(quoted).map_err(|_| "an idempotency_key must be printable ASCII")?;
            let mut headers = vec![(HeaderName::from_static("idempotency-key"), quoted)];
            match arguments.if_revision {
                None => {}
                Some(0) if arguments.value.is_none() => {
                    return Err("not done: a key that must not exist cannot be removed".to_owned());
                }
                Some(0) => headers.push((header::IF_NONE_MATCH, HeaderValue::from_static("*"))),
                Some(revision) => {
                    let tag = HeaderValue::try_from(format!("\"{revision}\"")).expect("digits and quotes");
                    headers.push((header::IF_MATCH, tag));
                }
            }
            let ack = arguments.ack.map(|ack| format!("?ack={}", encode(ack.as_bytes()))).unwrap_or_default();
            let path = format!("{}/keys/{}{ack}", self.path(arguments.keyspace.as_deref()), encode(arguments.key.as_bytes()));
            let method = if arguments.value.is_some() { Method::PUT } else { Method::DELETE };
            let body = arguments.value.unwrap_or_default();
            let answer = self.cluster.ask(method, path, headers, body, Repeat::Keyed).await;
            let answer = answer.map_err(|error| format!("{error} [idempotency_key: {name}]"))?;
            let said: Value = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            let receipt = &said["receipt"];
            let mut response = json!({
                "revision": said["revision"], "idempotency_key": name, "done_before": receipt["deduplicated"], "receipt": receipt,
            });
            if let Some(write) = notices::accepted(&said) {
                let next_step = "Do not repeat it or report it as done; call outcome with provisional.id.";
                response["warning"] = format!("PROVISIONAL: {}. {next_step}", notices::of_write(&write)).into();
                response["provisional"] = json!(write);
            }
            Ok(response)
        })
        .await
    }

    /// Look up the outcome of a provisional write, or wait for it. The write is done only if took_effect is true.
    /// If it met another writer's value, difference contains both values. The outcome stays the same if an
    /// operator undoes that difference later, so read the key for its current value.
    #[tool(annotations(read_only_hint = true))]
    async fn outcome(&self, Parameters(arguments): Parameters<Outcome>) -> ToolResult {
        self.within_budget(async {
            let keyspace = arguments.keyspace.as_deref().unwrap_or(&self.keyspace);
            let wait = Duration::from_millis(arguments.wait_ms.min(WAIT_MS_MAX));
            let report = self.cluster.outcome(keyspace, &arguments.id, wait).await?;
            let outcome = &report.outcome;
            let is_known = outcome.state.has_effect() || outcome.state == State::Refused;
            Ok(without_nulls(json!({
                "outcome": outcome.state,
                "took_effect": is_known.then(|| outcome.state.has_effect()),
                "meaning": provisional::words::outcome(outcome),
                "revision": outcome.revision,
                "difference": report.difference,
            })))
        })
        .await
    }

    /// List provisional writes that were refused, held, merged, or applied over another value, one page at a time.
    /// Each has excerpts of both values; outcome returns them whole.
    #[tool(annotations(read_only_hint = true))]
    async fn differences(&self, Parameters(arguments): Parameters<Differences>) -> ToolResult {
        self.within_budget(async {
            let after = arguments.cursor.map(|cursor| format!("?after={}", encode(cursor.as_bytes())));
            let path = format!(
                "{}/differences{}",
                self.path(arguments.keyspace.as_deref()),
                after.unwrap_or_default()
            );
            let answer = self.cluster.ask(Method::GET, path, Vec::new(), String::new(), Repeat::Read).await?;
            let page: quorate::provisional::Differences =
                serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            Ok(without_nulls(json!({
                "differences": page.differences.iter().map(provisional::words::difference).collect::<Value>(),
                "next": page.next,
                "total": page.total,
                "held": page.held,
                "pending": page.pending,
                "absent": page.absent.iter().map(provisional::words::absent).collect::<Value>(),
                "warning": notices::of_read(&json!(page.receipt)),
            })))
        })
        .await
    }

    /// List streams with their numbers of partitions, one page at a time.
    #[tool(annotations(read_only_hint = true))]
    async fn list_streams(&self, Parameters(arguments): Parameters<ListStreams>) -> ToolResult {
        let work = streams::list(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(self.cluster.run(Repeat::Read, work)).await
    }

    /// Read the records of one partition of a stream in order, or wait for new records. Pass next as from to continue
    /// without a gap. Reading removes no records, and moves no consumer group.
    #[tool(annotations(read_only_hint = true))]
    async fn read_stream(&self, Parameters(arguments): Parameters<ReadStream>) -> ToolResult {
        let work = streams::read(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(self.cluster.run(Repeat::Read, work)).await
    }

    /// Append records to a stream: all of them or none, durable on a majority of the nodes. Records sent several times
    /// with the same idempotency_key are appended once.
    #[tool(annotations(destructive_hint = false))]
    async fn append(&self, Parameters(arguments): Parameters<Append>) -> ToolResult {
        let name = self.begin_change(arguments.idempotency_key.clone())?;
        self.within_budget(async {
            let work = streams::append(self.handle(arguments.keyspace.as_deref()), &arguments, &name);
            let appended = self.cluster.run(Repeat::Keyed, work).await;
            appended.map_err(|error| format!("{error} [idempotency_key: {name}]"))
        })
        .await
    }

    /// Show how far a consumer group is behind, in records and milliseconds: in total, and for the 200 partitions with
    /// the most lag. Without a group, list the groups.
    #[tool(annotations(read_only_hint = true))]
    async fn lag(&self, Parameters(arguments): Parameters<Lag>) -> ToolResult {
        let work = streams::lag(self.handle(arguments.keyspace.as_deref()), &arguments);
        self.within_budget(self.cluster.run(Repeat::Read, work)).await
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

fn reading(read: Option<&str>) -> String {
    read.map(|read| format!("?read={}", encode(read.as_bytes()))).unwrap_or_default()
}

/// Converts a read key to the fields that an agent needs.
fn shown(read: &Value) -> Value {
    let exists = read.get("value_base64").is_some();
    let receipt = &read["receipt"];
    json!({
        "key": bytes_as_json(&read["key_base64"]),
        "exists": exists,
        "value": if exists { bytes_as_json(&read["value_base64"]) } else { Value::Null },
        "revision": if exists { read["mod_revision"].clone() } else { Value::Null },
        "guarantee": receipt["delivered"],
        "at_most_ms_old": receipt["staleness_ms"],
        "warning": notices::of_read(receipt),
    })
}

/// Converts base64 to text, or keeps the base64 if the bytes are not UTF-8.
fn bytes_as_json(base64: &Value) -> Value {
    let Some(text) = base64.as_str() else { return Value::Null };
    BASE64_STANDARD.decode(text).map_or(Value::Null, |bytes| text_or_base64(&bytes))
}

/// Bytes as text, or in base64 if they are not UTF-8.
pub fn text_or_base64(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64_STANDARD.encode(bytes)}), Value::from)
}

/// An object without its null fields.
pub fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
