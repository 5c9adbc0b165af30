//! Runs `testdata/degrade/*.txt`: requests to the keyspace `shop` of five nodes, through partitions and restarts.
//!
//! A request is `NODE [OPTION=VALUE]... VERB ARGUMENT...`. Provisional writes are named `p1`, `p2`, … in the order of
//! their responses, and `@N` is a text of N bytes.

use keyspace::{
    Command, Expect, IdempotencyKey, KeyRange, Outcome, Query, QueryAnswer,
    provisional::{Difference, ProvisionalCommand, ProvisionalId, ProvisionalOutcome},
};
use node::{
    CatalogOp, ContractChange, Op, Options, Reply, ReplyBody,
    degrade::{Lookup, LookupAnswer, WriteState},
};
use types::{Limits, NodeId, SessionToken};
use values::{Body, Operation, codec::decode_value};

use super::keyspaces::call_with;
use crate::cluster::{Cluster, get, put};

const NODES: u64 = 5;

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/degrade"), |script| {
        let mut shop =
            Shop::new(Limits { idempotency_keys_max: 4, caps_idempotency_keys: true, ..Limits::default() });
        scripts::beside(script, |line| shop.step(&line.split_whitespace().collect::<Vec<_>>()))
    });
}

/// Such a session has version vectors and no index, and the log entry has a place only for indexes.
#[test]
fn a_session_that_saw_only_leaderless_groups_writes_to_a_raft_keyspace() {
    let mut cluster = Cluster::new(3, Limits::default());
    let at = cluster.elect();
    let options = Options { session: ";192=5:2".parse().unwrap(), ..Options::default() };
    let written = call_with(&mut cluster, at, "default", put("a", "1"), options).unwrap();
    assert_eq!(written.receipt.revision, Some(1));
}

/// The replica is back at its checkpoint meanwhile, which has the reservation and not the spend.
#[test]
fn a_reservation_is_not_spent_again_while_a_snapshot_is_installed() {
    let mut shop = Shop::new(Limits { log_cache_bytes_max: 0, ..Limits::default() });
    shop.cluster.stall_installs = true;
    let steps = r#"0 create {"on_partition":"degrade","values":"counter"}; lead 0; 0 on n increment 9; 3 reserve n 4;
        checkpoint; 3 spend n 4; wait 100; links 0124; times 9 0 on n increment 1; wait 1000; checkpoint 0124;
        links 01234; wait 2000; 3 spend n 4"#;
    let last = steps.split(';').fold(None, |_, line| shop.step(&line.split_whitespace().collect::<Vec<_>>()));
    assert_eq!(last.as_deref(), Some("DEADLINE_EXCEEDED NotApplied"));
}

/// The node cannot tell by itself that it runs on an old copy of its disk, which has forgotten spends.
#[test]
fn a_spend_at_the_start_waits_for_the_peers_to_refuse_the_disk() {
    let (mut shop, at) = (Shop::new(Limits::default()), NodeId(3));
    let steps = r#"0 create {"on_partition":"degrade","values":"counter"}; lead 0; 0 on n increment 9; 3 reserve n 4;
        checkpoint; links 0124; restart 3"#;
    steps.split(';').for_each(|line| drop(shop.step(&line.split_whitespace().collect::<Vec<_>>())));
    let spend = shop.op(&["spend", "n", "4"]);
    let cluster = &mut shop.cluster;
    let token = cluster.ask_keyspace(at, "shop", spend, 5_000);
    cluster.run_ms(400);
    assert!(cluster.answer(at, token).is_none());
    let refusal = node::Input::Standing(node::Participation::Refused);
    cluster.machines.get_mut(&at).unwrap().node.handle(cluster.now, refusal).unwrap();
    cluster.run_ms(1_000);
    assert_eq!(cluster.answer(at, token).unwrap().as_ref().unwrap_err().applied, types::Applied::NotApplied);
}

