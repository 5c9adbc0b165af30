//! Topic settings, and the tables in the manual.

use stream::Delivery;

use super::*;
use crate::{Api, Role};

fn settings() -> Settings {
    Settings::new(5, 4)
}

#[test]
fn a_setting_is_shown_with_the_value_that_holds_or_is_refused() {
    for (name, operation, value, expected) in [
        ("retention.ms", SET, "1001", Some("2000")),
        ("retention.ms", SET, "0", Some("1000")),
        ("retention.ms", SET, "315360000000", Some("315360000000")),
        ("retention.ms", SET, "9223372036854775807", Some("-1")),
        ("retention.ms", SET, "-2", None),
        ("retention.ms", APPEND, "1", None),
        ("retention.bytes", SET, "much", None),
        ("segment.bytes", SET, "14", Some("1024")),
        ("segment.bytes", SET, "2147483647", Some("1073741824")),
        ("cleanup.policy", APPEND, "compact", Some("compact,delete")),
        ("cleanup.policy", SUBTRACT, "delete", None),
        ("min.insync.replicas", SET, "1", Some("3")),
        ("min.insync.replicas", SET, "4", Some("5")),
        ("min.insync.replicas", SET, "6", None),
        ("unclean.leader.election.enable", SET, "true", Some("false")),
        ("flush.ms", SET, "5", Some("5")),
        ("min.compaction.lag.ms", SET, "5", None),
        ("retention", SET, "5", None),
    ] {
        let change =
            ConfigChange { name: name.into(), config_operation: operation, value: Some(value.into()) };
        let shown = settings().change(Contract::default(), &[change]).ok().map(|contract| {
            settings().describe(&contract).into_iter().find(|config| config.name == name).unwrap().value
        });
        assert_eq!(shown.as_deref(), expected, "{name} {value}");
    }
}

#[test]
fn replacing_the_settings_keeps_the_rest_of_the_contract() {
    let native = Contract {
        delivery: Delivery::ExactlyOnce,
        cleanup: vec![Cleanup::Consumed, Cleanup::Delete],
        groups: vec!["billing".into()],
        ..Contract::default()
    };
    let tuned =
        Contract { retention_s: None, hints: [("flush.ms".into(), "5".into())].into(), ..native.clone() };
    assert_eq!(settings().replace(tuned, &[]), Ok(native));
}

#[test]
fn defaults_never_make_a_stream_delete_unconsumed_records() {
    let kept =
        Contract { cleanup: vec![Cleanup::Consumed], groups: vec!["billing".into()], ..Contract::default() };
    assert_eq!(settings().replace(kept.clone(), &[]), Ok(kept.clone()));
    let reset = ConfigChange { name: "cleanup.policy".into(), config_operation: DELETE, value: None };
    assert_eq!(settings().change(kept.clone(), std::slice::from_ref(&reset)), Ok(kept.clone()));
    let explicit = ConfigChange { config_operation: SET, value: Some("delete".into()), ..reset };
    assert_eq!(settings().change(kept, &[explicit]).unwrap().cleanup, [Cleanup::Consumed, Cleanup::Delete]);
}

#[test]
fn a_new_topic_is_checked() {
    let create = |name: &str, num_partitions, replication_factor| {
        let topic = NewTopic { name: name.into(), num_partitions, replication_factor, ..NewTopic::default() };
        settings().create(&topic).map_err(|failure| failure.code(Role::Controller))
    };
    assert_eq!(create("a", -1, 1), Ok(Contract { partitions: 4, ..Contract::default() }));
    assert_eq!(create("a b", 1, 1), Err(Code::INVALID_TOPIC_EXCEPTION));
    assert_eq!(create("a", 0, 1), Err(Code::INVALID_PARTITIONS));
    assert_eq!(create("a", 1, 6), Err(Code::INVALID_REPLICATION_FACTOR));
}

#[test]
fn the_manual_lists_exactly_the_requests_and_settings() {
    let rows = |section: &str| -> Vec<String> {
        let mut sections = include_str!("../../../../docs/concepts/kafka.md").split("\n## ");
        let lines = sections.find(|text| text.starts_with(section)).unwrap().lines();
        let cells = lines.filter(|line| line.starts_with("| `")).map(|line| line.split('|').skip(1).take(3));
        cells.map(|cells| cells.map(str::trim).collect::<Vec<_>>().join(" ")).collect()
    };
    let request = |api: &Api| {
        format!("`{}` {} {}-{}", api.name(), *api as i16, api.versions().start(), api.versions().end())
    };
    assert_eq!(rows("Requests"), Api::ALL.iter().map(request).collect::<Vec<_>>());
    let expected = SETTINGS.iter().map(|(name, _, effect)| {
        let treatment = match effect {
            Effect::Mapped { .. } => "applied",
            Effect::Hint(_) => "no effect",
            Effect::Overruled(_) => "overruled",
            Effect::Only(_) => "refused",
        };
        format!("`{name}` {} {treatment}", Settings::new(3, 1).get(&Contract::default(), name, effect))
    });
    assert_eq!(rows("Topic settings"), expected.collect::<Vec<_>>());
}
