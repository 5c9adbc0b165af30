//! The gate's decisions that need no running node.

use access::{
    Action, Credential, Grant, Kind, Limits, Names, Need, Policy, Protected, Record, Resource, Rights, Role,
    User,
};
use keyspace::{
    Command, Compare, Fence, KeyRange, Keys, LeaseCommand, PutLease, PutValue, Query, QueryAnswer, Relation,
    Target, Txn, TxnOp, prefix_range,
};
use node::{CatalogOp, ContractChange, FactOp, Op, ReplyBody, Request};
use stream::{Answer, Change, Cleanup, GroupSummary, Partition};
use types::{AUDIT_STREAM, Contract, LeaseId, SYSTEM_KEYSPACE};
use values::Operation;

use super::{
    guards::{self, Removal},
    limits::{Limiter, Rates},
    lists, needs,
};

const SHOP: &str = "shop";

/// The rights of a user with these grants.
fn rights(grants: impl IntoIterator<Item = Grant>) -> Rights {
    let mut record = Record::default();
    record.roles.insert("team".into(), Role { grants: grants.into_iter().collect(), ..Role::default() });
    record.users.insert("ann".into(), User { roles: ["team".to_owned()].into(), ..User::default() });
    Policy::new(record).rights("ann", &Credential::None, 0).unwrap().clone()
}

fn grant(action: Action, kind: Kind, prefix: &str) -> Grant {
    let names = Names::Prefix(prefix.into());
    Grant { action, resource: Resource::Named { keyspace: Some(SHOP.into()), kind, names } }
}

/// Reads `r/`, writes `w/`, and does both in `a/`.
fn key_rights() -> Rights {
    let grants = [(Action::Read, "r/"), (Action::Write, "w/"), (Action::Read, "a/"), (Action::Write, "a/")];
    rights(grants.map(|(action, prefix)| grant(action, Kind::Keys, prefix)))
}

fn allows(rights: &Rights, op: Op) -> bool {
    needs::examine(rights, &Request::new(SHOP, op), Some(Contract::default())).missing.is_none()
}

fn txn(then: TxnOp) -> Txn {
    Txn { then: vec![then], ..Txn::default() }
}

fn change(change: Change) -> Op {
    Op::Command(Command::Stream(change.into()))
}

#[test]
fn a_transaction_is_checked_in_both_branches_at_every_depth() {
    let nested = |key: &str| {
        let inner = Txn { otherwise: vec![TxnOp::put(key, "v")], ..Txn::default() };
        Op::from(Txn { otherwise: vec![TxnOp::Txn(inner)], ..txn(TxnOp::put("a/1", "v")) })
    };
    assert!(allows(&key_rights(), nested("w/1")));
    assert!(!allows(&key_rights(), nested("r/1")));
}

#[test]
fn whatever_reveals_a_value_needs_read() {
    let revealing: [fn(Vec<u8>) -> Op; 5] = [
        |key| txn(TxnOp::Increment { key, by: 0 }).into(),
        |key| txn(TxnOp::Delete { keys: Keys::One(key), prev: true }).into(),
        |key| txn(TxnOp::Put { key, value: PutValue::Keep, lease: PutLease::Keep, prev: true }).into(),
        |key| {
            let compare =
                Compare { keys: Keys::One(key), target: Target::Value(vec![1]), relation: Relation::Less };
            Txn { compares: vec![compare], ..Txn::default() }.into()
        },
        |key| {
            Op::Command(Command::Operate {
                key,
                operations: vec![Operation::Add { by: 0 }],
                expect: Default::default(),
            })
        },
    ];
    for (number, op) in revealing.into_iter().enumerate() {
        assert!(allows(&key_rights(), op("a/1".into())), "{number}");
        assert!(!allows(&key_rights(), op("w/1".into())), "{number}");
    }
}

