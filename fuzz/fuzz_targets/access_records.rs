//! The record of users and roles, as a backup holds it.
#![no_main]

use access::{Action, Credential, Kind, Need, Policy, Record};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Ok(record) = Record::decode(data) else { return };
    assert_eq!(Record::decode(&record.encode().unwrap()).as_ref(), Ok(&record));
    assert!(!Record::takes_away(&record, &record));
    _ = record.clone().import(record.clone(), true);
    let policy = Policy::new(record);
    let need = Need::all(Action::Read, "a", Kind::Keys);
    for user in policy.record().users.keys() {
        let is_allowed = policy.rights(user, &Credential::None, 0).is_some_and(|it| it.allows(&need));
        assert_eq!(policy.explain(user, &need).is_empty(), !is_allowed);
    }
});
