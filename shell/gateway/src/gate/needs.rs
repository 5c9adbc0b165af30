//! The permissions that each request needs. No match has a default arm, so a new operation does not compile until it
//! has its permissions.

use std::borrow::Cow;

use access::{Action, Kind, Need, Rights, Span};
use keyspace::{
    Command, KeyRange, Keys, LeaseCommand, LeaseQuery, PutLease, Query, Txn, TxnOp,
    provisional::ProvisionalCommand, rewind::RewindQuery,
};
use node::{
    Acquire, CatalogOp, ContractChange, LockLease, Op, Options, Request, TopologyOp, catalog::ReshardOp,
    cuts::BackupOp, degrade::Lookup, lost_writes::LostOp,
};
use types::{Contract, LeaseId};
use values::Operation;

use super::sees;

/// Beginning of the name of the fact that marks a keyspace's restore as running.
pub(super) const RESTORE_FACT: &str = "restore/";

/// A condition for a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Demand<'a> {
    /// A permission.
    Need(Need<'a>),
    /// Any action on this name.
    Sight(Kind, &'a str),
    /// The right to use this lease. Only the node knows its owner and its keys.
    Lease(LeaseId),
}

/// The conditions of a request that rights do not meet by themselves.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    /// The first permission that is missing.
    pub(super) missing: Option<Need<'static>>,
    /// The leases whose keys must be looked up.
    pub(super) leases: Vec<LeaseId>,
}

/// Compares a request with rights. `contract` is the keyspace's current contract, for a request that changes it.
pub(super) fn examine(rights: &Rights, request: &Request, contract: Option<Contract>) -> Findings {
    let (keyspace, mut findings) = (request.keyspace.as_str(), Findings::default());
    visit(request, contract, &mut |demand| match demand {
        _ if findings.missing.is_some() => {}
        Demand::Need(need) => findings.missing = (!rights.allows(&need)).then(|| need.into_owned()),
        Demand::Sight(kind, name) => {
            let is_seen = sees(rights, keyspace, kind, name);
            findings.missing =
                (!is_seen).then(|| Need::name(Action::Read, keyspace, kind, name).into_owned());
        }
        Demand::Lease(id) => {
            let writes_all = rights.allows(&Need::all(Action::Write, keyspace, Kind::Keys));
            if !writes_all && !findings.leases.contains(&id) {
                findings.leases.push(id);
            }
        }
    });
    findings
}

/// The first `most` permissions of a request, without direct repetitions and without the keys of leases.
pub(super) fn collect(request: &Request, most: usize) -> Vec<Need<'static>> {
    let mut needs: Vec<Need<'_>> = Vec::new();
    visit(request, None, &mut |demand| {
        let need = match demand {
            Demand::Need(need) => need,
            Demand::Sight(kind, name) => Need::name(Action::Read, &request.keyspace, kind, name),
            Demand::Lease(_) => return,
        };
        if needs.len() < most && needs.last() != Some(&need) {
            needs.push(need);
        }
    });
    needs.into_iter().map(Need::into_owned).collect()
}

/// The first key, stream, group or transactional ID that a request names. A range counts as its start.
pub(crate) fn first_name(request: &Request) -> Option<(Kind, Cow<'_, [u8]>)> {
    let mut first = None;
    visit(request, None, &mut |demand| match demand {
        _ if first.is_some() => {}
        Demand::Need(Need::Named { kind, span, .. }) => {
            let (Span::One(name) | Span::Prefix(name) | Span::Range(name, _)) = span;
            first = Some((kind, name));
        }
        Demand::Sight(kind, name) => first = Some((kind, Cow::Borrowed(name.as_bytes()))),
        Demand::Need(_) | Demand::Lease(_) => {}
    });
    first
}

/// Calls `each` with every condition of a request.
pub(super) fn visit<'a>(request: &'a Request, contract: Option<Contract>, each: &mut dyn FnMut(Demand<'a>)) {
    let Request { keyspace, op, options } = request;
    // The host fills `also_renew` with keep-alives that have each passed the gate.
    let Options {
        fence,
        also_renew: _,
        ack: _,
        read: _,
        copies: _,
        shard: _,
        session: _,
        client: _,
        request_id: _,
        may_degrade: _,
        reconcile: _,
        refuses_records: _,
        allows_partial: _,
        may_cross: _,
        key_names_lock: _,
        gives_way: _,
        consumes: _,
        pause: _,
        cut: _,
        span: _,
    } = options;
    let mut walk = Walk { keyspace, contract, each };
    walk.op(op);
    if let Some(fence) = fence {
        walk.lock(Action::Read, &fence.name);
    }
}

