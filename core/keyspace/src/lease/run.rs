//! Applies changes of leases and locks, and answers queries about them.

use std::collections::BTreeMap;

use storage::{GroupState, ReadRows, Row, RowMeta, StoreError, WriteRows};
use types::{GroupId, LeaseId, lease::CHOSEN_LEASES_END, limits::RANGE_ITEMS_MAX};

use super::records::{Records, changed, keys, leases, record, refuse};
use super::{
    LeaseAnswer, LeaseCommand, LeaseOutcome, LeaseQuery, LeaseRecord, LockWait, listed_guests, lock_key,
    queue,
};
use crate::apply::{Bounds, add, subtract};
use crate::command::{KeyRange, Outcome};
use crate::program::{DeadlineLease, LeaseSearch};

/// Applies a command of the log.
pub(crate) fn run(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    command: LeaseCommand,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let begun = |ttl_ms: u64, until_ms| {
        let ends_ms = bounds.clock_ms.map(|now_ms| now_ms.saturating_add(ttl_ms));
        LeaseRecord { ttl_ms, keys: 0, granted: bounds.position.index, until_ms, ends_ms, owner: None }
    };
    let revision = next_revision(rows, group, state, &command)?;
    let outcome = match command {
        LeaseCommand::Grant { id, ttl_ms, beside, owner } => {
            let shard = bounds.sharding.shard_of(&beside);
            let floor = crate::restore::lease_floor(rows, group)?.saturating_sub(CHOSEN_LEASES_END);
            let number = bounds
                .ids_from
                .max(floor.div_ceil(bounds.sharding.shards.into()))
                .saturating_add(bounds.position.index);
            match id.or_else(|| LeaseId::granted(number, shard, bounds.sharding.shards)) {
                None => LeaseOutcome::Full { revision: state.revision, id: None },
                Some(id) => {
                    grant(rows, group, state, id, LeaseRecord { owner, ..begun(ttl_ms, None) }, bounds)?
                }
            }
        }
        LeaseCommand::GrantToKeys { id, ttl_ms, until_ms } => {
            grant(rows, group, state, id, begun(ttl_ms, Some(until_ms)), bounds)?
        }
        LeaseCommand::RevokeWithin { id, ranges } if !are_within(&bound_keys(rows, group, id)?, &ranges) => {
            LeaseOutcome::Forbidden { revision: state.revision, id }
        }
        LeaseCommand::Revoke { id } | LeaseCommand::RevokeWithin { id, .. } => {
            match DeadlineLease::find(rows, group, id)? {
                LeaseSearch::Found(lease) => end_deadline(rows, group, state, id, &lease.keys)?,
                LeaseSearch::Missing => Records { rows, group, state }.end_at_home(id, 0, |_| true)?,
                LeaseSearch::Ambiguous => LeaseOutcome::Ambiguous { revision: state.revision, id },
            }
        }
        LeaseCommand::Expire { id, granted, term } => {
            let means_it = |record: LeaseRecord| record.granted == granted && term == bounds.position.term;
            Records { rows, group, state }.end_at_home(id, 0, means_it)?
        }
        LeaseCommand::Guest(command) => {
            Records { rows, group, state }.run_guest(command, bounds.position.term)?
        }
        LeaseCommand::Enter { name, lease, value, .. } => {
            return enter(rows, group, state, (&name, lease), value, revision, bounds);
        }
        LeaseCommand::StopWaiting { name, lease, token } => {
            return stop_waiting(rows, group, state, &name, lease, token);
        }
    };
    Ok(Outcome::Lease(outcome))
}

/// The revision that a command takes if it changes a key.
pub(crate) fn next_revision(
    rows: &dyn ReadRows,
    group: GroupId,
    state: &GroupState,
    command: &LeaseCommand,
) -> Result<u64, StoreError> {
    // A predecessor that has left the queue needs no gap, since its removal took a revision.
    if let LeaseCommand::Enter { name, lease, leaves_gap: true, .. } = command
        && queue::is_queued(rows, group, name, state.revision)?
    {
        let own = rows.meta(group, &lock_key(name, *lease))?;
        if own.map(|row| queue::token(rows, group, name, row)).transpose()?.flatten().is_none() {
            return Ok(state.revision + 2);
        }
    }
    Ok(state.revision + 1)
}

