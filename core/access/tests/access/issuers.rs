//! Issuers and bindings: who may change them, what ends a login, and their stored form.

use access::{
    Action, Actor, Binding, Change, Credential, IssuerSettings, Limits, Policy, Record, Subject, UserEdit,
};
use types::ErrorCode;

use crate::{as_root, as_user, edit, grant, two_teams, whole};

fn issuer(audiences: &[&str]) -> Change {
    let audiences = audiences.iter().map(|audience| (*audience).to_owned()).collect();
    let settings = IssuerSettings { url: "u".into(), audiences, ..IssuerSettings::default() };
    Change::SetIssuer { issuer: "i".into(), settings, may_replace: true }
}

fn keys(keys: &[&str]) -> Change {
    Change::IssuerKeys { issuer: "i".into(), keys: keys.iter().map(|key| (*key).to_owned()).collect() }
}

fn binding(role: &str) -> Binding {
    Binding { role: role.into(), claims: [("n".into(), "v".into())].into(), ..Binding::default() }
}

fn bind(role: &str) -> Change {
    Change::Bind { issuer: "i".into(), binding: binding(role) }
}

fn unbind(role: &str) -> Change {
    Change::Unbind { issuer: "i".into(), binding: binding(role) }
}

/// A record in which `ann`, who has a limit, has bound the role `readers` of her keyspace, and a subject of that role.
fn bound() -> (Record, Subject) {
    let mut record = two_teams();
    let limit = edit("ann", UserEdit::Limits(Limits { connections: Some(3), ..Limits::default() }));
    as_root(&mut record, &[limit, issuer(&["a"]), keys(&["k"])]).unwrap();
    let (key, changes) = (record.last_serial, [grant("readers", whole(Action::Read, "a")), bind("readers")]);
    as_user(&mut record, "ann", &Credential::None, &changes).unwrap();
    let bindings = vec![record.last_serial];
    (record, Subject { name: "i:s".into(), issuer: "i".into(), key, bindings })
}

#[test]
fn an_administrator_gains_nothing_by_a_binding() {
    let (mut record, subject) = bound();
    let removal = Change::RemoveIssuer("i".into());
    for change in [issuer(&["b"]), keys(&["own"]), removal, bind("root"), bind("readers"), unbind("readers")]
    {
        let problem = as_user(&mut record, "bob", &Credential::None, &[change]).unwrap_err();
        assert_eq!(problem.code, ErrorCode::PermissionDenied);
    }
    let policy = Policy::new(record.clone());
    assert_eq!(policy.subject_rights(&subject).unwrap().limits().connections, Some(3));
    let bob = Actor { user: "bob", rights: policy.rights("bob", &Credential::None, 0).unwrap() };
    assert!(record.visible_to(&bob).issuers["i"].bindings.is_empty());
    let wider = || grant("readers", whole(Action::Read, "b"));
    for change in [wider(), bind("user:ann"), bind("anonymous"), issuer(&[]), issuer(&["u"])] {
        assert_eq!(as_root(&mut record, &[change]).unwrap_err().code, ErrorCode::InvalidArgument);
    }
    as_root(&mut record, &[unbind("readers"), wider()]).unwrap();
}

#[test]
fn a_login_ends_exactly_with_the_changes_that_count_as_revocations() {
    for (changes, ends) in [
        (vec![keys(&["k", "new"]), issuer(&["a", "b"]), bind("root")], false),
        (vec![keys(&["new"])], true),
        (vec![issuer(&["b"])], true),
        (vec![unbind("readers")], true),
        (vec![Change::RemoveRole("readers".into()), grant("readers", whole(Action::Read, "a"))], true),
        (vec![Change::RemoveIssuer("i".into()), issuer(&["a"]), keys(&["k"]), bind("readers")], true),
    ] {
        let (mut record, subject) = bound();
        as_root(&mut record, &changes).unwrap();
        assert_eq!(Record::takes_away(&bound().0, &record), ends, "{changes:?}");
        assert_eq!(Policy::new(record).subject_rights(&subject).is_none(), ends, "{changes:?}");
    }
}

#[test]
fn only_a_record_with_issuers_has_the_second_format() {
    let mut record = Record::default();
    as_root(&mut record, &[issuer(&["a"]), keys(&["k"]), bind("root")]).unwrap();
    let parts: [&[u8]; 4] = [
        b"\x02\0\x02\0\0\0\x01\x04root\0\0\0\0",
        b"\x01\x01i\x01u\x01\x01a\0\0\0\0\0",
        b"\x01\x01\x01k",
        b"\x01\x02\x04root\x01\x01n\x01v\0\0\0",
    ];
    assert_eq!(record.encode().unwrap(), parts.concat());
    assert_eq!(Record::decode(&parts.concat()).as_ref(), Ok(&record));
    as_root(&mut record, &[Change::RemoveIssuer("i".into())]).unwrap();
    assert_eq!(record.encode().unwrap()[0], 1);
}

#[test]
fn only_a_record_with_a_discovery_url_has_the_third_format() {
    let mut record = Record::default();
    as_root(&mut record, &[issuer(&["a"])]).unwrap();
    let (second, plain) = (record.encode().unwrap(), record.issuers["i"].settings.clone());
    let inner = IssuerSettings { discovery_url: Some("d".into()), ..plain.clone() };
    let set = |settings| [Change::SetIssuer { issuer: "i".into(), settings, may_replace: true }];
    let fixed = IssuerSettings { has_fixed_keys: true, ..inner.clone() };
    assert_eq!(as_root(&mut record, &set(fixed)).unwrap_err().code, ErrorCode::InvalidArgument);
    as_root(&mut record, &set(inner)).unwrap();
    let third = |name: u8| [&[3], &second[1..], &[1, 1, name, 1, b'd']].concat();
    assert_eq!(record.encode().unwrap(), third(b'i'));
    assert_eq!(Record::decode(&third(b'i')).as_ref(), Ok(&record));
    assert_eq!(Record::decode(&third(b'j')).unwrap_err().code, ErrorCode::Corrupt);
    as_root(&mut record, &set(plain)).unwrap();
    assert_eq!(record.encode().unwrap(), second);
}
