//! Tests of the conversion between etcd's users and the cluster's record.

use access::{Actor, Rights};
use proptest::prelude::*;

use super::*;

const KEYSPACE: &str = "shop";
const USERS: [&str; 2] = [ROOT, "ann"];
const ROLES: [&str; 5] = [ROOT, "reader", ANONYMOUS, "user:ann", "admin:shop"];
const RANGES: [(&str, &str); 5] = [("\0", "\0"), ("a", ""), ("b", "c"), ("c", "e"), ("d", "\0")];

fn permission(range: usize, perm_type: i32) -> Permission {
    let (key, range_end) = RANGES[range];
    Permission { perm_type, key: key.into(), range_end: range_end.into() }
}

fn apply(record: &mut Record, after: &Store) {
    let changes = Store::changes(record, after, KEYSPACE);
    let actor = Actor { user: "operator", rights: &Rights::root() };
    record.apply(&changes, &actor).unwrap_or_else(|problem| panic!("{changes:?}: {problem:?}"));
}

/// A store without its serial numbers.
fn content(store: &Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let users = store.users.iter().map(|(name, user)| (name.clone(), User { since: 0, ..user.clone() }));
    (users.collect::<Vec<_>>(), store.roles.clone())
}

proptest! {
    #[test]
    fn a_record_shows_what_etcd_s_rules_have_made(
        steps in proptest::collection::vec((0..12, 0..2_usize, 0..5_usize, 0..5_usize, 0..3), 0..40),
    ) {
        let mut record = Record::default();
        for (step, user, role, range, perm_type) in steps {
            let mut store = Store::of_record(&record, KEYSPACE);
            let (user, role) = (USERS[user], ROLES[role]);
            // A rejected change has no effect.
            let _ = match step {
                0 | 1 => store.add_user(user, None),
                2 => store.delete_user(user),
                3 | 4 => store.add_role(role),
                5 => store.delete_role(role),
                6 => store.grant_role(user, role),
                7 => store.revoke_role(user, role),
                8 | 9 => store.grant_permission(role, permission(range, perm_type)),
                10 => store.revoke_permission(role, &permission(range, perm_type)),
                _ => {
                    store.enabled = !store.enabled;
                    Ok(())
                }
            };
            apply(&mut record, &store);
            let shown = Store::of_record(&record, KEYSPACE);
            prop_assert_eq!((content(&shown), shown.enabled), (content(&store), store.enabled));
            prop_assert_eq!(Store::changes(&record, &store, KEYSPACE), Vec::new());
            let imported = Store::of_record(&store.to_record(KEYSPACE), KEYSPACE);
            prop_assert_eq!(content(&imported), content(&store));
            prop_assert!(record.users.values().all(|user| !user.roles.contains(access::ROOT)));
            prop_assert!(Store::of_record(&record, "other").users.is_empty());
        }
    }
}

#[test]
fn a_grant_is_revoked_in_the_form_in_which_it_is_stored() {
    let named = |kind, names| Grant {
        action: Action::Read,
        resource: Resource::Named { keyspace: Some(KEYSPACE.to_owned()), kind, names },
    };
    let keys = named(Kind::Keys, Names::Range { start: b"b".to_vec(), end: Some(b"c".to_vec()) });
    let streams = named(Kind::Streams, Names::Prefix(b"b".to_vec()));
    let role =
        Role { owner: Some(KEYSPACE.to_owned()), grants: [keys.clone(), streams].into(), ..Role::default() };
    let record = Record { roles: [("reader".to_owned(), role)].into(), ..Record::default() };
    let mut store = Store::of_record(&record, KEYSPACE);
    store.revoke_permission("reader", &permission(2, 0)).unwrap();
    let revoke = Change::Revoke { role: "reader".to_owned(), grant: keys };
    assert_eq!(Store::changes(&record, &store, KEYSPACE), [revoke]);
}