struct Shop {
    cluster: Cluster,
    ids: Vec<ProvisionalId>,
    /// The session of the requests with `session=on`.
    session: SessionToken,
}

impl Shop {
    fn new(limits: Limits) -> Shop {
        let mut cluster = Cluster::new(NODES, limits);
        cluster.elect();
        Shop { cluster, ids: Vec::new(), session: SessionToken::default() }
    }

    fn step(&mut self, words: &[&str]) -> Option<String> {
        let node = |word: &str| NodeId(word.parse().unwrap());
        match *words {
            // Each word is a set of nodes that reach each other.
            ["links", ref sets @ ..] => {
                let pairs = (0..NODES).flat_map(|from| (0..NODES).map(move |to| (NodeId(from), NodeId(to))));
                let has = |set: &str, node: &NodeId| set.contains(&node.to_string());
                self.cluster.cut = pairs
                    .filter(|(from, to)| !sets.iter().any(|set| has(set, from) && has(set, to)))
                    .collect();
            }
            ["wait", ms] => self.cluster.run_ms(ms.parse().unwrap()),
            ["lead", to] => {
                self.cluster
                    .machines
                    .values_mut()
                    .for_each(|machine| drop(machine.node.transfer_leadership("shop", node(to))));
                self.cluster.run_ms(1_200);
            }
            ["restart", at] => {
                let files = self.cluster.kill(node(at));
                self.cluster.boot(node(at), files);
            }
            ["checkpoint", ref only @ ..] => {
                let is_named = |node: &NodeId| only.iter().all(|set| set.contains(&node.to_string()));
                for (_, machine) in self.cluster.machines.iter_mut().filter(|(node, _)| is_named(node)) {
                    machine
                        .node
                        .begin_verify(self.cluster.now, machine.node.keyspace_group("default").unwrap());
                }
                self.cluster.run_ms(100);
            }
            ["rows"] => {
                let rows = self.cluster.machines.values().map(|machine| {
                    let logs = machine
                        .node
                        .stored_groups()
                        .into_iter()
                        .filter(|group| group.provisional_log_of().is_some());
                    logs.map(|log| machine.node.group_state(log).keys).sum::<u64>()
                });
                return Some(format!("{:?}", rows.collect::<Vec<_>>()));
            }
            ["times", count, ref words @ ..] => {
                return (0..count.parse().unwrap()).fold(None, |_, _: u32| self.step(words));
            }
            [at, ref words @ ..] => return Some(self.request(node(at), words)),
            [] => {}
        }
        None
    }

    fn request(&mut self, at: NodeId, mut words: &[&str]) -> String {
        let (mut options, mut key, mut in_session) =
            (Options { may_degrade: true, ..Options::default() }, None, false);
        while let Some((name, value)) = words[0].split_once('=') {
            match name {
                "read" => options.read = value.parse().ok(),
                "ack" => options.ack = value.parse().ok(),
                "reconcile" => options.reconcile = value.parse().ok(),
                "api" => options.may_degrade = false,
                "once" => key = IdempotencyKey::new(value.into()).ok(),
                "session" => (options.session, in_session) = (self.session.clone(), true),
                _ => panic!("no option {name}"),
            }
            words = &words[1..];
        }
        let op = match (self.op(words), key) {
            (Op::Command(command), Some(key)) => Op::Once(key, command),
            (op, _) => op,
        };
        let Reply { body, receipt } = match call_with(&mut self.cluster, at, "shop", op, options) {
            Ok(reply) => reply,
            Err(problem) => return format!("{} {:?}", problem.code, problem.applied),
        };
        if in_session {
            self.session = receipt.session;
        }
        let marks = [
            (receipt.degraded.is_some(), format!(" [degraded, {}]", receipt.delivered.name())),
            (matches!(body, ReplyBody::Answer(_)) && receipt.staleness_ms.is_none(), " [age unknown]".into()),
            (receipt.deduplicated, " [deduplicated]".into()),
            (receipt.pending.is_some(), format!(" [{} pending]", receipt.pending.unwrap_or(0))),
        ];
        self.show(body)
            + &marks.into_iter().filter_map(|(is_set, mark)| is_set.then_some(mark)).collect::<String>()
    }

