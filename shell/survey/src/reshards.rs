//! The sentences about running reshards.
//!
//! The released type of a status cannot get a field, so a node names each reshard that still copies in a warning.

use std::collections::BTreeSet;

use quorate_api::{reshard::ReshardProgress, status::Status};
use types::shard::split_successor;

use crate::words::counted;

/// The beginning of such a warning.
pub(crate) const COPYING: &str = "a reshard copies keyspace ";

/// The state of the passes, as in `pass 2, 1200 rows left, expected pause 0.3 s`.
pub fn describe(progress: &ReshardProgress) -> String {
    let work = if progress.comparing { "comparison after pass" } else { "pass" };
    let mut parts = vec![format!("{work} {}", progress.pass)];
    // A pass has no rows until a sender has counted them.
    parts.extend((progress.rows > 0).then(|| format!("{} left", counted(progress.rows_left, "row"))));
    parts.extend(
        progress
            .expected_pause_ms
            .map(|ms| format!("expected pause {:.1} s", ms.div_ceil(100) as f64 / 10.0)),
    );
    parts.extend(
        (progress.write_delay_ms > 0).then(|| format!("writes wait up to {} ms", progress.write_delay_ms)),
    );
    parts.join(", ")
}

/// The sentence about a reshard that no client notices yet.
pub fn copying(keyspace: &str, shards: u32, progress: Option<&ReshardProgress>) -> String {
    let progress = progress.map(|progress| format!(": {}", describe(progress))).unwrap_or_default();
    let shards = counted(shards.into(), "shard");
    format!("{COPYING}{keyspace} into {shards} while it serves{progress}")
}

/// The sentence about a pause.
pub fn paused(keyspace: &str) -> String {
    format!(
        "keyspace {keyspace} is paused for a reshard; wait for its end, or run `quorate keyspace reshard {keyspace} --cancel`"
    )
}

/// The keyspace that a warning names, if it is from [`copying`].
pub(crate) fn copied_in(warning: &str) -> Option<&str> {
    warning.strip_prefix(COPYING)?.split(' ').next()
}

/// The keyspaces that any node knows to be paused by a reshard.
pub fn paused_keyspaces<'a>(statuses: impl IntoIterator<Item = &'a Status>) -> BTreeSet<String> {
    let of_node = |status: &'a Status| {
        let names = status.groups.iter().filter_map(|group| Some(split_successor(&group.keyspace)?.0));
        names.filter(|name| !status.warnings.iter().any(|warning| copied_in(warning) == Some(name)))
    };
    statuses.into_iter().flat_map(of_node).map(str::to_owned).collect()
}
