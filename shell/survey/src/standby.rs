//! The standby side in words: its lag, its warnings, and the promotion that the loss of the primary side allows.

use std::collections::BTreeSet;

use quorate_api::status::{StandbyStatus, Status};
use types::{NodeId, limits::SWITCH_LAG_MS_MAX, members::is_majority};

use crate::{hears, newest_meta, words};

/// Most keyspaces that a sentence names.
const NAMES_MAX: usize = 8;

/// Whether a node with a status is this node, or has recently heard it.
pub(crate) fn is_heard(statuses: &[&Status], node: u64) -> bool {
    statuses.iter().any(|status| status.node == node || hears_now(status, node))
}

/// A peer that fails just after it has connected is never suspected, so a long silence counts too.
fn hears_now(status: &Status, node: u64) -> bool {
    let is_recent = |silent_ms: u64| silent_ms < status.timing.no_quorum_after_ms;
    hears(status, node)
        && status.peers.iter().any(|peer| peer.node == node && peer.silent_ms.is_some_and(is_recent))
}

/// Combines the nodes' views. The newest replica of the meta group states the time. Only a standby node knows that its
/// own copy is partial, so those lists are united.
pub fn merged(views: &[(&Status, Option<StandbyStatus>)]) -> Option<StandbyStatus> {
    let applied = |status: &Status| newest_meta([status].into_iter()).map(|meta| meta.applied_index);
    let mut newest = views.iter().max_by_key(|(status, _)| applied(status))?.1.clone()?;
    let partial = views.iter().filter_map(|(_, view)| view.as_ref()).flat_map(|view| &view.partial);
    newest.partial = BTreeSet::from_iter(partial).into_iter().cloned().collect();
    newest.from_standby = views.iter().filter_map(|(_, view)| view.as_ref()).any(|view| view.from_standby);
    Some(newest)
}

/// The writes that the standby side has, as one line.
pub fn summary(standby: &StandbyStatus) -> String {
    let mut parts = vec![copied(standby).unwrap_or_else(|| "no complete copy yet".to_owned())];
    if !standby.joining.is_empty() {
        parts.push(format!("waiting for the first copy of {}", words::nodes(&standby.joining)));
    } else if let Some(name) = standby.slowest.as_ref().filter(|_| standby.time_ms.is_none() || lags(standby))
    {
        parts.push(format!("keyspace {name} is the slowest"));
    }
    if !standby.uncopied.is_empty() {
        parts.push(format!("no copy of {} (Paxos or leaderless)", keyspaces(&standby.uncopied)));
    }
    if standby.switching {
        parts.push("a switch is under way".to_owned());
    }
    let needed = standby.nodes_needed;
    if standby.time_ms.is_some() && needed > 1 {
        parts.push(format!("the time needs {needed} of the {} standby nodes", standby.nodes.len()));
    }
    parts.join("; ")
}

/// The stated time with its age, and the state of the transactions; `None` without a time.
fn copied(standby: &StandbyStatus) -> Option<String> {
    let (time, lag) = (words::precise_time(standby.time_ms?), words::age(standby.lag_ms?));
    let transactions = match &standby.partial[..] {
        [] if standby.from_standby => "with whole transactions".to_owned(),
        [] => "but only a standby node can tell whether transactions are whole".to_owned(),
        partial => format!("but transactions may be partial in {}", keyspaces(partial)),
    };
    Some(format!("every write from before {time} ({lag} ago), {transactions}"))
}

fn lags(standby: &StandbyStatus) -> bool {
    standby.lag_ms.is_some_and(|lag_ms| lag_ms > SWITCH_LAG_MS_MAX)
}

fn keyspaces(names: &[String]) -> String {
    let mut text = names[..names.len().min(NAMES_MAX)].join(", ");
    if names.len() > NAMES_MAX {
        text += &format!(" and {} more", names.len() - NAMES_MAX);
    }
    format!("keyspace{} {text}", if names.len() == 1 { "" } else { "s" })
}