    fn op(&self, words: &[&str]) -> Op {
        let id = |name: &str| self.ids[name[1..].parse::<usize>().unwrap() - 1];
        let own = |command| Op::Command(Command::Provisional(command));
        let expect = Expect::Anything;
        match *words {
            ["create", json] => Op::Catalog(CatalogOp::Create(serde_json::from_str(json).unwrap())),
            ["alter", json] => Op::Catalog(CatalogOp::Alter {
                to: ContractChange::But(serde_json::from_str(json).unwrap()),
                version: None,
            }),
            ["contract"] => Op::Catalog(CatalogOp::Show),
            ["drop"] => Op::Catalog(CatalogOp::Delete { version: None }),
            ["get", key] => get(key),
            [verb @ ("list" | "list-back"), limit] => Op::Query(Query::Range {
                range: KeyRange::default(),
                limit: limit.parse().unwrap(),
                keys_only: false,
                descending: verb.ends_with("back"),
            }),
            ["put", key, value] => put(
                key,
                &value.strip_prefix('@').map_or(value.into(), |bytes| "x".repeat(bytes.parse().unwrap())),
            ),
            ["delete", key] => Op::Command(Command::Delete { key: key.into(), expect }),
            ["delete-if-present", key] => {
                Op::Command(Command::Delete { key: key.into(), expect: Expect::Present })
            }
            ["compact", revision] => {
                Op::Command(Command::Compact { revision: revision.parse().unwrap(), shard: None })
            }
            ["repeat", times, "on", key, ref words @ ..] => {
                let operations = vec![operation(words); times.parse().unwrap()];
                Op::Command(Command::Operate { key: key.into(), operations, expect })
            }
            ["on", key, ref words @ ..] => {
                Op::Command(Command::Operate { key: key.into(), operations: vec![operation(words)], expect })
            }
            ["show", name] => Op::Provisional(Lookup::Write(id(name))),
            ["outcomes", after] => {
                Op::Provisional(Lookup::Decisions { shard: 0, after: after.parse().unwrap() })
            }
            ["differences"] => Op::Provisional(Lookup::Differences { shard: 0, after: 0 }),
            ["reservations", key] => Op::Provisional(Lookup::Reservations { key: key.into() }),
            [verb @ ("apply" | "refuse"), name] => {
                own(ProvisionalCommand::Decide { id: id(name), apply: verb == "apply", if_revision: None })
            }
            ["undo", name] => own(ProvisionalCommand::Undo { id: id(name) }),
            ["acknowledge"] => own(ProvisionalCommand::Acknowledge { shard: 0, first: 0, last: u64::MAX }),
            ["reserve", key, amount] => own(ProvisionalCommand::Reserve {
                key: key.into(),
                amount: amount.parse().unwrap(),
                holder: None,
            }),
            ["spend", key, amount] => {
                own(ProvisionalCommand::Spend { key: key.into(), amount: amount.parse().unwrap() })
            }
            ["release", key] => own(ProvisionalCommand::Release { key: key.into() }),
            _ => panic!("no request {words:?}"),
        }
    }

    fn name(&mut self, id: ProvisionalId) -> String {
        if !self.ids.contains(&id) {
            self.ids.push(id);
        }
        format!("p{}", self.ids.iter().position(|known| *known == id).unwrap() + 1)
    }