/// Calls `each` with every permission that a request names.
pub(crate) fn visit_needs<'a>(request: &'a Request, each: &mut dyn FnMut(Need<'a>)) {
    visit(request, None, &mut |demand| {
        if let Demand::Need(need) = demand {
            each(need);
        }
    });
}

/// The names of a key or a range.
pub(super) fn span_of(keys: &Keys) -> Span<'_> {
    match keys {
        Keys::One(key) => Span::One(Cow::Borrowed(key)),
        Keys::Range(range) => span_of_range(range),
    }
}

/// An empty range needs its start, as in etcd, so that no request is free of permissions.
fn span_of_range(range: &KeyRange) -> Span<'_> {
    let start = Cow::Borrowed(range.start.as_slice());
    match &range.end {
        Some(end) if *end <= range.start => Span::One(start),
        end => Span::Range(start, end.as_deref().map(Cow::Borrowed)),
    }
}

/// Whether an operation's result says something about the value, such as a sum or a membership.
fn reveals_value(operation: &Operation) -> bool {
    match operation {
        Operation::Assign { .. }
        | Operation::Replace { .. }
        | Operation::Reset
        | Operation::Expire { .. }
        | Operation::ExpireAt { .. }
        | Operation::AddUntil { .. }
        | Operation::Persist => false,
        Operation::Add { .. }
        | Operation::Insert { .. }
        | Operation::Remove { .. }
        | Operation::Put { .. }
        | Operation::RemoveField { .. }
        | Operation::Within { .. }
        | Operation::Score { .. }
        | Operation::AddScore { .. }
        | Operation::SetField { .. }
        | Operation::AddToField { .. } => true,
    }
}

/// A walk through one request.
pub(super) struct Walk<'a, 'each> {
    pub(super) keyspace: &'a str,
    contract: Option<Contract>,
    pub(super) each: &'each mut dyn FnMut(Demand<'a>),
}

