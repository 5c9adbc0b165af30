//! `quorate status`: the status of all endpoints side by side.

use cli_support::status::{Copies, Overview, StatusResult, ask_all, denial, notes, statuses};

use crate::{
    args::{Connection, KEYSPACE_DEFAULT},
    failure::{Exit, Failure},
    output::{coloured_line, say, say_result},
};

/// Runs `quorate status`.
///
/// # Errors
/// If no leader with a quorum is known; the known part is printed first.
pub async fn run(connection: &Connection, json: bool) -> Result<(), Failure> {
    let (endpoints, answers) = ask_all(connection).await?;
    let denied = denial(&answers);
    let notes = notes(&answers);
    let shown = match Copies::of(&connection.keyspace, &endpoints, &answers) {
        Some(copies) => show_copies(&copies, json),
        None => {
            let is_unknown = is_unknown(&connection.keyspace, &answers);
            // A cluster without a majority may only be waiting to create the keyspace.
            match show_overview(&Overview::of(&connection.keyspace, &endpoints, answers), json) {
                Ok(()) if is_unknown => {
                    let message =
                        format!("no node that answers knows the keyspace {:?}", connection.keyspace);
                    Err(Failure::error(message).next("`quorate keyspace list` shows the keyspaces"))
                }
                shown => shown,
            }
        }
    };
    if !json {
        notes.iter().for_each(|note| say!("{note}"));
    }
    denied.map_or(shown, |denied| Err(Failure { exit: Exit::Unavailable, ..denied }))
}

/// Whether nodes answer, and none runs the Raft keyspace. The default keyspace stands for the whole cluster, even
/// before it is created.
fn is_unknown(keyspace: &str, answers: &[StatusResult]) -> bool {
    let mut groups = statuses(answers).flat_map(|status| &status.groups).peekable();
    keyspace != KEYSPACE_DEFAULT && groups.peek().is_some() && groups.all(|group| group.keyspace != keyspace)
}

fn show_overview(overview: &Overview, json: bool) -> Result<(), Failure> {
    if json {
        say!("{}", overview.json());
    } else {
        coloured_line(&overview.table().to_string());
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
                .next("start a cluster with `quorate dev`, or name one with --endpoints"))
        }
        (None, _) => Err(Failure::new(Exit::Unavailable, "no node leads").next(next)),
    }
}

fn show_copies(copies: &Copies, json: bool) -> Result<(), Failure> {
    say_result!(json, copies.json(), "{}", copies.table());
    if copies.serves() {
        return Ok(());
    }
    Err(Failure::new(Exit::Unavailable, "no node reaches a majority").next(
        "check the nodes that do not answer; `quorate explain NO_QUORUM` says which requests are refused meanwhile",
    ))
}
