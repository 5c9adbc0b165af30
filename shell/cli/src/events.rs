//! `quorate events`: the merged timelines of the nodes.

use std::io::{self, IsTerminal};

use quorate::api::timeline::Timeline;
use serde_json::json;
use spelling::printable;

use crate::{
    args::{Events, units::rfc3339},
    failure::{Failure, note},
    observer,
    output::say,
};

/// Runs `quorate events`.
///
/// # Errors
/// If no node answers, or the user lacks `monitor`.
pub async fn run(args: Events, json: bool) -> Result<(), Failure> {
    let Events { since, until, problems, all, summary, connection } = args;
    if until.is_some() && since > until {
        return Err(Failure::usage("--since is later than --until").next("swap the two times"));
    }
    let (_, response) = observer::ask(&connection, |client| client.events(since, until)).await?;
    let mut timeline = response.into_result();
    let missing: Vec<u64> =
        timeline.nodes.iter().filter(|source| !source.answered).map(|source| source.node).collect();
    for other in observer::ask_missing(&connection, &missing, |client| client.events(since, until)).await? {
        complete(&mut timeline, &other);
    }
    timeline.summary = survey::timeline::summary(&timeline.events, &timeline.nodes);
    for events in [&mut timeline.events, &mut timeline.summary] {
        events.retain(|event| event.problem || !problems);
    }
    match json {
        true => say!("{}", json!(timeline)),
        // Scripts search for the lines of single nodes.
        false => print(&timeline, all || !(summary || io::stdout().is_terminal())),
    }
    Ok(())
}

/// Adds the events of the nodes that have answered only the other observer.
fn complete(timeline: &mut Timeline, other: &Timeline) {
    for source in timeline.nodes.iter_mut().filter(|source| !source.answered) {
        if let Some(found) = other.nodes.iter().find(|found| found.node == source.node) {
            *source = found.clone();
            timeline.events.extend(other.events.iter().filter(|event| event.node == found.node).cloned());
        }
    }
    timeline.events.sort_by_key(|event| event.at_ms);
}

fn print(timeline: &Timeline, all: bool) {
    let events = if all { &timeline.events } else { &timeline.summary };
    for event in events {
        say!("{:<24}  {:<12}  {}", rfc3339(event.at_ms), printable(&event.kind), printable(&event.message));
    }
    if events.is_empty() {
        say!("no events");
    }
    for source in &timeline.nodes {
        let node = source.node;
        if !source.answered {
            observer::note_missing("events", node);
        }
        for gap in &source.dropped {
            let (count, topic, until) = (gap.count, &gap.topic, rfc3339(gap.until_ms));
            note(
                &format!("node {node} has dropped {count} of its events about {topic}, up to {until}"),
                None,
            );
        }
        if let Some(error) = &source.save_error {
            note(
                &format!("node {node} has its newest events only in memory: {error}"),
                Some("check its disk"),
            );
        }
    }
}
