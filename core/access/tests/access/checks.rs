//! Which needs a user's grants satisfy, and what a denial says.

use access::{
    Action, Credential, Grant, Kind, Names, Need, Policy, Record, Resource, Rights, Role, Span, USERS_MAX,
    User, denial,
};
use proptest::{collection::vec, option, prelude::*, sample::select};
use types::{ErrorCode, SYSTEM_KEYSPACE};

use crate::{keys, whole};

/// A policy in which `ann` has these grants, each in one of three roles.
fn policy(grants: &[Grant]) -> Policy {
    let mut record = Record::default();
    record.users.insert("ann".to_owned(), User { roles: ["team".to_owned()].into(), ..User::default() });
    for (grant, role) in grants.iter().zip(["team", "user:ann", "anonymous"].into_iter().cycle()) {
        record.roles.entry(role.to_owned()).or_default().grants.insert(grant.clone());
    }
    Policy::new(record)
}

fn rights(grants: &[Grant]) -> Rights {
    policy(grants).rights("ann", &Credential::None, 0).unwrap().clone()
}

fn names() -> impl Strategy<Value = Names> {
    let name = || vec(select(vec![0_u8, 1, 255]), 0..3);
    prop_oneof![
        name().prop_map(Names::Exact),
        name().prop_map(Names::Prefix),
        (name(), option::of(name())).prop_map(|(start, end)| Names::Range { start, end }),
    ]
}

fn has(names: &Names, name: &[u8]) -> bool {
    match names {
        Names::Exact(exact) => exact == name,
        Names::Prefix(prefix) => name.starts_with(prefix),
        Names::Range { start, end } => {
            start.as_slice() <= name && end.as_deref().is_none_or(|end| name < end)
        }
    }
}

fn span(names: &Names) -> Span<'static> {
    match names.clone() {
        Names::Exact(name) => Span::One(name.into()),
        Names::Prefix(prefix) => Span::Prefix(prefix.into()),
        Names::Range { start, end } => Span::Range(start.into(), end.map(Into::into)),
    }
}

/// Every name at which one of [`names`] can begin or end, so the first name of every gap is among them.
fn boundaries() -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = vec![Vec::new()];
    for _ in 0..3 {
        let longer = all.iter().flat_map(|name| [0_u8, 1, 2, 255].map(|byte| [&name[..], &[byte]].concat()));
        all = longer.chain([Vec::new()]).collect();
    }
    all
}

proptest! {
    #[test]
    fn a_span_is_allowed_exactly_if_each_of_its_names_is(granted in vec(names(), 0..9), wanted in names()) {
        let grants: Vec<Grant> = granted.iter().map(|names| keys(Action::Read, "a", names.clone())).collect();
        let is_first = |name: &[u8]| matches!(&wanted, Names::Range { start, .. } if start == name);
        let expected = boundaries()
            .iter()
            .filter(|name| has(&wanted, name) || is_first(name))
            .all(|name| granted.iter().any(|names| has(names, name)));
        let need = Need::keys(Action::Read, "a", span(&wanted));
        let held = rights(&grants);
        prop_assert_eq!(held.allows(&need), expected);
        prop_assert!(!held.allows(&Need::keys(Action::Write, "a", span(&wanted))));
        prop_assert!(!held.allows(&Need::keys(Action::Read, "b", span(&wanted))));

        let reasons: Vec<Grant> = policy(&grants).explain("ann", &need).into_iter().map(|it| it.1).collect();
        prop_assert_eq!(reasons.is_empty(), !expected);
        prop_assert!(rights(&need.grants()).allows(&need));
    }
}

