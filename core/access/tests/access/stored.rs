//! The stored form of the record, its limits, and the import.

use access::{Action, Credential, Policy, Record, USERS_MAX, User};
use proptest::{collection::vec, prelude::*, sample::Index};
use types::ErrorCode;

use crate::{add_user, as_root, as_user, grant, password, secret, two_teams, whole};

#[test]
fn the_format_is_stable() {
    let mut record = Record::default();
    as_root(&mut record, &[add_user("u", None), password("u", "h"), grant("r", whole(Action::Admin, "k"))])
        .unwrap();
    let parts: [&[u8]; 4] = [
        &[1, 0, 2, 0, 0],
        &[1, 1, b'u', 1, 0, 0, 0, 1, 2, 1, b'h', 0, 0, 0, 0, 0, 0, 0],
        &[1, 1, b'r', 0, 1, 3, 2, 1, 1, b'k', 0],
        &[0],
    ];
    let bytes = parts.concat();
    assert_eq!(record.encode().unwrap(), bytes);
    assert_eq!(Record::decode(&bytes), Ok(record));
    assert_eq!(Record::decode(&[5]).unwrap_err().code, ErrorCode::UnsupportedVersion);
    assert_eq!(Record::decode(&[&bytes[..], &[0]].concat()).unwrap_err().code, ErrorCode::Corrupt);
    assert!((0..bytes.len()).all(|length| Record::decode(&bytes[..length]).is_err()));
}

#[test]
fn released_versions_keep_their_actions() {
    let stored: Vec<String> =
        Action::ALL.into_iter().map(|action| format!("{} {action}", action as u8)).collect();
    let known = "0 read, 1 write, 2 manage, 3 admin, 4 monitor, 5 audit, 6 operate, 7 backup, 8 describe, \
                 9 create, 10 delete, 11 alter, 12 describe-configs, 13 alter-configs, 14 all";
    assert_eq!(stored.join(", "), known, "a new action comes last, and needs a new cluster version");
}

proptest! {
    #[test]
    fn a_damaged_record_is_an_error_or_a_record(damage in vec((any::<Index>(), any::<u8>()), 0..4)) {
        let mut bytes = two_teams().encode().unwrap();
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        if let Ok(record) = Record::decode(&bytes) {
            let policy = Policy::new(Record::decode(&record.encode().unwrap()).unwrap());
            prop_assert_eq!(policy.record(), &record);
        }
    }
}

#[test]
fn a_team_cannot_take_the_last_places_from_root() {
    let mut record = two_teams();
    record.users.extend((4..USERS_MAX).map(|at| (format!("u{at}"), User::default())));
    assert!(as_user(&mut record, "ann", &Credential::None, &[add_user("cy", None)]).is_err());
    as_user(&mut record, "ann", &Credential::None, &[password("ann", "x")]).unwrap();
    as_root(&mut record, &[add_user("cy", None)]).unwrap();
    assert!(as_root(&mut record, &[add_user("dee", None)]).unwrap_err().message.contains("4096"));
}

#[test]
fn equal_names_are_imported_only_by_a_merge() {
    let mut other = Record::default();
    let changes = [
        add_user("admin", None),
        password("admin", "imported"),
        add_user("ann", Some("b")),
        password("ann", "imported"),
        grant("user:ann", whole(Action::Read, "b")),
    ];
    as_root(&mut other, &changes).unwrap();
    let mut record = two_teams();
    let problem = record.import(other.clone(), false).unwrap_err();
    assert!(problem.message.contains(r#"the user "ann""#) && problem.next_step.contains("--merge"));
    assert_eq!(record, two_teams());

    let problem = record.import(other.clone(), true).unwrap_err();
    assert!(problem.message.contains(r#"outside the keyspace "b""#), "{problem:?}");

    other.users.get_mut("ann").unwrap().owner = None;
    record.import(other, true).unwrap();
    assert_eq!(record.users["admin"].password, two_teams().users["admin"].password);
    let imported = record.users["ann"].password.as_ref().unwrap();
    assert!(imported.hash == secret("imported") && imported.serial > two_teams().last_serial);
    assert_eq!((record.users["ann"].owner.as_deref(), record.roles["user:ann"].grants.len()), (None, 2));
}
