//! `quorate status`: the status of all endpoints side by side.

use cli_support::status::{
    Copies, HealthVerdict, Overview, StatusResult, ask_all, denial, notes, reshards, shard_leaders, standby,
    statuses,
};
use serde_json::{Value, json};
use survey::words;

use crate::{
    args::{Connection, KEYSPACE_DEFAULT},
    failure::{Exit, Failure},
    output::{cell, coloured_line, say, with_fields},
};

/// Runs `quorate status`.
///
/// # Errors
/// If no leader with a quorum is known, or the cluster is split into two sides; the known part is printed first.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    let denied = denial(&answers);
    let verdict = HealthVerdict::of(&connection.keyspace, &answers);
    let mut notes = [verdict.lines(), notes(&endpoints, &answers)].concat();
    let mut cluster = vec![("health", json!(verdict.health))];
    cluster.extend(standby(&answers).map(|side| ("standby", json!(side))));
    cluster.extend(verdict.split.iter().map(|split| ("split", json!(split))));
    cluster.extend(reshards(&answers).map(|reshards| ("reshards", reshards.clone())));
    let document = |shown: Value| cluster.iter().cloned().fold(shown, |all, field| with_fields(all, [field]));
    let shown = match Copies::of(&connection.keyspace, &endpoints, &answers) {
        Some(copies) => show_copies(&copies, &verdict, json.then(|| document(copies.json()))),
        None => {
            let leaders = shard_leaders(&connection.keyspace, &answers);
            let is_unknown = leaders.is_none() && is_unknown(&connection.keyspace, &answers);
            if let Some(leaders) = leaders.as_ref().filter(|leaders| leaders.len() > 1) {
                let leaders = Vec::from_iter(leaders.iter().map(|leader| cell(*leader))).join(", ");
                notes.insert(0, format!("leaders of the shards of {}: {leaders}", connection.keyspace));
            }
            // A cluster without a majority may only be waiting to create the keyspace.
            let overview = Overview::of(&connection.keyspace, &endpoints, answers);
            match show_overview(&overview, &verdict, json.then(|| document(overview.json()))) {
                Ok(()) if is_unknown => {
                    let message =
                        format!("no node that answers knows the keyspace {:?}", connection.keyspace);
                    Err(Failure::error(message).next("`quorate keyspace list` shows the keyspaces"))
                }
                Err(failure) => Err(leaders.and_then(|leaders| of_shards(&leaders)).unwrap_or(failure)),
                Ok(()) => Ok(()),
            }
        }
    };
    if !json {
        notes.iter().for_each(|note| say!("{note}"));
    }
    if let Some(split) = &verdict.split {
        let sides = format!("{}, and {}", words::nodes(&split.nodes), words::nodes(&split.other_nodes));
        return Err(Failure::new(Exit::Split, format!("the cluster is split into two sides: {sides}"))
            .next("stop one side now; docs/operating/recover.md#two-sides says which"));
    }
    denied.map_or(shown.and_then(|()| verdict.check()), |denied| {
        Err(Failure { exit: Exit::Unavailable, ..denied })
    })
}

/// The failure of a keyspace whose shards may be on other nodes than the endpoints.
fn of_shards(leaders: &[Option<u64>]) -> Option<Failure> {
    if leaders.is_empty() {
        let failure = Failure::error("no node that answers has a replica of the keyspace");
        return Some(failure.next("name a voter with --endpoints"));
    }
    let missing = leaders.iter().filter(|leader| leader.is_none()).count();
    (missing > 0 && leaders.len() > 1).then(|| {
        Failure::new(
            Exit::Unavailable,
            format!("no leader is known for {missing} of {} shards", leaders.len()),
        )
        .next("start the nodes that do not answer; `quorate placer show --keyspace NAME` lists the replicas")
    })
}

/// Whether nodes answer, and none runs the Raft keyspace. The default keyspace stands for the whole cluster, even
/// before it is created.
fn is_unknown(keyspace: &str, answers: &[StatusResult]) -> bool {
    let mut groups = statuses(answers).flat_map(|status| &status.groups).peekable();
    keyspace != KEYSPACE_DEFAULT && groups.peek().is_some() && groups.all(|group| group.keyspace != keyspace)
}

fn show_overview(
    overview: &Overview,
    verdict: &HealthVerdict<'_>,
    json: Option<Value>,
) -> Result<(), Failure> {
    match json {
        Some(document) => say!("{document}"),
        None => coloured_line(&overview.table(verdict.is_whole()).to_string()),
    }
    let next = "NO_QUORUM is explained by `quorate explain NO_QUORUM`; look at the nodes that do not answer";
    match (overview.leader, overview.quorum) {
        (Some(_), true) => Ok(()),
        (Some(leader), false) => {
            Err(Failure::new(Exit::Unavailable, format!("node {leader} leads, but cannot reach a majority"))
                .next(next))
        }
        (None, _) if overview.nodes.iter().all(|node| node.answer.is_err()) => {
            Err(Failure::new(Exit::Unavailable, "no endpoint answers")
                .next("see the cause beside each endpoint; if no node runs, start a cluster with `quorate dev`, or name one with --endpoints"))
        }
        (None, _) => Err(Failure::new(Exit::Unavailable, "no node leads").next(next)),
    }
}

fn show_copies(copies: &Copies, verdict: &HealthVerdict<'_>, json: Option<Value>) -> Result<(), Failure> {
    match json {
        Some(document) => say!("{document}"),
        None => say!("{}", copies.table(verdict.is_whole())),
    }
    if copies.serves() {
        return Ok(());
    }
    Err(Failure::new(Exit::Unavailable, "no node reaches a majority").next(
        "check the nodes that do not answer; `quorate explain NO_QUORUM` says which requests are refused meanwhile",
    ))
}