/// The keys of a granted lease, or of the lease of a deadline.
pub(crate) fn bound_keys(
    rows: &dyn ReadRows,
    group: GroupId,
    id: LeaseId,
) -> Result<Vec<Vec<u8>>, StoreError> {
    DeadlineLease::find(rows, group, id)?
        .found()
        .map_or_else(|| keys(rows, group, id), |lease| Ok(lease.keys))
}

/// Deletes the keys of the lease of a deadline. Their records go with them.
fn end_deadline(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    id: LeaseId,
    keys: &[Vec<u8>],
) -> Result<LeaseOutcome, StoreError> {
    state.revision += 1;
    for key in keys {
        let old = rows.meta(group, key)?;
        subtract(state, key, old);
        rows.delete(group, key);
        changed(rows, group, state, key, old, None)?;
    }
    Ok(LeaseOutcome::Ended { revision: state.revision, id, keys: keys.len() as u64 })
}

/// Whether each key is in one of the ranges. Both lists are in order.
pub(super) fn are_within(keys: &[Vec<u8>], ranges: &[KeyRange]) -> bool {
    let mut ranges = ranges.iter().peekable();
    keys.iter().all(|key| {
        while ranges.next_if(|range| range.end.as_ref().is_some_and(|end| end <= key)).is_some() {}
        ranges.peek().is_some_and(|range| range.start <= *key)
    })
}

fn grant(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    id: LeaseId,
    begun: LeaseRecord,
    bounds: Bounds<'_>,
) -> Result<LeaseOutcome, StoreError> {
    let revision = state.revision;
    if record(rows, group, id)?.is_some()
        || !matches!(DeadlineLease::find(rows, group, id)?, LeaseSearch::Missing)
    {
        return Ok(LeaseOutcome::Exists { revision, id });
    }
    let LeaseRecord { ttl_ms, granted, .. } = begun;
    Ok(match (Records { rows, group, state }).grant(id, begun, bounds.limits.leases())? {
        true => LeaseOutcome::Granted { revision, id, ttl_ms, granted },
        false => LeaseOutcome::Full { revision, id: None },
    })
}

fn enter(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    (name, lease): (&[u8], LeaseId),
    value: Option<Vec<u8>>,
    revision: u64,
    bounds: Bounds<'_>,
) -> Result<Outcome, StoreError> {
    let key = lock_key(name, lease);
    if let Some(refused) = refuse(rows, group, state, bounds, [(&key[..], lease)].into_iter())? {
        return Ok(Outcome::Lease(refused));
    }
    let mut old = rows.get(group, &key)?;
    let place = match &old {
        Some(row) => queue::token(rows, group, name, RowMeta::of(row))?,
        None => None,
    };
    let unchanged = |row: &Row| value.as_ref().is_none_or(|value| *value == row.value);
    let bound = old.as_ref().is_some_and(|row| row.lease == Some(lease));
    if place.is_none() || !bound || !old.as_ref().is_some_and(unchanged) {
        let kept = |row: &Row| row.value.clone();
        let value = value.or_else(|| old.as_ref().map(kept)).unwrap_or_default();
        let held = old.as_ref().map_or(0, |row| (key.len() + row.value.len()) as u64);
        let bytes_after = state.bytes - held + (key.len() + value.len()) as u64;
        if let Some(refused) = bounds.refuse(state, bytes_after) {
            return Ok(refused);
        }
        state.revision = revision;
        let bound = old.as_ref().and_then(|row| row.lease);
        if place.is_none()
            && let Some(row) = old.take()
        {
            // The key exists but has no place in the queue. It is created again, so that it queues behind all waiting
            // keys.
            subtract(state, &key, Some(RowMeta::of(&row)));
            let mut records = Records { rows, group, state };
            records.changed(&key, Some(RowMeta::of(&row)), None)?;
        }
        let old = old.as_ref().map(RowMeta::of);
        let row = Row {
            create_revision: old.map_or(state.revision, |old| old.create_revision),
            mod_revision: state.revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: Some(lease),
            value,
        };
        let new = RowMeta::of(&row);
        subtract(state, &key, old);
        add(state, &key, new);
        rows.put(group, &key, row);
        let mut records = Records { rows, group, state };
        records.changed(&key, old, Some(new))?;
        records.end_unused(bound)?;
    }
    let row = rows.meta(group, &key)?;
    let token = row.map_or(0, |row| row.create_revision);
    let held = queue::first(rows, group, name)?.is_some_and(|(first, _)| first == token);
    Ok(Outcome::Lease(LeaseOutcome::Entered { revision: state.revision, token, held }))
}

