//! Generates `docs/reference/configuration.md` from the configuration's types with `UPDATE=1`, and checks that the
//! page is up to date.

use std::{collections::BTreeMap, fmt::Write as _, fs};

use toml::{Table, Value};

use super::{KafkaDoor, LimitsConfig, RedisDoor, ServerConfig, TimingConfig};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");

const BEGINNING: &str = "# Configuration file

`quorate server --config FILE` reads a TOML file. Any key that is not listed on this page causes an error.
The error message suggests the most similar known key. `quorate server --config FILE --check` reports
whether a node could start with the file. The page [Deploy three nodes](../operating/deploy.md) shows a complete file.
Command-line flags of `quorate server` override the settings in the file. Relative paths start at the server's
working directory.

A key whose name ends in `_ms` takes a number of milliseconds, or a duration in quotes, such as `\"5s\"` or
`\"1h30m\"`. The units are `ms`, `s`, `m`, `h`, `d` and `w`. A key with `_bytes` in its name takes a number of bytes, or
a size in quotes, such as `\"64MiB\"` or `\"1.5GB\"`. The units are `B`, `KiB`, `MiB`, `GiB` and `TiB`, and the
decimal `kB`, `MB`, `GB` and `TB`.

This file and the files that it names may be UTF-8, or UTF-16 with a byte order mark, and may have any line ending.

This page is generated from the code.
";

/// Source files with the fields and their descriptions.
const SOURCES: [&str; 9] = [
    include_str!("lib.rs"),
    include_str!("discovery.rs"),
    include_str!("redis.rs"),
    include_str!("kafka_door.rs"),
    include_str!("../../gateway/src/member.rs"),
    include_str!("../../gateway/src/tls.rs"),
    include_str!("../../oidc/src/fetch.rs"),
    include_str!("../../../core/types/src/machine_limits.rs"),
    include_str!("../../../core/types/src/timing.rs"),
];

/// Tables of the file: name, type and introduction.
const TABLES: [(&str, &str, &str); 10] = [
    ("", "ServerConfig", "These top-level keys must come before the first table."),
    (
        "[[members]]",
        "Member",
        "Add one table for each node that founds the cluster, and use the same tables on every founder. A node that \
         joins needs at most its own table.",
    ),
    (
        "[discovery]",
        "Discovery",
        "Templates that replace `[[members]]`, so that all nodes can share one file. `{node}` stands for a node's \
         number, here and in the paths of `[tls]`.",
    ),
    (
        "[tls]",
        "TlsFiles",
        "Certificates for connections between nodes, in PEM format. This table is required if the cluster \
         has several nodes.",
    ),
    (
        "[http_tls]",
        "DoorCertificates",
        "TLS certificates for the HTTP API, in PEM format. The tables `[etcd_tls]`, `[redis.tls]` and \
         `[kafka.tls]` have the same settings.",
    ),
    ("[redis]", "RedisDoor", "The [Redis API](redis.md)."),
    ("[kafka]", "KafkaDoor", "The [Kafka API](kafka.md). Enable it on every node."),
    (
        "[kubernetes_keys]",
        "KubernetesKeys",
        "For the logins of [service accounts](../operating/identity.md#kubernetes).",
    ),
    ("[limits]", "LimitsConfig", "Resource limits, which you can adjust to the machine."),
    ("[timing]", "TimingConfig", "These settings must be the same on every node."),
];

struct Field {
    name: String,
    about: String,
    optional: bool,
}

#[test]
fn the_page_has_every_field_with_its_default() {
    let page = page();
    if std::env::var_os("UPDATE").is_some() {
        fs::write(PAGE, &page).expect("the page can be written");
    }
    let written = fs::read_to_string(PAGE).unwrap_or_default();
    assert!(written == page, "docs/reference/configuration.md is of other fields; UPDATE=1 writes it anew");
}

fn page() -> String {
    let mut page = BEGINNING.to_owned();
    for (title, name, about) in TABLES {
        if !title.is_empty() {
            let _ = write!(page, "\n## `{title}`\n");
        }
        let _ = write!(page, "\n{about}\n\n| key | default | meaning |\n|---|---|---|\n");
        let defaults = defaults(name);
        for Field { name: key, about, optional } in fields(name) {
            let is_table =
                title.is_empty() && TABLES.iter().any(|(title, ..)| title.trim_matches(['[', ']']) == key);
            if is_table || key.ends_with("_tls") || key == "tls" {
                continue;
            }
            let default = match defaults.get(&key) {
                Some(value) => format!("`{value}`"),
                None if optional => "none".to_owned(),
                None => "required".to_owned(),
            };
            let _ = writeln!(page, "| `{key}` | {default} | {} |", about.replace('|', "\\|"));
        }
    }
    page
}

/// Default value of each key.
fn defaults(name: &str) -> BTreeMap<String, Value> {
    let table = match name {
        "ServerConfig" => ServerConfig::defaults(),
        "RedisDoor" => RedisDoor::defaults(),
        "DoorCertificates" => {
            [("client_certificates".to_owned(), Value::from("required"))].into_iter().collect()
        }
        "KafkaDoor" => KafkaDoor::defaults(),
        "LimitsConfig" => table(&LimitsConfig::with_defaults()),
        "TimingConfig" => table(&TimingConfig::with_defaults()),
        _ => Table::new(),
    };
    table.into_iter().collect()
}

fn table(value: &impl serde::Serialize) -> Table {
    Table::try_from(value).expect("a configuration is a table")
}

/// The keys of a type with their comments. A table of overrides begins with the keys of the struct that it overrides.
fn fields(name: &str) -> Vec<Field> {
    let start = format!("pub struct {name} ");
    let rest =
        SOURCES.into_iter().find_map(|source| source.split(&start).nth(1)).expect("a source has the type");
    let body = rest
        .split("\n}")
        .next()
        .and_then(|body| body.split("} without keys {").next())
        .expect("it has an end");
    let overridden = name.strip_suffix("Config").filter(|base| *base != "Server");
    let (mut fields, mut about) = (overridden.map(fields).unwrap_or_default(), String::new());
    for line in body.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            about += if about.is_empty() { "" } else { " " };
            about += text;
        } else if let Some((key, kind)) = line.strip_prefix("pub ").and_then(|line| line.split_once(": ")) {
            fields.push(Field {
                name: key.to_owned(),
                about: std::mem::take(&mut about).replace("[`", "`").replace("`]", "`"),
                optional: overridden.is_some() || kind.starts_with("Option<") || kind.starts_with("Vec<"),
            });
        }
    }
    assert!(fields.iter().all(|field| !field.about.is_empty()), "{name} has a field without a comment");
    fields
}