#[test]
fn a_range_is_covered_whole_also_in_the_history() {
    let at = |range| {
        let query = Box::new(Query::Range { range, limit: 1, keys_only: true, descending: false });
        Op::Query(Query::At { revision: 1, query })
    };
    assert!(allows(&key_rights(), at(prefix_range(b"r/"))));
    assert!(!allows(&key_rights(), at(KeyRange { start: "r/".into(), end: None })));
    assert!(!allows(&key_rights(), at(KeyRange { start: "x".into(), end: Some("x".into()) })));
}

#[test]
fn a_fence_needs_read_on_its_lock() {
    let is_allowed = |lock: &str| {
        let mut request = Request::new(SHOP, txn(TxnOp::put("w/1", "v")).into());
        request.options.fence = Some(Fence { name: lock.into(), token: 1 });
        needs::examine(&key_rights(), &request, None).missing.is_none()
    };
    assert!(is_allowed("r/lock"));
    assert!(!is_allowed("w/lock"));
}

#[test]
fn the_keys_of_a_lease_are_looked_up_unless_all_keys_are_writable() {
    let lease = PutLease::Given(Some(LeaseId(7)));
    let put = txn(TxnOp::Put { key: "a/1".into(), value: PutValue::Keep, lease, prev: false });
    for op in [put.into(), Op::Command(Command::Lease(LeaseCommand::Revoke { id: LeaseId(7) }))] {
        let request = Request::new(SHOP, op);
        assert_eq!(needs::examine(&key_rights(), &request, None).leases, [LeaseId(7)]);
        let all = rights([grant(Action::Write, Kind::Keys, "")]);
        assert_eq!(needs::examine(&all, &request, None), needs::Findings::default());
    }
}

#[test]
fn operators_set_limits_and_administrators_set_the_rest() {
    let admin = rights([Grant { action: Action::Admin, resource: Resource::Keyspace(Some(SHOP.into())) }]);
    let operator = rights([Grant { action: Action::Operate, resource: Resource::Cluster }]);
    let who_may = |contract: Contract| {
        let op = Op::Catalog(CatalogOp::Alter { to: ContractChange::Whole(contract), version: None });
        (allows(&admin, op.clone()), allows(&operator, op))
    };
    let limited = Contract { quota_bytes: Some(1), ..Contract::default() };
    assert_eq!(who_may(limited), (false, true));
    assert_eq!(who_may(Contract { history_ttl_s: 1, ..Contract::default() }), (true, false));
    assert_eq!(who_may(Contract { history_ttl_s: 1, ..limited }), (false, false));
}

#[test]
fn a_dead_letter_stream_needs_write() {
    let rights =
        rights([grant(Action::Manage, Kind::Streams, "a"), grant(Action::Write, Kind::Streams, "a")]);
    let create = |dead_letter: &str| {
        let contract = stream::Contract { dead_letter: Some(dead_letter.into()), ..Default::default() };
        change(Change::Create { stream: "a".into(), contract: Box::new(contract) })
    };
    assert!(allows(&rights, create("a-dead")));
    assert!(!allows(&rights, create("b")));
}

#[test]
fn the_system_keyspace_and_the_facts_are_closed() {
    let screen = |keyspace: &str, op| guards::screen(&Request::new(keyspace, op)).ok();
    let show = Op::Query(Query::Stream(stream::Query::Stream { stream: AUDIT_STREAM.into() }));
    assert_eq!(screen(SYSTEM_KEYSPACE, show), Some(Some(Need::Cluster(Action::Audit))));
    for op in [
        change(Change::Append { stream: AUDIT_STREAM.into(), records: Vec::new() }),
        change(Change::Trim { at: Partition::new(AUDIT_STREAM, 0), before: None }),
        Op::Catalog(CatalogOp::Create(Contract::default())),
        Op::Catalog(CatalogOp::Delete { version: None }),
        Op::Query(Query::Get { key: vec![1] }),
    ] {
        assert_eq!(screen(SHOP, op.clone()), Some(None));
        assert_eq!(screen(SYSTEM_KEYSPACE, op), None);
    }
    let get = || Op::Catalog(CatalogOp::Fact(FactOp::Get));
    assert_eq!((screen("access", get()), screen("restore/shop", get())), (None, Some(None)));
}