fn stop_waiting(
    rows: &mut dyn WriteRows,
    group: GroupId,
    state: &mut GroupState,
    name: &[u8],
    lease: LeaseId,
    token: Option<u64>,
) -> Result<Outcome, StoreError> {
    let key = lock_key(name, lease);
    let old = rows.meta(group, &key)?;
    let place = old.map(|row| queue::token(rows, group, name, row)).transpose()?.flatten();
    let first = queue::first(rows, group, name)?.map(|(first, _)| first);
    let waits = place.is_some_and(|place| first != Some(place) && token.is_none_or(|token| token == place));
    if waits {
        state.revision += 1;
        subtract(state, &key, old);
        rows.delete(group, &key);
        changed(rows, group, state, &key, old, None)?;
    }
    Ok(Outcome::Deleted { revision: state.revision, existed: waits })
}

/// Answers a query from the newest rows, like [`crate::query::answer`]. Fields that only a leader knows are left
/// empty.
pub(crate) fn answer(
    rows: &dyn ReadRows,
    group: GroupId,
    query: &LeaseQuery,
) -> Result<LeaseAnswer, StoreError> {
    let revision = rows.state(group).revision;
    match query {
        LeaseQuery::KeepAlive { id } | LeaseQuery::Show { id } | LeaseQuery::ShowGuest { id, .. } => {
            let lease = find(rows, group, *id)?;
            let show = !matches!(query, LeaseQuery::KeepAlive { .. });
            let keys = if show { bound_keys(rows, group, *id)? } else { Vec::new() };
            Ok(LeaseAnswer::Lease {
                revision,
                id: *id,
                lease,
                remaining_ms: None,
                keys,
                guests: if show { listed_guests(rows, group, *id)? } else { 0 },
                also_renewed: Vec::new(),
            })
        }
        LeaseQuery::List { after, limit, .. } => {
            let (mut found, mut more) = (Vec::new(), false);
            leases(rows, group, *after, &mut |id, lease| {
                if lease.is_guest() {
                    return true;
                }
                more = found.len() >= (*limit).min(RANGE_ITEMS_MAX) as usize;
                if !more {
                    found.push((id, lease));
                }
                !more
            })?;
            list(rows, group, found, more)
        }
        LeaseQuery::Find { ids, .. } => {
            let mut found = Vec::new();
            for id in ids {
                found.extend(find(rows, group, *id)?.map(|lease| (*id, lease)));
            }
            list(rows, group, found, false)
        }
        LeaseQuery::Lock { name, wait } => {
            let (holder, waiters) = queue::look(rows, group, name)?;
            let queued = match wait {
                LockWait::Turn { token } => queue::is_queued(rows, group, name, *token)?,
                _ => false,
            };
            Ok(LeaseAnswer::Lock { revision, holder, waiters, queued })
        }
    }
}

/// The data of a granted lease, of a guest, or of the lease of a deadline.
fn find(rows: &dyn ReadRows, group: GroupId, id: LeaseId) -> Result<Option<LeaseRecord>, StoreError> {
    let of_deadline = DeadlineLease::find(rows, group, id)?.found().map(|lease| lease.record());
    Ok(record(rows, group, id)?.or(of_deadline))
}

fn list(
    rows: &dyn ReadRows,
    group: GroupId,
    leases: Vec<(LeaseId, LeaseRecord)>,
    more: bool,
) -> Result<LeaseAnswer, StoreError> {
    let mut guests = BTreeMap::new();
    for (id, _) in &leases {
        let shards = listed_guests(rows, group, *id)?;
        guests.extend((shards != 0).then_some((*id, shards)));
    }
    Ok(LeaseAnswer::List { revision: rows.state(group).revision, leases, guests, more })
}
