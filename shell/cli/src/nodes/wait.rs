//! `--wait`: follows a change of nodes until it is complete, and shows its progress.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate::{
    Client, Read,
    api::nodes::{Membership, Node, Nodes},
};
use tokio::time::sleep;

use crate::{
    client::Call,
    failure::{Exit, Failure},
    output::{escaped, readable_bytes, tell},
};

/// Interval between two reads of the progress.
pub const POLL_EVERY: Duration = Duration::from_millis(200);
/// Interval at which a waiting client learns the cluster's nodes.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// Time without an answer from a majority after which a wait ends.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Interval between two progress lines without a terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);
/// Duration of a stall after which its advice is shown. A node that starts is unreachable for a moment.
const ADVISE_AFTER: Duration = Duration::from_secs(10);

/// The state that ends a wait.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    /// The node votes, or has caught up as a learner that is not promoted automatically.
    Joined(u64),
    /// The node is no longer a member.
    Removed(u64),
    /// The node `with` votes, and `node` is no longer a member.
    Replaced {
        /// The node that leaves.
        node: u64,
        /// Its successor.
        with: u64,
    },
    /// The members follow the node's new addresses. An invited node need not join.
    Known(u64),
    /// No change is under way.
    Settled,
}

impl Goal {
    /// The completed part of the change; `None` once the goal is reached.
    fn progress(self, nodes: &Nodes) -> Result<Option<f64>, Failure> {
        Ok(match self {
            Goal::Joined(node) => joining(nodes, node)?,
            Goal::Removed(node) => match nodes.get(node).map(|listed| listed.membership) {
                Some(Membership::Voter | Membership::Learner) => {
                    return Err(interrupted(format!("the removal of node {node} was cancelled")));
                }
                _ => nodes.progress_of(node),
            },
            Goal::Replaced { node, with } => match (joining(nodes, with)?, nodes.get(node)) {
                (Some(part), _) => Some(part / 2.0),
                (None, Some(old)) if old.changing => Some(old.progress.midpoint(1.0)),
                (None, Some(_)) => {
                    return Err(interrupted(format!("node {with} no longer replaces node {node}")));
                }
                (None, None) => None,
            },
            Goal::Known(node) => {
                nodes.get(node).filter(|listed| is_bound(listed)).and(nodes.progress_of(node))
            }
            Goal::Settled => nodes.changing.then_some(nodes.progress),
        })
    }
}

fn is_bound(node: &Node) -> bool {
    node.membership != Membership::Invited
}

fn joining(nodes: &Nodes, node: u64) -> Result<Option<f64>, Failure> {
    let Some(listed) = nodes.get(node) else {
        return Err(interrupted(format!("node {node} was removed, or its invitation was withdrawn")));
    };
    match listed.membership {
        _ if listed.changing => Ok(Some(listed.progress)),
        Membership::Invited => {
            Err(Failure::error(format!("the invitation of node {node} expired before it joined"))
                .next("repeat the command, and start the node within an hour"))
        }
        // Two learners of a single voter are promoted together, so one may wait for the other.
        Membership::Learner if !listed.manual_promotion && nodes.changing => Ok(Some(nodes.progress)),
        _ => Ok(None),
    }
}

fn interrupted(message: String) -> Failure {
    Failure::new(Exit::Conflict, message)
        .next("`quorate node list` shows the nodes; another operator may have changed them")
}

/// Lets a client learn the cluster's voters, so that a wait outlasts the nodes that were named.
pub async fn follow(client: &Client) {
    client.follow_nodes(FOLLOW_EVERY).await;
}

/// Waits for a goal, and returns the nodes at that time. `quiet` shows no progress.
///
/// # Errors
/// If the goal can no longer be reached, or no majority answers for a minute.
pub async fn until(client: &Client, goal: Goal, quiet: bool) -> Result<Nodes, Failure> {
    let mut display = ProgressDisplay::new(quiet);
    let mut answered = Instant::now();
    let mut stalled_since: Option<Instant> = None;
    loop {
        match client.nodes().read(Read::Strong).send().await.map_err(Failure::from) {
            Ok(answer) => {
                let listed = answer.into_result();
                answered = Instant::now();
                let Some(part) = goal.progress(&listed)? else { return Ok(listed) };
                let waits = &listed.waits;
                let stall = waits.iter().find(|wait| wait.stalled);
                stalled_since = stall.is_some().then(|| stalled_since.unwrap_or(answered));
                let has_lasted = stalled_since.is_some_and(|since| since.elapsed() >= ADVISE_AFTER);
                let text = match stall {
                    Some(wait) if has_lasted || wait.reason == "handover" => wait.message.clone(),
                    Some(wait) => format!("waiting for node {}", wait.node),
                    None => {
                        let handover = waits.iter().find(|wait| wait.reason == "handover");
                        handover.map_or_else(|| activity(&listed), |wait| wait.message.clone())
                    }
                };
                display.show(part, &text);
            }
            Err(failure) if failure.exit == Exit::Unavailable && answered.elapsed() < SILENCE_MAX => {
                display.show(0.0, "no majority answers");
            }
            Err(failure) => {
                let message = format!("the wait ends, and a recorded change continues: {}", failure.message);
                let next = "check the nodes with `quorate status`, then run `quorate node list --wait`";
                return Err(Failure { message, ..failure }.next(next));
            }
        }
        sleep(POLL_EVERY).await;
    }
}

/// The steps that the cluster is taking.
fn activity(details: &Nodes) -> String {
    let steps = Vec::from_iter(details.nodes.iter().filter_map(|node| step_of(details, node)));
    if steps.is_empty() { "the groups change their voters".to_owned() } else { steps.join("; ") }
}

