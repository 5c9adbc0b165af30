//! The Rust driver of the scenarios in `verify/process/http_api/four_clients`, which describe its commands.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, UNIX_EPOCH},
};

use quorate::{
    Client, Error, KeyRange, Keyspace, Leadership, Lock, Mirror, Transaction, TransactionOptions, Watch,
    blocking,
    streams::NewRecord,
    tuple_key,
    txn::{self, Done},
};
use serde_json::{Value, json};

#[derive(Default)]
struct Handles {
    lock: Option<Lock>,
    leadership: Option<Leadership>,
    watch: Option<Watch>,
    watches: Vec<Watch>,
    mirror: Option<Mirror>,
}

impl Handles {
    fn held(&self) -> &Lock {
        self.lock.as_ref().or(self.leadership.as_deref()).expect("a lock")
    }
}

fn text(bytes: impl AsRef<[u8]>) -> String {
    String::from_utf8_lossy(bytes.as_ref()).into_owned()
}

fn number(bytes: impl AsRef<[u8]>) -> i64 {
    text(bytes).parse().expect("a number")
}

async fn transfer(tx: Transaction, from: String, to: String, amount: i64) -> Result<(), Error> {
    let (source, target) = (tx.get(&from).await?, tx.get(&to).await?);
    tx.put(from, (source.map_or(0, number) - amount).to_string())?;
    tx.put(to, (target.map_or(0, number) + amount).to_string())
}