/// The warnings about a lost primary side, silent standby nodes and a high lag.
pub(crate) fn warnings(standby: &StandbyStatus, statuses: &[&Status]) -> Vec<String> {
    let voters = newest_meta(statuses.iter().copied()).map_or(&[][..], |meta| &meta.voters);
    if !voters.is_empty()
        && !is_majority(voters.iter().copied().map(NodeId), |node| is_heard(statuses, node.0))
    {
        let peers = statuses.iter().flat_map(|status| &status.peers).map(|peer| peer.node);
        let lost = peers.filter(|node| !is_heard(statuses, *node)).chain(voters.iter().copied());
        let running = Vec::from_iter(voters.iter().filter(|node| is_heard(statuses, **node)));
        let stop =
            if running.is_empty() { String::new() } else { format!("stop {}, and ", words::nodes(&running)) };
        return vec![format!(
            "no majority of the primary side is in reach. If it is lost and not only cut off, {stop}promote the \
             standby side with {} on a standby node",
            recover_command(&lost.collect(), "")
        )];
    }
    let groups = || statuses.iter().flat_map(|status| &status.groups);
    let has_votes = groups().any(|group| group.voters.iter().any(|node| standby.nodes.contains(node)));
    let effect = match standby.switching
        || has_votes
        || !crate::reshards::paused_keyspaces(statuses.iter().copied()).is_empty()
    {
        true => "the running switch or reshard may wait for the standby side",
        false => "writes are not affected",
    };
    let primary = || statuses.iter().filter(|status| !standby.nodes.contains(&status.node));
    let silence = |node: &u64| {
        let deaf =
            Vec::from_iter(primary().filter(|status| !hears_now(status, *node)).map(|status| status.node));
        (!deaf.is_empty()).then(|| {
            let deaf = words::nodes(&deaf);
            format!("standby node {node} is silent for {deaf}; {effect}. Check its process and its link")
        })
    };
    let lag = standby.lag_ms.filter(|_| lags(standby)).map(|lag_ms| {
        format!(
            "the standby side lags by {}; {effect}, but a promotion would lose the writes of that time. Check the \
             standby nodes and their link",
            words::age(lag_ms)
        )
    });
    standby.nodes.iter().filter_map(silence).chain(lag).collect()
}

/// The sentences about a promotion while these members are down; empty while the voters keep a majority.
pub(crate) fn promotion(
    standby: &StandbyStatus,
    voters: &BTreeSet<u64>,
    down: &BTreeSet<u64>,
) -> Vec<String> {
    if is_majority(voters.iter().copied().map(NodeId), |node| !down.contains(&node.0)) {
        return Vec::new();
    }
    let survivors = Vec::from_iter(standby.nodes.iter().filter(|node| !down.contains(node)));
    if survivors.is_empty() {
        return vec!["No standby node remains, so no promotion is possible.".to_owned()];
    }
    if standby.switching {
        return vec![format!(
            "A switch is under way, so only the plan of {} can state what a recovery keeps.",
            recover_command(down, "")
        )];
    }
    let (survivors_in_words, needed) = (words::nodes(&survivors), standby.nodes_needed as usize);
    let possible = format!("A promotion of the standby {survivors_in_words} is possible");
    let mut says = vec![match copied(standby) {
        Some(copied) if survivors.len() >= needed => format!("{possible}. It keeps {copied}."),
        Some(_) => format!(
            "{possible}, but can lose any write: the stated time needs {needed} standby nodes. Its plan states its \
             own time."
        ),
        None => format!(
            "The standby side has no complete copy yet, so a promotion of {survivors_in_words} can lose any write."
        ),
    }];
    let mut flags = " --accept-data-loss".to_owned();
    if !standby.partial.is_empty() {
        flags += " --accept-partial";
    }
    if !standby.uncopied.is_empty() {
        says.push(format!("The promotion empties {} (Paxos or leaderless).", keyspaces(&standby.uncopied)));
        flags += " --accept-empty";
    }
    says.push(format!("To promote, run {} on a standby node.", recover_command(&(voters | down), &flags)));
    let running = Vec::from_iter(voters.difference(down));
    if !running.is_empty() {
        says.push(format!(
            "Stop {} first, or keep the remaining voters with {}.",
            words::nodes(&running),
            recover_command(down, "")
        ));
    }
    let silent = Vec::from_iter(standby.nodes.iter().filter(|node| down.contains(node)));
    if !silent.is_empty() {
        says.push(format!(
            "The command also gives up the standby {}, which may have later writes. Wait for a node that is starting.",
            words::nodes(&silent)
        ));
    }
    says
}

fn recover_command(lost: &BTreeSet<u64>, flags: &str) -> String {
    let lost = Vec::from_iter(lost.iter().map(u64::to_string)).join(",");
    format!("`quorate recover run --data-dir DIR --lost {lost}{flags}`")
}
