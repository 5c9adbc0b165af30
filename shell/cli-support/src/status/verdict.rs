//! The nodes' judgement of the shards, for `quorate status`.

use quorate::api::{
    health::{ClusterHealth, HealthState, KeyspaceHealth},
    status::Split,
};
use serde::Deserialize;

use super::{StatusReport, StatusResult, split};
use crate::{
    args::KEYSPACE_DEFAULT,
    failure::{Exit, Failure},
};

/// The judgement of each endpoint. A standby node counts only if no other node responds,
/// since its links say nothing about the primary side.
pub fn health_views(answers: &[StatusResult]) -> impl Iterator<Item = ClusterHealth> {
    let is_primary = |report: &StatusReport| !report.is_standby(report.status.node);
    let has_primary = answers.iter().flatten().any(is_primary);
    let judges = answers.iter().flatten().filter(move |report| !has_primary || is_primary(report));
    judges.filter_map(|report| ClusterHealth::deserialize(&report.json["health"]).ok())
}

/// The health of the named keyspace. The default keyspace stands for the whole cluster.
#[derive(Debug)]
pub struct HealthVerdict<'a> {
    keyspace: &'a str,
    /// The view of the best connected endpoint.
    pub health: Option<ClusterHealth>,
    /// Whether a shown keyspace gets other shards. A warning says so.
    is_paused: bool,
    /// The alarm, which outweighs the health of any keyspace.
    pub split: Option<Split>,
}

impl<'a> HealthVerdict<'a> {
    /// Takes the view with the fewest failing shards, since other nodes may be cut off. Among equal views, the most
    /// cautious one counts, since only a leader knows its followers' lags.
    pub fn of(keyspace: &'a str, answers: &[StatusResult]) -> HealthVerdict<'a> {
        let paused = survey::reshards::paused_keyspaces(answers.iter().flatten().map(|it| &it.status));
        let is_paused = paused.iter().any(|name| keyspace == KEYSPACE_DEFAULT || name == keyspace);
        let split = split(answers);
        let verdict = |health| HealthVerdict { keyspace, health, is_paused, split: split.clone() };
        let views = health_views(answers)
            .map(|health| verdict(Some(survey::split::overrule(health, split.as_ref()))));
        let best = views.min_by_key(|view| {
            let problems = view.shown().flat_map(|shown| &shown.problems);
            let failing = problems.filter(|it| it.state > HealthState::AtRisk).map(|it| it.shards.len());
            (
                view.named().is_none(),
                failing.sum::<usize>(),
                view.shown().map(|it| it.failures_tolerated).min(),
            )
        });
        best.unwrap_or_else(|| verdict(None))
    }

    fn shown(&self) -> impl Iterator<Item = &KeyspaceHealth> {
        let all = self.health.iter().flat_map(|health| &health.keyspaces);
        all.filter(|it| self.keyspace == KEYSPACE_DEFAULT || it.name == self.keyspace)
    }

    fn named(&self) -> Option<&KeyspaceHealth> {
        self.shown().find(|it| it.name == self.keyspace)
    }

    /// Whether no shard is known to serve less than everything.
    pub fn is_whole(&self) -> bool {
        self.shown().all(|it| it.state <= HealthState::AtRisk)
    }

    /// The verdict, and a line for each problem. Mere risks are listed only for the named keyspace.
    pub fn lines(&self) -> Vec<String> {
        let summary = match self.keyspace {
            _ if let Some(split) = &self.split => Some(format!("ALARM: {}", split.message)),
            _ if self.is_paused && self.is_whole() => None,
            KEYSPACE_DEFAULT => self.health.as_ref().map(|health| health.says.clone()),
            _ if self.is_paused => None,
            name => self.named().and_then(|it| it.failures_tolerated).map(|count| {
                let full = self.health.as_ref().map_or(&[][..], |health| &health.full_for_appends);
                let verdict =
                    format!("Every shard of {name} is served; further nodes that may fail: {count}.");
                survey::words::with_refused_appends(verdict, full)
            }),
        };
        let mut lines = Vec::from_iter(summary);
        for shown in self.shown() {
            let listed = shown
                .problems
                .iter()
                .filter(|it| it.state > HealthState::AtRisk || shown.name == self.keyspace);
            lines.extend(listed.map(|problem| problem.message.clone()));
        }
        lines
    }

    /// Checks the named keyspace alone, so that a script does not take one keyspace's outage for that of another.
    ///
    /// # Errors
    /// If a shard is stopped.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(named) = self.named().filter(|it| it.stopped_shards > 0) else { return Ok(()) };
        let message =
            format!("{} of {} shards of {} are stopped", named.stopped_shards, named.shards, named.name);
        Err(Failure::new(Exit::Unavailable, message).next("start the nodes that do not answer"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::status::fixtures::report;

    #[test]
    fn a_standby_node_with_a_bad_link_does_not_lower_the_tolerance() {
        let node = |node: u64, spare: u32| {
            let default = json!({
                "name": "default", "state": "ok", "shards": 1, "stopped_shards": 0, "failures_tolerated": spare,
                "vital_zones": [], "problems": [],
            });
            let health = json!({
                "state": "ok", "says": "", "failures_tolerated": spare, "has_users": false, "full_nodes": [],
                "keyspaces": [default],
            });
            let standby =
                json!({ "nodes": [3], "nodes_needed": 1, "switching": false, "partial": [], "uncopied": [] });
            report(json!({ "node": node, "health": health, "data_nodes": [3], "standby": standby }))
        };
        let answers = [node(3, 0), node(0, 1)];
        let spare = |answers| HealthVerdict::of("default", answers).health.unwrap().failures_tolerated;
        assert_eq!([spare(&answers[..]), spare(&answers[..1])], [Some(1), Some(0)]);
    }
}
