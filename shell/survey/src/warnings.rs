//! The problems that the statuses of the nodes reveal.

use std::collections::BTreeMap;

use quorate_api::{
    cluster::Warning,
    status::{StandbyStatus, Status},
};
use serde_json::Value;
use types::phrases::{CHANGE_WAITS, LAST_BACKUP, PLACER, SUSPECTS};

use crate::{disks, provisional, reshards, split, standby, words};

/// The beginnings of the warnings that concern the whole cluster, and not the reporting node.
const OF_CLUSTER: [&str; 4] = [PLACER, disks::PREFIX, split::PREFIX, reshards::COPYING];

type StatusWarnings<'a> = &'a dyn Fn(&Status) -> Vec<String>;

/// The nodes' own warnings, then their suspicions, their slow logs, the standby side, and the degradation of keyspaces.
/// The alarm of a [`split`] is not among them.
pub fn of(statuses: &[&Status], standby: Option<&StandbyStatus>) -> Vec<Warning> {
    let is_standby = |node: u64| standby.is_some_and(|side| side.nodes.contains(&node));
    let has_primary = statuses.iter().any(|status| !is_standby(status.node));
    // The warning about a silent standby node stands for the suspicions in both directions.
    let on_primary_side = |status: &Status| {
        suspicions(status, |peer| !has_primary || !(is_standby(peer) || is_standby(status.node)))
    };
    let kinds: [StatusWarnings<'_>; 3] = [&own, &on_primary_side, &slow_log];
    let mut warnings = Vec::new();
    for kind in kinds {
        for status in statuses {
            let warning = |message| Warning { node: Some(status.node), keyspace: None, message };
            warnings.extend(kind(status).into_iter().map(warning));
        }
    }
    let of_placer = |status: &&Status| {
        Vec::from_iter(status.warnings.iter().filter(|warning| warning.starts_with(PLACER)).cloned())
    };
    // The leader of the meta group runs the placer, so its view counts.
    let rank = |status: &&&Status| {
        status.groups.first().map(|meta| (meta.leader.is_some(), meta.term, meta.role == "leader"))
    };
    let mut messages = standby.map(|side| standby::warnings(side, statuses)).unwrap_or_default();
    messages.extend(disks::merged(statuses));
    messages.extend(statuses.iter().max_by_key(rank).map(of_placer).unwrap_or_default());
    warnings.extend(messages.into_iter().map(|message| Warning { node: None, keyspace: None, message }));
    let paused = reshards::paused_keyspaces(statuses.iter().copied());
    for message in statuses.iter().max_by_key(rank).into_iter().flat_map(|status| &status.warnings) {
        if let Some(name) = reshards::copied_in(message).filter(|name| !paused.contains(*name)) {
            warnings.push(Warning { node: None, keyspace: Some(name.to_owned()), message: message.clone() });
        }
    }
    for name in paused {
        warnings.push(Warning { node: None, message: reshards::paused(&name), keyspace: Some(name) });
    }
    for (name, state) in provisional::of(statuses.iter().copied()) {
        warnings.extend(state.lines(&name).into_iter().map(|line| Warning {
            node: None,
            keyspace: Some(name.clone()),
            message: format!("keyspace {name}: {line}"),
        }));
    }
    warnings
}

/// The warnings as lines. A suspicion or a waiting change that several nodes report has one line.
pub fn lines(warnings: &[Warning]) -> Vec<String> {
    let mut lines: Vec<(&str, Vec<u64>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for warning in warnings {
        let at = shared_subject(warning).map(|subject| *positions.entry(subject).or_insert(lines.len()));
        match at.and_then(|at| lines.get_mut(at)) {
            Some((_, others)) => others.extend(warning.node),
            None => lines.push((&warning.message, Vec::new())),
        }
    }
    let line = |(first, others): (&str, Vec<u64>)| match others.is_empty() {
        true => first.to_owned(),
        false => format!("{first} (also reported by {})", words::nodes(&others)),
    };
    lines.into_iter().map(line).collect()
}

/// The part of a warning about another node that is the same from each reporter.
fn shared_subject(warning: &Warning) -> Option<&str> {
    let text = warning.message.strip_prefix(&format!("node {}", warning.node?))?;
    match text.starts_with(SUSPECTS) {
        true => text.split(',').next(),
        false => text
            .strip_prefix(": ")
            .filter(|own| own.starts_with(CHANGE_WAITS) || own.starts_with(LAST_BACKUP)),
    }
}

fn own(status: &Status) -> Vec<String> {
    status
        .warnings
        .iter()
        .filter(|warning| !OF_CLUSTER.iter().any(|prefix| warning.starts_with(prefix)))
        .map(|warning| format!("node {}: {warning}", status.node))
        .collect()
}

fn suspicions(status: &Status, is_listed: impl Fn(u64) -> bool) -> Vec<String> {
    let number = |value: Option<Value>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let lines = status.peers.iter().filter(|peer| peer.suspected && is_listed(peer.node)).map(|peer| {
        let (by, of) = (status.node, peer.node);
        let (silent_ms, phi) = (number(peer.silent_ms.map(Value::from)), number(peer.phi.map(Value::from)));
        format!("node {by}{SUSPECTS}node {of}, which has been silent for {silent_ms} ms (phi {phi})")
    });
    lines.collect()
}

fn slow_log(Status { node, log, .. }: &Status) -> Vec<String> {
    if log.hand_overs == 0 {
        return Vec::new();
    }
    let (times, last_s) = (log.hand_overs, log.last_hand_over_ms.unwrap_or_default() / 1_000);
    let sync = log.sync_us.map(|us| format!("; a sync takes {:.1} ms now", us as f64 / 1_000.0));
    vec![format!(
        "node {node} transferred leadership because its log was slow: {times} groups, the last {last_s} s ago{}",
        sync.unwrap_or_default()
    )]
}