    fn show(&mut self, body: ReplyBody) -> String {
        match body {
            ReplyBody::Catalog(_) => "done".into(),
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => {
                row.map_or("none".into(), |row| text(&row.value))
            }
            ReplyBody::Answer(QueryAnswer::Range { items, .. }) => {
                joined(items, |item| format!("{}={}", text(&item.key), text(&item.row.value)))
            }
            ReplyBody::Provisional(accepted) => {
                let drawn = accepted
                    .drawn
                    .map_or(String::new(), |(amount, left)| format!(": took {amount}, {left} left"));
                format!(
                    "{} on {}{drawn}",
                    self.name(accepted.id),
                    joined(accepted.disks, |node| node.to_string())
                )
            }
            ReplyBody::Outcome(
                Outcome::Put { revision, .. }
                | Outcome::Deleted { revision, .. }
                | Outcome::Operated { revision, .. },
            ) => format!("revision {revision}"),
            ReplyBody::Outcome(Outcome::OperateRefused { refusal, .. }) => refusal.to_string(),
            ReplyBody::Outcome(Outcome::Provisional { outcome, .. }) => match outcome {
                ProvisionalOutcome::Decided(decision) => format!("{:?}", decision.verdict),
                ProvisionalOutcome::Stays(decision) => format!("stays {:?}", decision.verdict),
                other => format!("{other:?}"),
            },
            ReplyBody::Lookup(answer) => self.show_lookup(*answer),
            other => format!("{other:?}"),
        }
    }

    fn show_lookup(&mut self, answer: LookupAnswer) -> String {
        match answer {
            LookupAnswer::Write(WriteState::Decided(decision, _)) => format!("{:?}", decision.verdict),
            LookupAnswer::Write(WriteState::Unknown(absent)) => {
                format!("unknown, absent: {}", joined(absent, |absent| absent.node.to_string()))
            }
            LookupAnswer::Decisions { decisions, .. } => {
                joined(decisions, |decision| format!("{} {:?}", self.name(decision.id), decision.verdict))
            }
            LookupAnswer::Differences { differences, .. } => {
                joined(differences, |Difference { decision, found, .. }| {
                    let found = found.map_or("none".into(), |found| {
                        found.value.map_or("compacted".into(), |value| text(&value))
                    });
                    format!("{} met {found}", self.name(decision.id))
                })
            }
            LookupAnswer::Reservations { reservations, available } => {
                format!(
                    "{}; {available} here",
                    joined(reservations, |own| format!("{} for node {}", own.remaining, own.holder.node))
                )
            }
            other => format!("{other:?}"),
        }
    }
}

fn operation(words: &[&str]) -> Operation {
    let all = |words: &[&str]| words.iter().map(|word| word.as_bytes().to_vec()).collect();
    match *words {
        ["increment", by] => Operation::Add { by: by.parse().unwrap() },
        ["reset"] => Operation::Reset,
        ["add", ref members @ ..] => Operation::Insert { members: all(members) },
        ["remove", ref members @ ..] => Operation::Remove { members: all(members) },
        ["put", field, value] => Operation::Put { field: field.into(), value: value.into() },
        ["remove_field", field] => Operation::RemoveField { field: field.into() },
        ["within", field, ref inner @ ..] => {
            Operation::Within { field: field.into(), operation: Box::new(operation(inner)) }
        }
        _ => panic!("no operation {words:?}"),
    }
}

fn text(stored: &[u8]) -> String {
    match decode_value(stored).as_ref().map(values::Value::body) {
        Ok(Body::Counter(counter)) => counter.get().to_string(),
        Ok(Body::Set(set)) => format!("{{{}}}", joined(set.members_from(b""), text)),
        Ok(Body::Map(map)) => format!("{{{}}}", joined(map.fields(), |(name, _)| text(name))),
        _ if stored.len() > 20 => format!("@{}", stored.len()),
        _ => stored.escape_ascii().to_string(),
    }
}

fn joined<T>(items: impl IntoIterator<Item = T>, show: impl FnMut(T) -> String) -> String {
    let shown: Vec<String> = items.into_iter().map(show).collect();
    if shown.is_empty() { "none".into() } else { shown.join(", ") }
}
