//! Examples of the rules on changes and credentials.

use access::{Action, Actor, Api, Change, Credential, Limits, Need, Policy, Record, UserEdit};
use types::{ErrorCode, Problem};

use crate::{add_user, as_root, as_user, edit, give, grant, password, secret, token, two_teams, whole};

fn as_ann(record: &mut Record, changes: &[Change]) -> Result<(), Problem> {
    as_user(record, "ann", &Credential::None, changes)
}

#[test]
fn an_administrator_manages_the_users_and_roles_of_the_keyspace() {
    let mut record = two_teams();
    let changes = [add_user("cy", None), grant("shop", whole(Action::Read, "a")), give("cy", "shop")];
    as_ann(&mut record, &changes).unwrap();
    assert_eq!(record.users["cy"].owner.as_deref(), Some("a"));
    for change in [
        password("admin", "x"),
        password("bob", "x"),
        give("cy", "root"),
        add_user("default", None),
        grant("shop", whole(Action::Read, "b")),
        grant("anonymous", whole(Action::Read, "a")),
        grant("admin:b", whole(Action::Read, "a")),
        Change::StaleAfter(5),
    ] {
        let problem = as_ann(&mut record, std::slice::from_ref(&change)).unwrap_err();
        assert_eq!(problem.code, ErrorCode::PermissionDenied, "{change}");
    }

    as_root(&mut record, &[grant("shop", whole(Action::Read, "b"))]).unwrap();
    assert_eq!((&record.users["cy"].owner, &record.roles["shop"].owner), (&None, &None));
    assert!(as_ann(&mut record, &[password("cy", "x")]).is_err());
    assert!(as_root(&mut record, &[edit("cy", UserEdit::Owner(Some("a".to_owned())))]).is_err());
}

#[test]
fn a_user_leaves_the_owner_only_without_the_earlier_credentials() {
    let certificate = edit("cy", UserEdit::Certificates([(Api::Http, "cy".to_owned())].into()));
    let mut record = two_teams();
    as_ann(&mut record, &[add_user("cy", None)]).unwrap();
    for credential in [password("cy", "known"), token("cy", "known", None, None), certificate] {
        let mut record = record.clone();
        as_ann(&mut record, &[credential]).unwrap();
        for change in [give("cy", "root"), edit("cy", UserEdit::Owner(None))] {
            let problem = as_root(&mut record, &[change]).unwrap_err();
            assert!(problem.next_step.contains("quorate user set cy --no-owner"), "{problem:?}");
        }
    }
    as_ann(&mut record, &[password("cy", "known")]).unwrap();
    as_root(&mut record, &[give("cy", "root"), password("cy", "new")]).unwrap();
}

#[test]
fn an_administrator_passes_the_own_limits_on() {
    let mut record = two_teams();
    let limits = Limits { requests_per_s: Some(100), ..Limits::default() };
    as_root(&mut record, &[edit("ann", UserEdit::Limits(limits))]).unwrap();
    as_ann(&mut record, &[add_user("cy", None)]).unwrap();
    assert_eq!(record.users["cy"].limits, limits);
    assert!(as_ann(&mut record, &[edit("ann", UserEdit::Limits(Limits::default()))]).is_err());
}

#[test]
fn an_unknown_role_is_refused_with_the_command_that_creates_it() {
    let mut record = two_teams();
    let problem = as_root(&mut record, &[add_user("cy", None), give("cy", "shop")]).unwrap_err();
    assert!(problem.next_step.contains("quorate role grant shop "), "{problem:?}");
    assert_eq!(record, two_teams());
}

#[test]
fn the_last_permanent_root_credential_stays() {
    let mut record = two_teams();
    let narrow: &[&str] = &[];
    as_root(&mut record, &[token("admin", "t", Some(9), None), token("admin", "u", None, Some(narrow))])
        .unwrap();
    for change in [
        Change::RemoveUser("admin".to_owned()),
        edit("admin", UserEdit::Password(None)),
        edit("admin", UserEdit::Disabled(true)),
        edit("admin", UserEdit::RemoveRole("root".to_owned())),
    ] {
        let changes = [change];
        assert!(as_root(&mut record, &changes).unwrap_err().message.contains("last permanent"));
        as_root(&mut Record { is_enforced: false, ..record.clone() }, &changes).unwrap();
    }
    as_root(&mut record, &[token("admin", "v", None, None), edit("admin", UserEdit::Password(None))])
        .unwrap();
}