/// The step that a joining or leaving node is taking.
pub fn step_of(details: &Nodes, node: &Node) -> Option<String> {
    let step = match (node.membership, &node.report) {
        _ if !node.changing => return None,
        (Membership::Voter | Membership::Other, _) => return None,
        (Membership::Invited, _) => "is invited, and has not joined yet".to_owned(),
        (Membership::Lost, _) => "is taken out of all groups".to_owned(),
        _ if !node.reachable => "cannot be reached".to_owned(),
        (Membership::Leaving, _) if details.demoted_nodes.contains(&node.node) => {
            "hands over its votes, and becomes a standby node".to_owned()
        }
        (Membership::Leaving, _) => "hands over its data".to_owned(),
        (Membership::Learner, None) => "begins to copy the data".to_owned(),
        (Membership::Learner, Some(report)) => format!(
            "has caught up in {} of {} groups, and lacks {} of streams",
            report.groups_caught_up,
            report.groups,
            readable_bytes(report.missing_bytes)
        ),
    };
    Some(format!("node {} {step}", node.node))
}

/// A bar on a terminal, and otherwise a line every few seconds.
pub struct ProgressDisplay {
    bar: ProgressBar,
    has_bar: bool,
    /// The highest estimate so far. The cluster's estimate can fall.
    percent: u64,
    /// Time of the next line; `None` if no lines are printed.
    next_line: Option<Instant>,
}

impl ProgressDisplay {
    fn new(quiet: bool) -> ProgressDisplay {
        let is_terminal = io::stderr().is_terminal();
        let target =
            if quiet || !is_terminal { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
        let bar = ProgressBar::with_draw_target(Some(100), target);
        let style = ProgressStyle::with_template("[{bar:30}] {pos:>3}%  {elapsed}  {wide_msg}");
        bar.set_style(style.expect("a valid template").progress_chars("=> "));
        ProgressDisplay {
            bar,
            has_bar: true,
            percent: 0,
            next_line: (!quiet && !is_terminal).then(Instant::now),
        }
    }

    /// A display for work of unknown extent.
    pub fn without_bar(quiet: bool) -> ProgressDisplay {
        let mut display = ProgressDisplay::new(quiet);
        display
            .bar
            .set_style(ProgressStyle::with_template("{elapsed}  {wide_msg}").expect("a valid template"));
        display.has_bar = false;
        display
    }

    /// Shows the completed part, and the present step.
    pub fn show(&mut self, part: f64, activity: &str) {
        self.percent = self.percent.max((part * 100.0) as u64);
        self.bar.set_position(self.percent);
        self.bar.set_message(escaped(activity).into_owned());
        if let Some(next) = self.next_line.as_mut().filter(|next| **next <= Instant::now()) {
            *next = Instant::now() + LINE_EVERY;
            let percent = if self.has_bar { format!("{}%: ", self.percent) } else { String::new() };
            tell!("{percent}{activity}");
        }
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Nodes with their membership, and the completed part of their change.
    fn nodes(listed: &[(u64, &str, Option<f64>)]) -> Nodes {
        let nodes = listed.iter().map(|(node, membership, part)| {
            let (changing, progress) = (part.is_some(), part.unwrap_or(1.0));
            json!({
                "node": node, "state": "active", "membership": membership, "changing": changing, "progress": progress,
            })
        });
        let changing = listed.iter().any(|(_, membership, part)| part.is_some() && *membership != "invited");
        let document = json!({ "nodes": nodes.collect::<Vec<_>>(), "changing": changing, "progress": 0.25 });
        serde_json::from_value(document).expect("nodes")
    }

    #[test]
    fn a_join_fails_if_the_invitation_expires_or_is_withdrawn() {
        let progress = |listed: &[(u64, &str, Option<f64>)]| Goal::Joined(3).progress(&nodes(listed));
        assert_eq!(progress(&[(3, "invited", Some(0.0))]).expect("open"), Some(0.0));
        assert!(progress(&[(3, "invited", None)]).expect_err("expired").message.contains("expired"));
        assert_eq!(progress(&[]).expect_err("withdrawn").exit, Exit::Conflict);
        assert_eq!(progress(&[(3, "voter", None)]).expect("joined"), None);
    }

    #[test]
    fn a_learner_waits_for_the_learner_with_which_it_is_promoted() {
        let progress =
            |other| Goal::Joined(1).progress(&nodes(&[(1, "learner", None), other])).expect("a learner");
        assert_eq!(progress((2, "learner", Some(0.25))), Some(0.25));
        assert_eq!(progress((2, "invited", Some(0.0))), None);
    }

    #[test]
    fn a_replacement_ends_when_the_old_node_is_removed() {
        let goal = Goal::Replaced { node: 2, with: 3 };
        let progress = |listed: &[(u64, &str, Option<f64>)]| goal.progress(&nodes(listed));
        assert_eq!(progress(&[(2, "voter", None), (3, "learner", Some(0.5))]).expect("copying"), Some(0.25));
        assert_eq!(progress(&[(2, "leaving", Some(0.5)), (3, "voter", None)]).expect("draining"), Some(0.75));
        assert_eq!(progress(&[(3, "voter", None)]).expect("complete"), None);
        assert!(progress(&[(2, "voter", None), (3, "voter", None)]).is_err());
    }

    #[test]
    fn an_update_does_not_wait_for_an_invited_node() {
        assert_eq!(Goal::Known(3).progress(&nodes(&[(3, "invited", Some(0.0))])).expect("invited"), None);
    }
}