#[test]
fn a_protected_stream_keeps_its_keyspace_but_not_the_keys() {
    let forbidden = |stream: Option<&str>| {
        let protected = Protected { keyspace: SHOP.into(), stream: stream.map(str::to_owned) };
        let record = Record { protected: [protected].into(), ..Record::default() };
        assert!(guards::protection(&record, "other", Removal::Keyspace).is_none());
        [Removal::Keyspace, Removal::Keys, Removal::Stream("orders"), Removal::Stream("logs")]
            .map(|removal| guards::protection(&record, SHOP, removal).is_some())
    };
    assert_eq!(forbidden(None), [true; 4]);
    assert_eq!(forbidden(Some("orders")), [true, false, true, false]);
}

#[test]
fn a_deletion_of_all_keys_is_found_in_nested_transactions() {
    let removes_all = |range| {
        let op = Op::from(txn(TxnOp::Txn(txn(TxnOp::delete(Keys::Range(range))))));
        guards::removal(&op) == Some(Removal::Keys)
    };
    assert!(removes_all(prefix_range(b"")));
    assert!(removes_all(KeyRange { start: vec![0], end: None }));
    assert!(!removes_all(prefix_range(b"a/")));
}

#[test]
fn only_a_shorter_retention_removes_records_sooner() {
    let before = stream::Contract::default();
    let sooner = |edit: fn(&mut stream::Contract)| {
        let mut after = before.clone();
        edit(&mut after);
        guards::removes_sooner(&before, &after)
    };
    assert!(sooner(|after| after.retention_s = Some(1)));
    assert!(sooner(|after| after.retention_bytes = Some(1)));
    assert!(sooner(|after| after.cleanup.push(Cleanup::Compact)));
    assert!(!sooner(|after| after.retention_s = None));
    assert!(!sooner(|after| after.partitions = 2));
}

#[test]
fn a_page_without_visible_items_is_replaced_by_the_next() {
    let rights = rights([grant(Action::Read, Kind::Groups, "b")]);
    let body = |names: &[&str], more| {
        let groups = names.iter().map(|name| (name.to_string(), GroupSummary::default())).collect();
        ReplyBody::Answer(QueryAnswer::Stream { revision: 1, result: Ok(Answer::Groups { groups, more }) })
    };
    let filter = |mut body: ReplyBody| (lists::retain_visible(&rights, SHOP, &mut body), body);
    let next = Op::Query(Query::Stream(stream::Query::Groups { after: Some("a2".into()) }));
    assert_eq!(filter(body(&["a1", "a2"], true)).0, Some(next));
    assert_eq!(filter(body(&["a3", "b1", "c1"], true)), (None, body(&["b1"], true)));
    assert_eq!(filter(body(&["c1"], false)), (None, body(&[], false)));
}

#[test]
fn used_bytes_delay_only_their_user_and_a_rejection_takes_no_turn() {
    let limits = Limits { requests_per_s: Some(1), bytes_per_s: Some(1_000), connections: None };
    let mut rates = Rates::default();
    rates.spend(0, "ann", 1_000, 5_000);
    let excess = rates.take(0, "ann", limits, 100, 0).unwrap_err();
    assert_eq!((excess.name, excess.retry_after_ms), ("bytes_per_s", 4_900));
    assert_eq!(rates.take(0, "bob", limits, 1, 0), Ok(0));
    assert_eq!(rates.take(4_900, "ann", limits, 1, 0), Ok(0));
    assert_eq!(rates.take(4_900, "ann", limits, 1, 0).unwrap_err().name, "requests_per_s");
}

#[test]
fn a_closed_connection_frees_its_place() {
    let limiter = Limiter::default();
    let (first, _second) = (limiter.connect("ann", None).unwrap(), limiter.connect("ann", Some(2)).unwrap());
    assert!(limiter.connect("ann", Some(2)).is_err());
    assert!(limiter.connect("bob", Some(2)).is_ok());
    drop(first);
    assert!(limiter.connect("ann", Some(2)).is_ok());
}
