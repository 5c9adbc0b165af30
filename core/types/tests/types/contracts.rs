//! Runs `testdata/contracts/*.txt`: a command, `----`, and its result, up to an empty line. `UPDATE=1` rewrites the
//! results; review the diff as a change of behaviour.
//!
//! Commands: `parse CONTRACT`, `check NODES CONTRACT`, `supported NODES CONTRACT`, `name NAME`,
//! `alter NODES CHANGES of CONTRACT`. A contract is JSON.

use types::{
    Contract,
    contract::{
        Ack, Changes, Collections, FIELDS, OnPartition, Read, Reconcile, Replication, Values, check_name,
    },
};

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/contracts"), |script| {
        scripts::below(script, step)
    });
}

#[test]
fn the_console_has_the_table_of_fields() {
    let mut module =
        "// Generated from the fields of a contract: UPDATE=1 cargo test -p types the_console\n\n\
        /** @type {Record<string, {label: string, unit?: string, unset?: string, omitted?: string}>} */\n\
        export const CONTRACT_FIELDS = {\n"
            .to_owned();
    for (field, (_, default)) in FIELDS.iter().zip(Contract::default().fields()) {
        let omitted = field.omits_default.and(default.as_deref());
        let members = [
            ("label", Some(field.label)),
            ("unit", field.unit()),
            ("unset", field.unset),
            ("omitted", omitted),
        ];
        let members: Vec<_> =
            members.into_iter().filter_map(|(name, text)| Some(format!("{name}: {:?}", text?))).collect();
        module += &format!("  {}: {{ {} }},\n", field.name, members.join(", "));
    }
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/../../shell/console/ui/generated"), |_| {
        format!("{module}}};\n")
    });
}

fn step(line: &str) -> String {
    let (command, rest) = line.split_once(' ').unwrap();
    if command == "name" {
        return match check_name(rest.trim_matches('"')) {
            Ok(()) => "ok".into(),
            Err(problem) => problem.to_string(),
        };
    }
    if command == "alter" {
        return alter(rest);
    }
    let (nodes, json) = if command == "parse" { ("3", rest) } else { rest.split_once(' ').unwrap() };
    let nodes: u32 = nodes.parse().unwrap();
    let contract: Contract = match serde_json::from_str(json) {
        Ok(contract) => contract,
        Err(error) => return format!("error: {error}"),
    };
    match command {
        "parse" => serde_json::to_string(&contract).unwrap(),
        "check" => contract.check(nodes).map_or_else(|refusal| refusal.to_string(), |()| "holds".into()),
        "supported" => contract.unsupported(nodes).map_or_else(|| "kept".into(), |what| what.to_string()),
        other => panic!("no command {other}"),
    }
}

/// The node's check of changes: first it rejects changes of fixed fields, then incompatible settings.
fn alter(rest: &str) -> String {
    let (nodes, rest) = rest.split_once(' ').unwrap();
    let (changes, contract) = rest.split_once(" of ").unwrap();
    let nodes: u32 = nodes.parse().unwrap();
    let contract: Contract = serde_json::from_str(contract).unwrap();
    let changes: Changes = match serde_json::from_str(changes) {
        Ok(changes) => changes,
        Err(error) => return format!("error: {error}"),
    };
    let contract = contract.resolved(nodes);
    let altered = changes.apply(contract).resolved(nodes);
    if let Some((field, reason)) = contract.refuses_change(&altered) {
        return format!("{field} stays: {reason}");
    }
    match altered.check(nodes) {
        Ok(()) => format!("altered: {}", contract.differences(&altered).join(", ")),
        Err(refusal) => refusal.to_string(),
    }
}

/// Every combination of settings, with numbers within and beyond their limits.
fn all_contracts() -> Vec<Contract> {
    let mut all = Vec::new();
    for &replication in Replication::ALL {
        for &on_partition in OnPartition::ALL {
            for &ack in Ack::ALL {
                for read in
                    [Read::Strong, Read::Causal, Read::Bounded(0), Read::Bounded(1_500), Read::Eventual]
                {
                    for &values in Values::ALL {
                        for replicas in [None, Some(0), Some(2), Some(9)] {
                            for (shards, quota_bytes, idempotency_ttl_s) in [(1, None, 60), (0, Some(0), 0)] {
                                for reconcile in [None, Some(Reconcile::Merge)] {
                                    all.push(Contract {
                                        replication,
                                        on_partition,
                                        replicas,
                                        ack,
                                        read,
                                        values,
                                        shards,
                                        quota_bytes,
                                        requests_per_s: (shards == 0).then_some(0),
                                        disk_quota_bytes: (shards == 0).then_some(0),
                                        idempotency_ttl_s,
                                        lease_reads: reconcile.is_none() == (shards == 1),
                                        history_ttl_s: idempotency_ttl_s,
                                        degrade_after_ms: reconcile.map(|_| 0),
                                        reconcile,
                                        at_least: (replicas == Some(2)).then_some(0),
                                        collections: Collections::ALL[usize::from(replicas == Some(1))],
                                        redis_database: replicas == Some(1),
                                        placement: types::contract::Placement::Voters,
                                        hash: types::contract::KeyHash::ALL[usize::from(replicas == Some(1))],
                                    });
                                }
                            }
                        }
                    }
                }
            }
        }
    }
    let balanced = |contract| Contract { placement: types::contract::Placement::Balanced, ..contract };
    all.extend(all.clone().into_iter().step_by(7).map(balanced));
    all
}

#[test]
fn the_suggested_contract_is_valid_and_differs() {
    for contract in all_contracts() {
        for nodes in [1, 3, 4] {
            let Err(refusal) = contract.check(nodes) else { continue };
            assert_eq!(refusal.nearest.check(nodes), Ok(()), "{contract:?} on {nodes}");
            assert!(!refusal.changes.is_empty(), "{contract:?} on {nodes}");
        }
    }
}

#[test]
fn contracts_survive_json_and_toml() {
    for contract in all_contracts() {
        let json = serde_json::to_string(&contract).unwrap();
        assert_eq!(serde_json::from_str::<Contract>(&json).unwrap(), contract, "{json}");
        let text = toml::to_string(&contract).unwrap();
        assert_eq!(toml::from_str::<Contract>(&text).unwrap(), contract, "{text}");
    }
}

#[test]
fn defaults_from_the_cluster_size_make_no_difference() {
    let spelled = Contract { replicas: Some(3), ..Contract::default() };
    assert_eq!(spelled.resolved(3), Contract::default().resolved(3));
    assert_ne!(spelled.resolved(5), Contract::default().resolved(5));
    assert_eq!(spelled.differences(&Contract { replicas: Some(5), ..spelled }), ["replicas: 3 -> 5"]);
}