impl<'a> Walk<'a, '_> {
    pub(super) fn need(&mut self, need: Need<'a>) {
        (self.each)(Demand::Need(need));
    }

    /// Needs a permission on the keyspace as a whole.
    pub(super) fn whole(&mut self, need: fn(Cow<'a, str>) -> Need<'a>) {
        self.need(need(Cow::Borrowed(self.keyspace)));
    }

    fn keys(&mut self, action: Action, span: Span<'a>) {
        self.need(Need::keys(action, self.keyspace, span));
    }

    fn key(&mut self, action: Action, key: &'a [u8]) {
        self.need(Need::key(action, self.keyspace, key));
    }

    /// Needs `write` on keys, and also `read` if the result reveals their values.
    fn change(&mut self, span: Span<'a>, reveals: bool) {
        self.keys(Action::Write, span.clone());
        if reveals {
            self.keys(Action::Read, span);
        }
    }

    /// The keys of the lock `NAME` are `NAME/LEASE`.
    fn lock(&mut self, action: Action, name: &[u8]) {
        self.keys(action, Span::Prefix(Cow::Owned([name, b"/"].concat())));
    }

    fn lease(&mut self, lease: Option<LeaseId>) {
        if let Some(id) = lease {
            (self.each)(Demand::Lease(id));
        }
    }

    fn op(&mut self, op: &'a Op) {
        match op {
            Op::Command(command) | Op::Once(_, command) => self.command(command),
            Op::Query(query) => self.query(query),
            Op::Catalog(op) => self.catalog(op),
            Op::Lost(LostOp::List { .. }) => self.need(Need::Known),
            Op::Lost(LostOp::Restore { .. }) => self.need(Need::Root),
            Op::Lost(LostOp::Acknowledge { .. }) => self.need(Need::Cluster(Action::Operate)),
            Op::Acquire(Acquire { name, under, value: _, keep_place: _ }) => {
                self.lock(Action::Write, name);
                match under {
                    LockLease::Lease(id) => self.lease(Some(*id)),
                    LockLease::Ttl(_) => {}
                }
            }
            Op::Backup(BackupOp::IsCrossed) => self.whole(Need::Visible),
            Op::Superseded { .. } | Op::Replica(_) | Op::Backup(_) => self.whole(Need::Copy),
            Op::Each(ops) => {
                ops.iter().for_each(|op| self.op(op));
                self.whole(Need::Visible);
            }
            Op::Copies(_) => self.whole(Need::Visible),
            Op::Provisional(lookup) => self.lookup(lookup),
            Op::Fetch(fetch) => self.fetch(fetch),
            Op::Redis(op) => self.redis(op),
            Op::Script(op) => self.stored_scripts(op),
        }
    }

    fn command(&mut self, command: &'a Command) {
        match command {
            // A condition reveals only a revision, as every write does.
            Command::Put { key, lease, value: _, expect: _ } => {
                self.key(Action::Write, key);
                self.lease(*lease);
            }
            Command::Delete { key, expect: _ } => self.key(Action::Write, key),
            Command::Operate { key, operations, expect: _ } => {
                self.change(Span::One(Cow::Borrowed(key)), operations.iter().any(reveals_value));
            }
            Command::Txn(txn) => {
                self.whole_txn(txn);
                // A reader must not use up the idempotency key of a writer's function.
                if txn.remembers_success() && txn.is_read_only() {
                    self.whole(|keyspace| Need::AnyOf(Action::Write, keyspace, Kind::Keys));
                }
            }
            Command::Compact { .. } | Command::CompactBefore { .. } => self.whole(Need::Admin),
            Command::Program(_)
            | Command::ReclaimPages { .. }
            | Command::Reclaim { .. }
            | Command::Step { .. }
            | Command::Restore { .. } => self.whole(Need::Admin),
            Command::Lease(command) => self.lease_command(command),
            // The result reveals whether a key has its earlier value.
            Command::Rewind(rewind) => {
                rewind.keys.iter().for_each(|key| self.change(Span::One(Cow::Borrowed(key)), true));
                self.whole(Need::Visible);
            }
            Command::Provisional(command) => self.provisional(command),
            Command::Stream(command) => self.stream_change(&command.change),
            Command::StreamTxn { txn, streams } => {
                self.whole_txn(txn);
                self.stream_txn(streams);
            }
        }
    }

    /// A transaction that names no key still reveals the keyspace's revision.
    fn whole_txn(&mut self, txn: &'a Txn) {
        self.txn(txn);
        self.whole(Need::Visible);
    }

    fn txn(&mut self, txn: &'a Txn) {
        let Txn { compares: _, then, otherwise } = txn;
        txn.compared_keys().for_each(|keys| self.keys(Action::Read, span_of(keys)));
        then.iter().for_each(|op| self.txn_op(op));
        if !access::has_bug!(ElseBranchUnchecked) {
            otherwise.iter().for_each(|op| self.txn_op(op));
        }
    }

    fn txn_op(&mut self, op: &'a TxnOp) {
        match op {
            TxnOp::Put { key, lease, prev, value: _ } => {
                self.change(Span::One(Cow::Borrowed(key)), *prev);
                match lease {
                    PutLease::Given(lease) => self.lease(*lease),
                    PutLease::Keep | PutLease::KeepIfAny | PutLease::Ttl(_) => {}
                }
            }
            TxnOp::Increment { key, by: _ } => self.change(Span::One(Cow::Borrowed(key)), true),
            TxnOp::Get { key } => self.key(Action::Read, key),
            TxnOp::Range { range, .. } => self.keys(Action::Read, span_of_range(range)),
            TxnOp::Delete { keys, prev } => self.change(span_of(keys), *prev),
            TxnOp::Txn(txn) => self.txn(txn),
        }
    }

    fn lease_command(&mut self, command: &'a LeaseCommand) {
        match command {
            LeaseCommand::Grant { .. } | LeaseCommand::GrantToKeys { .. } => self.whole(Need::Leases),
            LeaseCommand::Revoke { id } | LeaseCommand::RevokeWithin { id, .. } => {
                self.whole(Need::Leases);
                self.lease(Some(*id));
            }
            LeaseCommand::Expire { .. } | LeaseCommand::Guest(_) => self.whole(Need::Admin),
            LeaseCommand::Enter { name, lease, value: _, leaves_gap: _ } => {
                self.lock(Action::Write, name);
                self.lease(Some(*lease));
            }
            LeaseCommand::StopWaiting { name, .. } => self.lock(Action::Write, name),
        }
    }

    fn provisional(&mut self, command: &'a ProvisionalCommand) {
        match command {
            ProvisionalCommand::Open { .. }
            | ProvisionalCommand::Reconcile { .. }
            | ProvisionalCommand::Decide { .. }
            | ProvisionalCommand::Undo { .. }
            | ProvisionalCommand::Restore { .. }
            | ProvisionalCommand::Acknowledge { .. } => self.whole(Need::Admin),
            ProvisionalCommand::Reserve { key, .. }
            | ProvisionalCommand::Spend { key, .. }
            | ProvisionalCommand::Release { key } => self.change(Span::One(Cow::Borrowed(key)), true),
        }
    }

    fn query(&mut self, query: &'a Query) {
        match query {
            Query::Get { key } | Query::Value { key, .. } => self.key(Action::Read, key),
            Query::Range { range, .. } | Query::Count { range, .. } => {
                self.keys(Action::Read, span_of_range(range))
            }
            Query::Txn(txn) => self.whole_txn(txn),
            Query::At { query, revision: _ } => self.query(query),
            Query::Lease(LeaseQuery::KeepAlive { id }) => {
                self.whole(Need::Leases);
                self.lease(Some(*id));
            }
            Query::Lease(LeaseQuery::Show { .. } | LeaseQuery::List { .. }) => self.whole(Need::Leases),
            Query::Lease(LeaseQuery::ShowGuest { .. } | LeaseQuery::Find { .. }) => self.whole(Need::Admin),
            Query::Lease(LeaseQuery::Lock { name, wait: _ }) => self.lock(Action::Read, name),
            Query::Stream(query) => self.stream_query(query),
            Query::Rewind(RewindQuery::Time { .. }) => self.whole(Need::Visible),
            Query::Rewind(RewindQuery::Differences { range, .. }) => {
                self.keys(Action::Read, span_of_range(range))
            }
        }
    }

    fn lookup(&mut self, lookup: &'a Lookup) {
        match lookup {
            // The answer keeps its difference only for a caller who may read the key.
            Lookup::Write(_) => self.whole(Need::Visible),
            Lookup::Pending { .. }
            | Lookup::Decisions { .. }
            | Lookup::Differences { .. }
            | Lookup::ReservationsOf { .. } => self.whole(Need::Copy),
            Lookup::Reservations { key } => self.key(Action::Read, key),
        }
    }

    fn catalog(&mut self, op: &'a CatalogOp) {
        match op {
            CatalogOp::Create(_) | CatalogOp::Delete { .. } | CatalogOp::Upgrade(_) => {
                self.need(Need::Cluster(Action::Operate));
            }
            CatalogOp::Alter { to, version: _ } => self.alter(to),
            CatalogOp::Reshard(ReshardOp::Show) => self.whole(Need::Admin),
            CatalogOp::Reshard(ReshardOp::Cancel { .. }) => self.need(Need::Cluster(Action::Operate)),
            // Only the server's own senders report.
            CatalogOp::Reshard(ReshardOp::Report { .. }) => self.need(Need::Root),
            CatalogOp::Reshard(_) => {
                self.need(Need::Cluster(Action::Operate));
                self.whole(Need::Admin);
            }
            CatalogOp::Show => self.whole(Need::Visible),
            CatalogOp::List => self.need(Need::Known),
            // The guards refuse every other fact, also to `root`.
            CatalogOp::Fact(_) => match self.keyspace.strip_prefix(RESTORE_FACT) {
                Some(keyspace) => self.need(Need::Admin(keyspace.into())),
                None => self.need(Need::Root),
            },
            CatalogOp::Placer(node::PlacerOp::Show) => self.need(Need::Cluster(Action::Monitor)),
            CatalogOp::Placer(_) => self.need(Need::Cluster(Action::Operate)),
            CatalogOp::Topology(op) => match **op {
                TopologyOp::Show => self.need(Need::Known),
                TopologyOp::Change { .. } => self.need(Need::Cluster(Action::Operate)),
            },
        }
    }

    /// Operators set a keyspace's limits, and its administrators set the rest of its contract.
    fn alter(&mut self, to: &ContractChange) {
        let before = self.contract.unwrap_or_default();
        let replicas = before.replicas.unwrap_or(1);
        let after = match to {
            ContractChange::But(changes) => changes.apply(before),
            ContractChange::Whole(contract) => contract.with_placement_of(&before, replicas),
        };
        let (before, after) = (before.resolved(replicas), after.resolved(replicas));
        let but_limits = Contract {
            quota_bytes: before.quota_bytes,
            disk_quota_bytes: before.disk_quota_bytes,
            requests_per_s: before.requests_per_s,
            ..after
        };
        if but_limits != after {
            self.need(Need::Cluster(Action::Operate));
        }
        self.whole(if but_limits == before { Need::AdminOrOperator } else { Need::Admin });
    }
}