#[test]
fn a_restricted_token_creates_no_wider_credential() {
    let mut record = two_teams();
    let (read, both): (&[&str], &[&str]) = (&["read"], &["read", "write"]);
    let changes = [
        add_user("cy", None),
        grant("read", whole(Action::Read, "a")),
        grant("write", whole(Action::Write, "a")),
        give("cy", "read"),
        give("cy", "write"),
        token("cy", "t", Some(100), Some(read)),
    ];
    as_root(&mut record, &changes).unwrap();
    let credential = Credential::Token(record.last_serial);
    let policy = Policy::new(record.clone());
    let rights = policy.rights("cy", &credential, 99).unwrap();
    assert!(rights.allows(&Need::key(Action::Read, "a", b"k")));
    assert!(!rights.allows(&Need::key(Action::Write, "a", b"k")));
    assert!(policy.rights("cy", &credential, 100).is_none());

    for change in [
        password("cy", "x"),
        token("cy", "u", Some(101), Some(read)),
        token("cy", "u", Some(100), Some(both)),
        token("cy", "u", Some(100), None),
    ] {
        assert!(as_user(&mut record, "cy", &credential, &[change]).is_err());
    }
    as_user(&mut record, "cy", &credential, &[token("cy", "u", Some(100), Some(read))]).unwrap();
    as_user(&mut record, "cy", &Credential::None, &[password("cy", "x")]).unwrap();
}

#[test]
fn a_new_user_of_the_same_name_inherits_nothing() {
    let mut record = two_teams();
    as_root(&mut record, &[password("ann", "x"), token("ann", "t", None, None)]).unwrap();
    let credentials = [Credential::Password(record.last_serial - 1), Credential::Token(record.last_serial)];
    let before = Policy::new(record.clone());
    let again = [Change::RemoveUser("ann".to_owned()), add_user("ann", None), password("ann", "x")];
    // In one step, these changes would move a password that the owner may know out of the keyspace.
    assert!(as_root(&mut record, &again).is_err());
    as_root(&mut record, &again[..1]).unwrap();
    as_root(&mut record, &again[1..]).unwrap();
    let after = Policy::new(record);
    for credential in &credentials {
        assert!(
            before.rights("ann", credential, 0).is_some() && after.rights("ann", credential, 0).is_none()
        );
    }
    assert_eq!(after.token(&secret("t")), None);
    assert!(!after.rights("ann", &Credential::None, 0).unwrap().is_administrator());
}

#[test]
fn a_certificate_name_counts_for_one_user_at_one_api() {
    let mut record = two_teams();
    let named = |user: &str| [edit(user, UserEdit::Certificates([(Api::Etcd, "app".to_owned())].into()))];
    as_root(&mut record, &named("bob")).unwrap();
    assert_eq!(as_ann(&mut record, &named("ann")).unwrap_err().code, ErrorCode::Conflict);
    let policy = Policy::new(record);
    assert_eq!(
        (policy.certificate(Api::Etcd, "app"), policy.certificate(Api::Http, "app")),
        (Some("bob"), None)
    );
}

#[test]
fn views_and_descriptions_have_no_secret_and_no_other_team() {
    let mut record = two_teams();
    let changes = [password("ann", "hidden"), token("ann", "hidden", None, None)];
    as_root(&mut record, &changes).unwrap();
    assert!(changes.iter().all(|change| !format!("{change} {change:?}").contains("hidden")));
    let policy = Policy::new(record.clone());
    for (user, users) in [("ann", vec!["ann"]), ("admin", vec!["admin", "ann", "bob"])] {
        let seen =
            record.visible_to(&Actor { user, rights: policy.rights(user, &Credential::None, 0).unwrap() });
        assert_eq!(seen.users.keys().map(String::as_str).collect::<Vec<_>>(), users);
        assert_eq!(seen.roles.contains_key("user:bob"), user == "admin");
        assert!(!String::from_utf8_lossy(&seen.encode().unwrap()).contains("hidden"));
    }
}

#[test]
fn only_reductions_take_away() {
    for (change, expected) in [
        (add_user("cy", None), false),
        (password("ann", "x"), false),
        (grant("user:ann", whole(Action::Read, "a")), false),
        (password("admin", "x"), true),
        (Change::RemoveUser("ann".to_owned()), true),
        (Change::RemoveRole("user:ann".to_owned()), true),
        (edit("ann", UserEdit::Disabled(true)), true),
        (Change::StaleAfter(3), true),
    ] {
        let mut after = two_teams();
        as_root(&mut after, std::slice::from_ref(&change)).unwrap();
        assert_eq!(Record::takes_away(&two_teams(), &after), expected, "{change}");
    }
    assert!(as_root(&mut two_teams(), &[Change::StaleAfter(2)]).is_err());
}
