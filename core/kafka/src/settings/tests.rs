//! Topic settings, and the tables in the manual.

use stream::Delivery;

use super::{
    describe::{FROM_CLUSTER, FROM_TOPIC},
    *,
};
use crate::{Api, Role};

fn settings() -> Settings {
    Settings::new(5, 4)
}

fn changed(contract: Contract, name: &str, operation: i8, value: &str) -> Result<Contract, Failure> {
    let change = ConfigChange { name: name.into(), config_operation: operation, value: Some(value.into()) };
    settings().change(contract, &[change])
}

/// The settings that are shown as the topic's own.
fn own(contract: &Contract) -> Vec<String> {
    let own = settings().describe(contract).into_iter().filter(|config| config.config_source == FROM_TOPIC);
    own.map(|config| format!("{}={}", config.name, config.value)).collect()
}

#[test]
fn a_setting_reads_back_as_it_was_set_and_its_field_keeps_the_promise() {
    for (name, value, effective) in [
        ("retention.ms", "1001", "2000"),
        ("retention.ms", "0", "1000"),
        ("retention.ms", "315360000000", "315360000000"),
        ("retention.ms", "9223372036854775807", "-1"),
        ("segment.ms", "9223372036854775807", "315360000000"),
        ("segment.bytes", "14", "1024"),
        ("segment.bytes", "2147483647", "1073741824"),
        ("delete.retention.ms", "9223372036854775807", "31536000000000"),
        ("max.message.bytes", "100", "100"),
        ("max.message.bytes", "4194304", "4194304"),
        ("cleanup.policy", "delete,compact", "compact,delete"),
        ("min.insync.replicas", "1", "3"),
        ("min.insync.replicas", "4", "5"),
    ] {
        let contract = changed(Contract::default(), name, SET, value).unwrap();
        assert_eq!(own(&contract), [format!("{name}={value}")]);
        let Effect::Mapped { get, .. } = find(name).unwrap().effect else { panic!("{name} has no field") };
        assert_eq!(get(&contract, 5), effective, "{name} {value}");
    }
}

#[test]
fn a_batch_size_above_the_limit_of_the_server_is_accepted_and_reported_as_that_limit() {
    let contract = changed(Contract::default(), MESSAGE_BYTES, SET, "10485760").unwrap();
    let (settings, limit) = (settings(), "7405568");
    let shown = settings.describe(&contract).into_iter().find(|it| it.name == MESSAGE_BYTES).unwrap();
    assert_eq!((&shown.value[..], &shown.synonyms[0].value[..]), (limit, limit));
    assert_eq!(shown.documentation, Some(format!("In effect: {limit}.")));
    let defaults = [(MESSAGE_BYTES.to_owned(), "10485760".to_owned())].into();
    let broker = settings.describe_broker(false, 0, 0, &defaults);
    assert_eq!(broker.iter().find(|it| it.name == "message.max.bytes").unwrap().value, limit);
}

#[test]
fn every_setting_is_shown_as_set_with_its_default_until_it_is_deleted() {
    for setting in SETTINGS {
        let (name, default) = (setting.name, settings().default_value(setting));
        let contract = changed(Contract::default(), name, SET, &default).unwrap();
        assert_eq!(own(&contract), [format!("{name}={default}")]);
        assert_eq!(changed(contract, name, DELETE, ""), Ok(Contract::default()));
    }
}

#[test]
fn a_field_that_another_api_has_changed_overrides_the_value_that_was_set() {
    let contract = changed(Contract::default(), "retention.ms", SET, "1001").unwrap();
    assert_eq!(own(&Contract { retention_s: Some(9), ..contract.clone() }), ["retention.ms=9000"]);
    assert_eq!(own(&Contract { hints: contract.hints, ..Contract::default() }), [""; 0]);
}

fn with_default(contract: &Contract, name: &str, value: &str) -> Contract {
    settings().inherit(contract.clone(), &[(name.to_owned(), value.to_owned())].into()).unwrap()
}

#[test]
fn a_topic_follows_a_default_until_it_has_its_own_value() {
    let heir = with_default(&Contract::default(), "retention.ms", "5000");
    assert_eq!((heir.retention_s, own(&heir).len()), (Some(5), 0));
    let shown =
        settings().describe(&heir).into_iter().find(|config| config.config_source == FROM_CLUSTER).unwrap();
    assert_eq!((&*shown.name, &*shown.synonyms[0].name), ("retention.ms", "log.retention.ms"));
    assert_eq!(with_default(&heir, "retention.ms", "-1").retention_s, None);
    assert_eq!(settings().inherit(heir.clone(), &[].into()), Ok(Contract::default()));

    let by_http = [Some(9), Contract::default().retention_s]
        .map(|retention_s| Contract { retention_s, ..heir.clone() });
    for contract in by_http.into_iter().chain(changed(heir, "retention.ms", SET, "5000")) {
        assert_eq!(with_default(&contract, "retention.ms", "1000"), contract);
    }
}

