//! Rules against the record's own logic, and against Redis' meaning of patterns.

use access::{Actor, Names, Record, Resource, Rights};
use bytes::Bytes;
use proptest::prelude::*;

use super::{Rules, UserView};
use crate::{Reply, glob};

fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace().map(|word| Bytes::from(word.to_owned())).collect()
}

/// Applies rules to the user `ann` as `root`, and returns her line in `ACL LIST`.
fn set(record: &mut Record, keyspace: &str, line: &str) -> Result<String, String> {
    let rules = Rules::parse(&words(line)).map_err(|failure| failure.to_string())?;
    let changes = rules.changes(record, "ann", keyspace, None, None).map_err(|problem| problem.message)?;
    record.apply(&changes, &Actor { user: "admin", rights: &Rights::root() }).unwrap();
    let Reply::Bulk(line) = UserView::of(record, "ann", keyspace).unwrap().line() else { panic!("not text") };
    Ok(String::from_utf8(line.to_vec()).unwrap())
}

#[test]
fn rules_add_up_until_a_reset() {
    let mut record = Record::default();
    for (keyspace, rules, expected) in [
        ("a", "", "off resetchannels -@all"),
        ("a", "ON ~Shop/* +@read", "on %R~Shop/* resetchannels +@all"),
        ("a", "~x", "on %R~Shop/* %R~x resetchannels +@all"),
        ("a", "~x %R~y\\** +@write &news*", "on %R~Shop/* ~x %R~y\\** resetchannels &news* +@all"),
        ("b", "allkeys +@all", "on ~* resetchannels &news* +@all"),
        ("a", "-@all +@read resetchannels", "on %R~Shop/* %R~x %R~y\\** resetchannels +@all"),
        ("a", "~gone resetkeys ~z* +@all", "on ~z* resetchannels +@all"),
        ("a", "reset", "off resetchannels -@all"),
        ("b", "", "off ~* resetchannels +@all"),
    ] {
        assert_eq!(set(&mut record, keyspace, rules), Ok(format!("user ann {expected}")), "{rules}");
    }
}

#[test]
fn unsupported_rules_fail_by_name_and_without_secrets() {
    let error = |rules: &str| set(&mut Record::default(), "a", rules).unwrap_err();
    for rule in ["nopass", "+get", "-@dangerous", "%W~a*", "~a*b", "&a?", "~", "(~a"] {
        assert!(error(&format!("on {rule}")).contains(&format!("'{rule}'")), "{rule}");
    }
    for rules in ["<hunter2", "#hunter2", "!hunter2", ">hunter2 >hunter2"] {
        assert!(!error(rules).contains("hunter2"), "{rules}");
    }
    assert!(error("~a* +@write").contains("+@read"));
}

fn rule() -> impl Strategy<Value = String> {
    let fixed = [
        "on",
        "off",
        "+@all",
        "+@read",
        "+@write",
        "-@all",
        "reset",
        "resetkeys",
        "resetchannels",
        "allkeys",
    ];
    prop_oneof![prop::sample::select(fixed.to_vec()).prop_map(str::to_owned), r"(~|%R~|&)(a|b|\\\*){1,2}\*?"]
}

fn word() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![prop::sample::select(b"~&%RW>*\\".to_vec()), any::<u8>()];
    prop::collection::vec(byte, 0..6)
}

proptest! {
    #[test]
    fn any_bytes_are_parsed_or_rejected(words in prop::collection::vec(word(), 0..4)) {
        let words: Vec<Bytes> = words.into_iter().map(Bytes::from).collect();
        if let Err(failure) = Rules::parse(&words) {
            prop_assert!(failure.0.starts_with("ERR Error in ACL SETUSER modifier") && failure.0.is_ascii());
        }
    }

    #[test]
    fn an_accepted_pattern_grants_the_names_that_it_matches(pattern in r"[ab*?\[\]\\]{0,4}", name in r"[ab*?\\]{1,3}") {
        let mut record = Record::default();
        if set(&mut record, "a", &format!("+@read ~{pattern}")).is_ok() {
            let is_granted = record.roles["user:ann"].grants.iter().any(|grant| match &grant.resource {
                Resource::Named { names: Names::Exact(exact), .. } => exact == name.as_bytes(),
                Resource::Named { names: Names::Prefix(prefix), .. } => name.as_bytes().starts_with(prefix),
                other => panic!("{other:?}"),
            });
            prop_assert_eq!(is_granted, glob::matches(pattern.as_bytes(), name.as_bytes()));
        }
    }

    #[test]
    fn a_listed_line_recreates_its_user(commands in prop::collection::vec(prop::collection::vec(rule(), 0..5), 1..5)) {
        let (mut record, mut copy) = (Record::default(), Record::default());
        let lines = commands.iter().filter_map(|rules| set(&mut record, "a", &rules.join(" ")).ok());
        // Grants to write without `read` have no rule.
        for line in lines.filter(|line| !line.contains("%W~")) {
            let rules = line.replace("user ann", "reset");
            prop_assert_eq!(set(&mut copy, "a", &rules), Ok(line));
        }
    }
}
