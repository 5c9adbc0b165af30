//! Arguments that the command line accepts and rejects, and its messages about them.

use clap::CommandFactory;

use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(line.split_whitespace())
}

#[test]
fn the_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn every_flag_and_command_is_documented() {
    fn check(command: &clap::Command) {
        assert!(command.get_about().is_some(), "{} has no description", command.get_name());
        for argument in command.get_arguments() {
            assert!(
                argument.get_help().is_some(),
                "{} {} has no help",
                command.get_name(),
                argument.get_id()
            );
        }
        command.get_subcommands().for_each(check);
    }
    let mut command = Cli::command();
    command.build();
    check(&command);
}

/// clap wraps each line of `after_help` by itself. A paragraph is therefore one line, which `\` continues in the source.
/// Indented lines are examples and tables, which must fit.
#[test]
fn help_breaks_no_example_and_wraps_no_paragraph_twice() {
    fn check(command: &clap::Command) {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
        for (line, next) in text.lines().zip(text.lines().skip(1).chain([""])) {
            if !is_prose(line) {
                assert!(line.chars().count() <= help::COLUMNS_MAX, "shorten or split this line: {line}");
            } else if is_prose(next) {
                assert!(line.ends_with('.'), "end this line with ` \\` in the source: {line}");
            }
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn every_duration_and_size_takes_a_unit() {
    fn check(command: &clap::Command) {
        for argument in command.get_arguments().filter(|argument| argument.get_id() != "deliver_at_ms") {
            let (text, expected) = match argument.get_value_names().map(|names| names[0].as_str()) {
                Some("MS") => ("1m", 60_000),
                Some("S" | "SECONDS") => ("1.5m", 90),
                Some("BYTES") => ("2KiB", 2_048),
                _ => continue,
            };
            let alone = clap::Arg::new("value").value_parser(argument.get_value_parser().clone());
            let parsed = clap::Command::new("test").arg(alone).try_get_matches_from(["test", text]);
            let value = parsed.ok().and_then(|parsed| parsed.get_one::<u64>("value").copied());
            assert_eq!(value, Some(expected), "{} {}", command.get_name(), argument.get_id());
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn sensible_lines_are_accepted() {
    for line in [
        "quorate dev",
        "quorate dev --nodes 5 --data-dir d --http-port 9000 --no-restart --json",
        "quorate dev add --data-dir d",
        "quorate dev add --standby --data --zone west",
        "quorate standby switch --to 3 --wait",
        "quorate placer lead-in meta a b",
        "quorate lab --nodes 5 --data-dir d --http-port 9000",
        "quorate lab --data-dir d cut leader 1,2 --one-way --keyspace k",
        "quorate lab cut --link 0-follower",
        "quorate lab slow 1 --ms 1s --loss 5 --bandwidth 64KiB",
        "quorate lab clock 1 --ms -30s",
        "quorate lab wait --degraded 0 --timeout-ms 10s",
        "quorate dev --data-dir d remove 0 --below-three --json",
        "quorate node add 3 --peer [::1]:7500 --zone z --ca-key k --learner --dry-run --wait",
        "quorate node replace 2 --new-disk",
        "quorate node replace 2 --new-disk --accept-data-loss",
        "quorate node replace 2 --with 3 --peer h:1 --ca-key k --lost --accept-data-loss",
        "quorate node update 2 --peer h:1 --zone z",
        "quorate node certificate 0 1 2 --new-authority",
        "quorate server --config c --join-token t",
        "quorate plan --add 3,4 --remove 0",
        "quorate put k v --if-absent",
        "quorate put k - --if-revision 7 --receipt",
        "quorate put k --file f",
        "quorate put k v --idempotency-key 8e03978e-40d5-43e8-bc93-6894a57f9324",
        "quorate delete k --if-revision 7 --idempotency-key once",
        "quorate get k --endpoints http://a:1,http://b:2 --timeout-ms 100",
        "quorate --json list p --limit 3 --values",
        "quorate server --node 0 --http 127.0.0.1:1 --member 0=localhost:1 --member 1=[::1]:2",
        "quorate bench --clients 1,2 --rate 10",
        "quorate bench failover --kills 3",
        "quorate check - --checker serializable --checker strict-serializable --svg f.svg",
        "quorate check --list",
        "quorate chaos run all --minutes 90s",
        "quorate get k --read bounded(1m)",
        "quorate get k --user ann --password-file f",
        "quorate user add ann --role a,b --password-file f --scram --login admin --login-password-file g",
        "quorate user set ann --no-password --certificate http=ann --bytes-per-s 1MiB",
        "quorate user grant -- -ann root",
        "quorate token create --user ann --password-file f --ttl-s 30d",
        "quorate role set shop --audit writes",
        "quorate access check --user ann read,write --keyspace k --key a",
        "quorate audit --follow --from latest",
        "quorate kafka user add ann --password-file f --login admin --login-password-file g",
        "quorate dev add --token-file f",
        "quorate stream work a b --group g --time-limit-ms 1h -- sh -c true",
        "quorate jobs list g s --state dead",
        "quorate jobs limit g s --key a%ff --percent --key-rate 7/90s --no-key-order --unset key-breaker,key_concurrency",
        "quorate jobs keys g s --reason open_jobs",
        "quorate jobs return g s --offset 3 --partition 1",
        "quorate stream put s v --name n --delay-ms 5s --if-waiting keep",
        "quorate delayed move s @0-1 --deliver-at-ms 2027-03-01T09:30:00+01:00 --idempotency-key k",
        "quorate schedule put s n -1 --cron @daily --zone Europe/Berlin",
        "quorate schedule list",
        "quorate runs start f --input -1",
        "quorate runs signal f 17 address -",
        "quorate runs list f --state failed --key ann",
        "quorate completions zsh",
        "quorate explain NO_QUORUM",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn contradictory_lines_are_refused() {
    for line in [
        "quorate",
        "quorate frobnicate",
        "quorate put",
        "quorate check",
        "quorate put k v --if-absent --if-revision 3",
        "quorate put k v --file f",
        "quorate dev remove",
        "quorate runs list --state failed",
        "quorate lab --nodes 2",
        "quorate lab cut",
        "quorate lab cut 0,",
        "quorate lab cut 0 --link 0-1",
        "quorate lab kill boss",
        "quorate lab wait --leader --degraded 0",
        "quorate user add ann --user admin --password-file f",
        "quorate user add ann --scram",
        "quorate user add ann --certificate ann",
        "quorate user set ann --no-password --password-file f",
        "quorate role grant shop destroy --keyspace k",
        "quorate role set shop",
        "quorate node add 3",
        "quorate node add 3 --peer http://h:1",
        "quorate node add 3 --peer h",
        "quorate node remove 3 --accept-data-loss",
        "quorate node replace 2",
        "quorate node replace 2 --with 3 --new-disk",
        "quorate node replace 2 --new-disk --peer h:1",
        "quorate node replace 2 --with 3 --ca-key k",
        "quorate node update 2",
        "quorate dev --nodes 0",
        "quorate dev --nodes 100",
        "quorate dev --http-port 65400",
        "quorate get k --timeout-ms 0",
        "quorate get k --timeout-ms 2h",
        "quorate get k --timeout-ms 1.000",
        "quorate get k --read bounded(5)",
        "quorate stream create s --retention-s 1500ms",
        "quorate stream work s --group g",
        "quorate stream work s --group g --concurrency 0 -- true",
        "quorate jobs limit g s --key-concurrency 0",
        "quorate jobs limit g s --rate 10",
        "quorate jobs limit g s --rate 0/s",
        "quorate jobs limit g s --rate 1/2d",
        "quorate jobs limit g s --key a --concurrency 2",
        "quorate jobs limit g s --fair --no-fair",
        "quorate jobs limit g s --unset fair",
        "quorate jobs cancel g s --key a --offset 3",
        "quorate jobs return g s",
        "quorate jobs return g s --offset 3 --all",
        "quorate stream put s v --name n",
        "quorate stream put s v --name n --idempotency-key k",
        "quorate stream put s v --delay-ms 5s --if-waiting keep",
        "quorate stream put s --file f --deliver-at-ms 1 --name n",
        "quorate stream put s --file f --deliver-at-ms 1 --if-waiting keep",
        "quorate delayed move s n",
        "quorate delayed move s n --deliver-at-ms 5s",
        "quorate stream put s v --delay-ms 5s --delay-max-ms 1m",
        "quorate schedule put s n v",
        "quorate schedule put s n v --every-ms 999",
        "quorate schedule put s n v --every-ms 1h --zone UTC",
        "quorate schedule put s n v --every-ms 1h --cron @daily",
        "quorate bench --clients 0",
        "quorate server --member 0:localhost:1",
        "quorate server --member 0=localhost",
        "quorate server --cluster-id xyz",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn percent_encoded_keys_can_hold_any_byte() {
    let Command::Get(get) = parse("quorate get a%00b%2F --percent").expect("valid").command else {
        panic!("get")
    };
    assert_eq!(get.key.bytes(), b"a\0b/");
    let Command::Get(get) = parse("quorate get a%00b").expect("valid").command else { panic!("get") };
    assert_eq!(get.key.bytes(), b"a%00b");
}

#[test]
fn endpoints_default_to_the_dev_cluster() {
    let connection = |endpoints: &[&str]| Connection {
        endpoints: endpoints.iter().map(|&text| text.to_owned()).collect(),
        tls_ca: None,
        tls_cert: None,
        tls_key: None,
        credential: Credential::default(),
        keyspace: "default".to_owned(),
        timeout_ms: 1,
    };
    assert_eq!(connection(&[]).endpoints().expect("defaults").len(), 3);
    assert_eq!(connection(&[""]).endpoints().expect("defaults").len(), 3);
    assert_eq!(connection(&["h:1"]).endpoints().expect("valid")[0].to_string(), "http://h:1");
    assert!(connection(&["h:1", "nonsense"]).endpoints().is_err());
}