#[test]
fn lists_keep_their_order() {
    let both = changed(Contract::default(), "cleanup.policy", APPEND, "compact, delete").unwrap();
    assert_eq!(own(&both), ["cleanup.policy=delete,compact"]);
    assert_eq!(
        own(&changed(both, "cleanup.policy", SUBTRACT, "delete").unwrap()),
        ["cleanup.policy=compact"]
    );
}

#[test]
fn a_refusal_names_the_setting() {
    let lagging = changed(Contract::default(), "max.compaction.lag.ms", SET, "4").unwrap();
    let long_list = "0:1,".repeat(3_000);
    for (name, operation, value) in [
        ("retention.ms", SET, "-2"),
        ("retention.ms", APPEND, "1"),
        ("retention.bytes", SET, "much"),
        ("cleanup.policy", SUBTRACT, "delete"),
        ("compression.type", SET, "zip"),
        ("max.message.bytes", SET, "-1"),
        ("min.insync.replicas", SET, "6"),
        ("min.cleanable.dirty.ratio", SET, "NaN"),
        ("min.compaction.lag.ms", SET, "5"),
        ("message.timestamp.after.max.ms", SET, "-1"),
        ("remote.storage.enable", SET, "TRUE"),
        ("leader.replication.throttled.replicas", SET, long_list.as_str()),
        ("retention", SET, "5"),
    ] {
        let failure = changed(lagging.clone(), name, operation, value).unwrap_err();
        assert_eq!(failure.code(Role::Controller), Code::INVALID_CONFIG, "{name}");
        assert!(failure.to_string().contains(name), "{failure}");
    }
}

#[test]
fn a_limit_of_timestamps_for_one_direction_overrides_the_limit_for_both() {
    let both = changed(Contract::default(), TIMESTAMP_DIFFERENCE, SET, "100").unwrap();
    let contract = changed(both, TIMESTAMP_AFTER, SET, "5").unwrap();
    let BatchRules { earliest, latest, .. } = Settings::batch_rules(&contract, 1_000);
    assert_eq!(earliest, Some(TimestampLimit { setting: TIMESTAMP_DIFFERENCE, timestamp_ms: 900 }));
    assert_eq!(latest, Some(TimestampLimit { setting: TIMESTAMP_AFTER, timestamp_ms: 1_005 }));
    let stamped = Contract { timestamps: Timestamps::Append, ..contract };
    assert_eq!(Settings::batch_rules(&stamped, 1_000), BatchRules::default());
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
    let both = Contract { cleanup: vec![Cleanup::Consumed, Cleanup::Delete], ..kept.clone() };
    assert_eq!(with_default(&both, "cleanup.policy", "compact"), both);
    assert_eq!(with_default(&kept, "cleanup.policy", "delete"), kept);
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
fn an_unknown_setting_can_be_deleted_but_not_set() {
    assert_eq!(changed(Contract::default(), "unknown", DELETE, ""), Ok(Contract::default()));
    assert!(changed(Contract::default(), "unknown", SET, "1").is_err());
}

#[test]
fn the_manual_lists_exactly_the_requests_and_settings() {
    let rows = |section: &str| -> Vec<String> {
        let mut sections = include_str!("../../../../docs/reference/kafka.md").split("\n## ");
        let lines = sections.find(|text| text.starts_with(section)).unwrap().lines();
        let cells = lines.filter(|line| line.starts_with("| `")).map(|line| line.split('|').skip(1).take(3));
        cells.map(|cells| cells.map(str::trim).collect::<Vec<_>>().join(" ")).collect()
    };
    let request = |api: &Api| {
        format!("`{}` {} {}-{}", api.name(), *api as i16, api.versions().start(), api.versions().end())
    };
    assert_eq!(rows("Requests"), Api::ALL.iter().map(request).collect::<Vec<_>>());
    let expected = SETTINGS.iter().map(|setting| {
        let treatment = match setting.effect {
            Effect::Mapped { .. } | Effect::Enforced(_) => "applied",
            Effect::Hint(_) => "no effect",
            Effect::Refused(_) => "refused",
        };
        format!("`{}` {} {treatment}", setting.name, Settings::new(3, 1).default_value(setting))
    });
    assert_eq!(rows("Topic settings"), expected.collect::<Vec<_>>());
}

#[test]
fn spread_is_fixed_at_creation_and_needs_several_shards() {
    let (one, spread) = (Settings::new(3, 1), |value: &str| Config {
        name: SPREAD.to_owned(),
        value: Some(value.to_owned()),
    });
    let topic = |configs| NewTopic { name: "orders".to_owned(), configs, ..NewTopic::default() };
    let several = one.with_shards(4);
    assert_eq!(one.create(&topic(vec![spread("true")])).unwrap().spread(), None);
    assert_eq!(several.create(&topic(Vec::new())).unwrap().spread(), Some(true));
    assert!(several.create(&topic(vec![spread("maybe")])).is_err());
    let whole = several.create(&topic(vec![spread("FALSE")])).unwrap();
    assert_eq!(several.replace(whole.clone(), &[]).unwrap().spread(), Some(false));
    assert!(several.replace(whole, &[spread("true")]).is_err());
}