#[test]
fn the_grants_of_a_need_satisfy_it_and_none_reaches_root() {
    let a = || "a".into();
    for need in [
        Need::name(Action::Manage, "a", Kind::Streams, "orders"),
        Need::all(Action::Manage, "a", Kind::Keys),
        Need::AnyOf(Action::Read, a(), Kind::Groups),
        Need::Channels(Action::Write, Span::Prefix(b"news.".to_vec().into())),
        Need::Visible(a()),
        Need::Leases(a()),
        Need::Copy(a()),
        Need::Admin(a()),
        Need::AdminOrOperator(a()),
        Need::Cluster(Action::Operate),
        Need::name(Action::Read, SYSTEM_KEYSPACE, Kind::Streams, "audit"),
    ] {
        assert!(!rights(&[]).allows(&need), "{need}");
        assert!(rights(&need.grants()).allows(&need), "{need}");
        assert!(!rights(&need.grants()).allows(&Need::Root), "{need}");
    }
}

#[test]
fn grants_on_every_keyspace_leave_out_the_audit_log() {
    let every = rights(&[Grant { action: Action::Admin, resource: Resource::Keyspace(None) }]);
    assert!(every.allows(&Need::Copy("any".into())));
    assert!(!every.allows(&Need::name(Action::Read, SYSTEM_KEYSPACE, Kind::Streams, "audit")));
    assert!(!every.allows(&Need::Visible(SYSTEM_KEYSPACE.into())));
    assert!(whole(Action::Read, SYSTEM_KEYSPACE).check().is_err());
}

#[test]
fn etcds_defaults_allow_no_data_and_no_other_keyspace() {
    let anonymous = Rights::default().with_etcd_defaults("a");
    assert!(!anonymous.allows(&Need::Leases("a".into())) && !anonymous.allows(&Need::Known));
    let rights = Rights::logged_in().with_etcd_defaults("a");
    assert!(rights.allows(&Need::Leases("a".into())) && rights.allows(&Need::Known));
    assert!(!rights.allows(&Need::Leases("b".into())) && !rights.allows(&Need::Admin("a".into())));
    assert!(!rights.allows(&Need::key(Action::Read, "a", b"k")));
}

#[test]
fn a_denial_names_the_user_the_permission_and_the_command() {
    let problem = denial(Some("ann"), &Need::key(Action::Write, "a", b"shop/1"));
    assert_eq!(problem.code, ErrorCode::PermissionDenied);
    assert_eq!(problem.message, r#"the user "ann" lacks write on the key "shop/1" in the keyspace "a""#);
    assert!(problem.next_step.ends_with(": quorate role grant user:ann write --keyspace a --key shop/1"));
    let anonymous = denial(None, &Need::key(Action::Write, "a", b"shop/1"));
    assert_eq!(anonymous.code, ErrorCode::Unauthenticated);
    assert_eq!(anonymous.next_step, "log in with a password or a token");

    let step = |key: &[u8]| denial(Some("ann"), &Need::key(Action::Read, "a", key)).next_step;
    assert!(step(b"it's $HOME").ends_with(r"--key 'it'\''s $HOME'"));
    assert!(step(b"-x").ends_with("--key=-x"));
    assert!(step(b"\x1b\xff").ends_with("--key 1bff --hex"));
    assert!(step(&[b'k'; 4_000]).ends_with("--help"));
}

/// A copy of the shared role for each user would have 80 million ranges.
#[test]
fn all_users_share_one_compiled_role() {
    let mut record = Record::default();
    let exact = |key: String| keys(Action::Read, "a", Names::Exact(key.into_bytes()));
    let grants = (0..20_000).map(|at| exact(format!("shared{at}"))).collect();
    record.roles.insert("shared".to_owned(), Role { grants, ..Role::default() });
    for at in 0..USERS_MAX {
        record
            .users
            .insert(format!("u{at}"), User { roles: ["shared".to_owned()].into(), ..User::default() });
        record.roles.insert(
            format!("user:u{at}"),
            Role { grants: [exact(format!("own{at}"))].into(), ..Role::default() },
        );
    }
    let policy = Policy::new(record);
    let rights = policy.rights("u7", &Credential::None, 0).unwrap();
    let may_read = |key: &str| rights.allows(&Need::key(Action::Read, "a", key.as_bytes()));
    assert!(may_read("shared19999") && may_read("own7") && !may_read("own8"));
}