/// Makes all calls at once.
async fn successes<T: Send + 'static>(
    calls: impl Iterator<Item = impl Future<Output = Result<T, Error>> + Send + 'static>,
) -> Value {
    json!(calls.collect::<tokio::task::JoinSet<_>>().join_all().await.iter().flatten().count())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

async fn reads_of(tx: Transaction, steps: &[Value]) -> Result<Vec<Value>, Error> {
    let mut reads = Vec::new();
    for step in steps {
        let field = |name: &str| step[name].as_str().unwrap_or_default();
        match field("do") {
            "get" => reads.push(json!(tx.get(field("key")).await?.map(text))),
            "get_many" => {
                let keys: Vec<&str> = list(&step["keys"]).iter().filter_map(Value::as_str).collect();
                reads.push(tx.get_many(&keys).await?.into_iter().map(|value| value.map(text)).collect());
            }
            "list" => {
                let range = KeyRange::prefix(field("prefix")).start(field("start")).end(field("end"));
                let range = range.limit(step["limit"].as_u64().map_or(usize::MAX, |limit| limit as usize));
                let items =
                    tx.range(if step["descending"] == true { range.descending() } else { range }).await?;
                reads.push(items.iter().map(|(key, value)| json!([text(key), text(value)])).collect());
            }
            "put" => tx.put(field("key"), field("value"))?,
            "delete" => tx.delete(field("key"))?,
            "increment" => tx.increment(field("key"), step["by"].as_i64().expect("a number"))?,
            other => panic!("unknown step {other}"),
        }
    }
    Ok(reads)
}

async fn run(
    client: &Client,
    keys: &Keyspace,
    handles: &mut Handles,
    command: &Value,
) -> Result<Value, Error> {
    let field = |name: &str| command[name].as_str().unwrap_or_default();
    let whole = |name: &str| command[name].as_u64().unwrap_or_default();
    let time = |name: &str| Duration::from_millis(whole(name));
    let keys = &client.keyspace(command["keyspace"].as_str().unwrap_or(keys.name()));
    let [key, value, name, prefix] = ["key", "value", "name", "prefix"].map(field);
    let runs = &AtomicU32::new(0);
    match field("op") {
        "put" => {
            let put =
                if command["fenced"] == true { handles.held().keyspace() } else { keys }.put(key, value);
            let put = if command["ttl_ms"].is_null() { put } else { put.ttl(time("ttl_ms")) };
            let put = if command["keep_ttl"] == true { put.keep_ttl() } else { put };
            put.await?;
        }
        "get" => {
            let read = command["read"].as_str().unwrap_or("strong");
            let deadline = Duration::from_millis(command["timeout_ms"].as_u64().unwrap_or(10_000));
            return Ok(json!(keys.get(key).parameter("read", read).deadline(deadline).await?.text()));
        }
        "scan" => {
            let items = keys.scan(prefix).await?.into_iter();
            return Ok(items.map(|item| (text(item.key), item.value.map(text))).collect());
        }
        "increment" => {
            let done = keys.transact([], [txn::increment(key, number(field("by")))], []).await?.done;
            let [Done::Increment { value }] = done[..] else { panic!("{done:?}") };
            return Ok(json!(value.to_string()));
        }
        "swap" => {
            let swap =
                keys.transact([txn::holds(key, field("expected"))], [txn::put(key, value)], [txn::get(key)]);
            if let [Done::Get { item: Some(found) }] = &swap.await?.done[..] {
                return Ok(json!(text(&found.value)));
            }
        }
        "transfer" => {
            let (from, to, amount) =
                (field("from"), field("to"), command["amount"].as_i64().expect("an amount"));
            let once = command["idempotency_key"].as_str().into_iter();
            let options = once.fold(TransactionOptions::default(), TransactionOptions::idempotency_key);
            let function = |tx| {
                runs.fetch_add(1, Ordering::Relaxed);
                transfer(tx, from.to_owned(), to.to_owned(), amount)
            };
            keys.transaction_with(options, function).await?;
            return Ok(json!(runs));
        }
        "burst" => {
            let calls = (0..whole("count")).map(|number| {
                let [from, to] =
                    [number, number + 1].map(|account| format!("{prefix}{}", account % whole("accounts")));
                let keys = keys.clone();
                async move { keys.transaction(|tx| transfer(tx, from.clone(), to.clone(), 1)).await }
            });
            return Ok(successes(calls).await);
        }
        "puts" => {
            let put = |number| keys.put(format!("{prefix}{number}"), "1").into_future();
            return Ok(successes((0..whole("count")).map(put)).await);
        }
        "function" => {
            let function = |tx| {
                runs.fetch_add(1, Ordering::Relaxed);
                reads_of(tx, list(&command["steps"]))
            };
            let reads = keys.transaction(function).await?;
            return Ok(json!({"runs": runs, "reads": reads}));
        }
        "rewrite" => {
            keys.transaction(
                |tx| async move { tx.get(key).await.and_then(|_| tx.put_keeping_ttl(key, value)) },
            )
            .await?;
        }
        "expiry" => {
            let since_1970 = keys.expiry(key).await?.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            return Ok(json!(since_1970.map(|time| time.as_millis() as u64)));
        }
        "list" => {
            let call = keys.list(prefix).limit(whole("limit") as u32);
            let page = if command["descending"] == true { call.descending() } else { call }.await?;
            return Ok(page.items.iter().map(|item| text(&item.key)).collect());
        }
        "tuple" => {
            let encode = |part: &Value| match part["int"].as_str() {
                Some(digits) => tuple_key(number(digits)),
                None => tuple_key(part["text"].as_str().expect("text")),
            };
            return Ok(json!(text(list(&command["parts"]).iter().flat_map(encode).collect::<Vec<_>>())));
        }
        "create" => {
            client
                .create_keyspace(name, command["contract"].as_object().cloned().expect("a contract"))
                .await?;
        }
        "watches" => {
            for _ in 0..whole("count") {
                handles.watches.push(keys.watch_prefix(prefix).after("now").await?);
            }
        }
        "consume_function" => {
            let group = &keys.group(field("group"));
            let Some(batch) = &group.poll(field("stream"), "driver").await?.batch else {
                return Ok(json!(0));
            };
            let function = keys.transaction(|tx| async move {
                for record in &batch.records {
                    tx.increment(format!("seen/{}", record.text().expect("text")), 1)?;
                }
                tx.commit_batch(group, batch).map(|()| json!(batch.records.len()))
            });
            return function.await;
        }
        "total" => {
            let into = field("into");
            let total = keys.transaction(|tx| async move {
                let run = runs.fetch_add(1, Ordering::Relaxed) + 1;
                let sum: i64 = tx.list(prefix).await?.values().map(number).sum();
                tx.put(into, sum.to_string())?;
                Ok(json!(run))
            });
            return total.await;
        }
        "append" => drop(keys.stream(field("stream")).append(NewRecord::new(value)).await?),
        "consume" => {
            let group = keys.group(field("group"));
            let Some(batch) = group.poll(field("stream"), "driver").await?.batch else { return Ok(json!(0)) };
            let mut effects = Vec::new();
            for value in batch.records.iter().map(|record| record.text().expect("text")) {
                effects.extend([
                    txn::increment(format!("seen/{value}"), 1),
                    txn::put(format!("last/{value}"), value),
                ]);
            }
            let is_committed = group.transact(&batch, effects).await?.succeeded;
            return Ok(json!(if is_committed { batch.records.len() } else { 0 }));
        }
        "lock" => {
            handles.leadership = None;
            handles.lock = Some(keys.lock(name).ttl(time("ttl_ms")).wait(time("wait_ms")).await?);
            return Ok(json!(handles.held().token().to_string()));
        }
        "campaign" => {
            handles.lock = None;
            handles.leadership = Some(keys.election(name).campaign(value).ttl(time("ttl_ms")).await?);
            return Ok(json!(handles.held().token().to_string()));
        }
        "proclaim" => handles.leadership.as_ref().expect("a leadership").proclaim(value).await?,
        "leader" => return Ok(json!(keys.election(name).leader().await?.map(|leader| text(leader.value)))),
        "observe" => {
            let election = keys.election(name);
            let mut leader = election.leader().await?;
            while leader.as_ref().is_none_or(|leader| text(&leader.value) != field("until")) {
                leader = election.next_leader(leader.as_ref()).await?;
            }
        }
        "lost" => {
            return Ok(json!(tokio::time::timeout(time("wait_ms"), handles.held().lost()).await.is_ok()));
        }
        "release" => match handles.lock.take() {
            Some(lock) => lock.release().await?,
            None => handles.leadership.take().expect("a leadership").resign().await?,
        },
        "watch" => {
            let position = keys.list(prefix).await?.position.expect("a position");
            handles.watch = Some(keys.watch_prefix(prefix).after(&position).await?);
        }
        "changes" => {
            let (watch, mut events) = (handles.watch.as_mut().expect("a watch"), Vec::new());
            while Some(events.len() as u64) < command["count"].as_u64() {
                let change = watch.next().await.expect("a running watch")?;
                events.extend(change.events.iter().map(|event| json!([text(&event.key), event.text()])));
            }
            return Ok(json!(events));
        }
        "mirror" => handles.mirror = Some(keys.mirror(prefix).await?),
        "mirrored" => {
            let mirror = handles.mirror.as_ref().expect("a mirror");
            if command["sync"] == true {
                mirror.sync().await?;
            }
            let staleness_ms = mirror.staleness().as_millis() as u64;
            let items: Value =
                mirror.items().into_iter().map(|(key, now)| (text(key), text(now.value))).collect();
            return Ok(json!({"items": items, "staleness_ms": staleness_ms}));
        }
        other => panic!("unknown command {other}"),
    }
    Ok(Value::Null)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let plain = Client::from_env()?;
    let client = blocking::Client::of(plain.clone())?;
    let keys = client.keyspace(&std::env::args().nth(1).ok_or("name a keyspace")?);
    let mut handles = Handles::default();
    for line in std::io::stdin().lines() {
        let reply = match client.wait(run(&plain, &keys, &mut handles, &serde_json::from_str(&line?)?)) {
            Ok(result) => json!({"ok": result}),
            Err(error) => {
                json!({"error": error.code().name(), "applied": error.applied(), "detail": error.detail(), "next": error.next_step()})
            }
        };
        println!("{reply}");
    }
    Ok(())
}
