//! The data that cannot move to other shards, or that the operator drops.

use backup::{KeyspaceContent, ShardContent};
use backups::offsets::is_spread;
use clap::ValueEnum;
use cli_support::{
    failure::Failure,
    output::readable,
    provisional::words::counted,
    streams::{NAMES_MAX, name_list},
};
use keyspace::reshard::Census;

use crate::{args::Unmovable, backup::check::KeyspaceDetails};

/// Describes each kind of data that is dropped, with the consequence.
///
/// # Errors
/// If the keyspace has a kind of data that is not `allowed`. The error lists all such kinds.
pub fn check(
    saved: &KeyspaceContent,
    details: &KeyspaceDetails,
    census: &Census,
    allowed: &[Unmovable],
) -> Result<Vec<String>, Failure> {
    let keyspace = &saved.name;
    let (mut names, mut dropped, mut refused) = (Vec::new(), Vec::new(), Vec::new());
    for kind in Unmovable::value_variants() {
        let can_move = match kind {
            Unmovable::IdempotencyKeys | Unmovable::Leases | Unmovable::Streams => true,
            Unmovable::ProvisionalWrites | Unmovable::Reservations | Unmovable::SupersededWrites => false,
        };
        if can_move && !allowed.contains(kind) {
            continue;
        }
        let Some(data) = described(*kind, saved, details, census) else { continue };
        let value = kind.to_possible_value().expect("every kind has a name");
        let consequence = value.get_help().expect("every kind has a help text");
        names.push(value.get_name().to_owned());
        if allowed.contains(kind) {
            dropped.push(format!("{data}. {consequence}"));
        } else {
            refused.push(format!("\n  {}: {data}. {consequence}", value.get_name()));
        }
    }
    if refused.is_empty() {
        return Ok(dropped);
    }
    let message = format!(
        "nothing was changed: keyspace {keyspace} has data that cannot move to other shards, and would be dropped:{}",
        refused.concat()
    );
    Err(Failure::error(message).next(format!("to accept that, pass --drop {}", names.join(","))))
}

/// Counts and names the data of a kind; `None` if the keyspace has none.
fn described(
    kind: Unmovable,
    saved: &KeyspaceContent,
    details: &KeyspaceDetails,
    census: &Census,
) -> Option<String> {
    let total =
        |noun: &str, count: fn(&ShardContent) -> u64| listed(noun, saved.shards.iter().map(count).sum(), []);
    let spread = spread_streams(details);
    let parts = match kind {
        Unmovable::IdempotencyKeys => vec![total("idempotency key", |shard| shard.once)],
        Unmovable::Leases => {
            let (leases, keys, first) = census.granted_leases();
            let first = Vec::from_iter(first.iter().map(|key| readable(key)));
            vec![listed("lease", leases, []), listed("leased key", keys, &first)]
        }
        Unmovable::Streams => vec![
            listed("spread stream", spread.len() as u64, spread.iter().copied()),
            listed(
                "stream",
                (details.streams.len() - spread.len()) as u64,
                details.streams.keys().filter(|name| !spread.contains(name)),
            ),
            listed("consumer group", details.groups.len() as u64, &details.groups),
            total("producer", |shard| shard.streams.producers),
        ],
        Unmovable::ProvisionalWrites => vec![
            total("pending write", |shard| shard.state.pending_writes),
            total("held write", |shard| shard.state.held_writes),
            total("outcome", |shard| shard.state.outcomes),
        ],
        Unmovable::Reservations => vec![total("reservation", |shard| shard.state.reservations)],
        Unmovable::SupersededWrites => vec![total("superseded write", |shard| shard.state.superseded_writes)],
    };
    parts.into_iter().flatten().reduce(|list, next| format!("{list} and {next}"))
}

fn spread_streams(details: &KeyspaceDetails) -> Vec<&String> {
    details.streams.iter().filter(|(_, contract)| is_spread(contract)).map(|(name, _)| name).collect()
}

fn listed<'a>(noun: &str, count: u64, names: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let names: Vec<_> = names.into_iter().take(NAMES_MAX).cloned().collect();
    let names = if names.is_empty() { String::new() } else { format!(" ({})", name_list(&names, count)) };
    (count > 0).then(|| counted(count, noun) + &names)
}
