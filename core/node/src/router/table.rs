//! Waiting requests by number and by deadline, in one table for each lane that admitted them.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use super::waiting::PendingRequest;
use crate::api::redis::Ticket;

#[derive(Debug, Default)]
struct Table {
    waiting: BTreeMap<u64, PendingRequest>,
    /// Deadline and number of each request.
    deadlines: BTreeSet<(u64, u64)>,
    /// Ticket and number of each wait of a blocked client.
    waits: BTreeSet<(Ticket, u64)>,
    /// Number of reads for watches.
    change_reads: usize,
    /// The present number of each renumbered read, by the numbers of its overdue attempts.
    renumbered: BTreeMap<u64, u64>,
}

/// All waiting requests. A request stays in its table, so a lane gets its requests by a move of that table.
#[derive(Debug, Default)]
pub(super) struct Tables {
    own: Table,
    lanes: Vec<Table>,
}

impl Tables {
    fn all(&self) -> impl Iterator<Item = &Table> {
        iter::once(&self.own).chain(&self.lanes)
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Table> {
        iter::once(&mut self.own).chain(&mut self.lanes)
    }

    /// Number of requests, without the waits of blocked clients and of watches.
    pub fn len(&self) -> usize {
        self.all().map(|table| table.waiting.len() - table.waits.len() - table.change_reads).sum()
    }

    /// Number of waits of blocked clients.
    pub fn waits(&self) -> usize {
        self.all().map(|table| table.waits.len()).sum()
    }

    /// The waits with this ticket, in any shard.
    pub fn waits_with(&self, ticket: Ticket) -> impl Iterator<Item = u64> {
        self.all()
            .flat_map(move |table| table.waits.range((ticket, 0)..=(ticket, u64::MAX)))
            .map(|(_, id)| *id)
    }

    pub fn insert(&mut self, id: u64, waiting: PendingRequest) {
        self.own.deadlines.insert((waiting.deadline_ms, id));
        self.own.waits.extend(waiting.ticket_of_wait().map(|ticket| (ticket, id)));
        self.own.change_reads += usize::from(waiting.is_change_read());
        self.own.renumbered.extend(waiting.overdue.iter().map(|overdue| (overdue.id, id)));
        self.own.waiting.insert(id, waiting);
    }

    /// The present number of the read that had this number during an overdue attempt.
    pub fn present_id(&self, id: u64) -> u64 {
        self.all().find_map(|table| table.renumbered.get(&id).copied()).unwrap_or(id)
    }

    pub fn get(&self, id: u64) -> Option<&PendingRequest> {
        self.all().find_map(|table| table.waiting.get(&id))
    }

    /// The caller must not change the deadline.
    pub fn get_mut(&mut self, id: u64) -> Option<&mut PendingRequest> {
        self.all_mut().find_map(|table| table.waiting.get_mut(&id))
    }

    /// Moves a request's deadline to the end of its idempotency key, unless it is earlier already.
    pub fn end_with_key(&mut self, id: u64, deadline_ms: u64) {
        for table in self.all_mut() {
            if let Some(waiting) =
                table.waiting.get_mut(&id).filter(|waiting| waiting.deadline_ms > deadline_ms)
            {
                table.deadlines.remove(&(waiting.deadline_ms, id));
                table.deadlines.insert((deadline_ms, id));
                (waiting.deadline_ms, waiting.ends_with_key) = (deadline_ms, true);
            }
        }
    }

    pub fn remove(&mut self, id: u64) -> Option<PendingRequest> {
        self.all_mut().find_map(|table| {
            let waiting = table.waiting.remove(&id)?;
            table.deadlines.remove(&(waiting.deadline_ms, id));
            table.change_reads -= usize::from(waiting.is_change_read());
            if let Some(ticket) = waiting.ticket_of_wait() {
                table.waits.remove(&(ticket, id));
            }
            for overdue in &waiting.overdue {
                table.renumbered.remove(&overdue.id);
            }
            Some(waiting)
        })
    }

    /// Requests that `wanted` picks, in the order of their numbers.
    pub fn which(&self, wanted: impl Fn(&PendingRequest) -> bool) -> Vec<u64> {
        let found = self.all().flat_map(|table| &table.waiting).filter(|(_, waiting)| wanted(waiting));
        let mut ids: Vec<u64> = found.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    /// Requests whose deadline is at or before `by_ms`.
    pub fn due(&self, by_ms: u64) -> Vec<u64> {
        self.all().flat_map(|table| table.deadlines.range(..=(by_ms, u64::MAX))).map(|(_, id)| *id).collect()
    }

    /// Returns a request if a lane admitted it.
    pub fn get_of_lane(&self, id: u64) -> Option<&PendingRequest> {
        self.lanes.iter().find_map(|table| table.waiting.get(&id))
    }

    /// Takes a lane's table out until [`Tables::take_back`].
    pub fn lend(&mut self, lane: usize) -> Tables {
        if self.lanes.len() <= lane {
            self.lanes.resize_with(lane + 1, Table::default);
        }
        Tables { own: std::mem::take(&mut self.lanes[lane]), lanes: Vec::new() }
    }

    pub fn take_back(&mut self, lane: usize, lent: Tables) {
        self.lanes[lane] = lent.own;
    }
}
