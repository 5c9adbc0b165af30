//! Checks the directions of dependencies: between the crates of the server, and between the modules of a crate.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde_json::Value;

use super::SourceFile;

/// The crates of the server, each with the others that it may depend on. An API cannot name the host, so the gateway
/// is its only way to the node. Each API also has only its own protocol. The node and its host know no users. No part
/// of a server depends on the console, so a changed page rebuilds little. None can reach the lab's faults.
const ALLOWED: [(&str, &[&str]); 29] = [
    ("error-pages", &[]),
    ("quorate-console", &[]),
    ("planner", &[]),
    ("survey", &["access", "planner"]),
    ("access", &[]),
    ("oidc", &["access"]),
    ("node", &["redis"]),
    ("etcd", &["access"]),
    ("redis", &["access"]),
    ("lua", &["redis"]),
    ("host", &["node"]),
    ("gateway", &["access", "oidc", "etcd", "redis", "node", "host"]),
    ("backups", &["node"]),
    ("backup-service", &["access", "node", "gateway", "backups"]),
    (
        "api-http",
        &["access", "node", "gateway", "backups", "backup-service", "planner", "survey", "error-pages"],
    ),
    ("server-config", &["node", "host", "gateway"]),
    ("offline", &["node", "host", "backups", "backup-service"]),
    ("api-etcd", &["access", "node", "gateway", "etcd"]),
    ("api-redis", &["access", "node", "gateway", "redis", "lua"]),
    ("api-kafka", &["access", "node", "gateway", "server-config"]),
    (
        "server",
        &[
            "access",
            "node",
            "lua",
            "host",
            "gateway",
            "api-http",
            "api-etcd",
            "api-redis",
            "api-kafka",
            "backup-service",
            "offline",
            "server-config",
        ],
    ),
    ("chaos", &["host", "server-config", "supervisor", "etcd"]),
    ("lab", &["gateway", "chaos", "quorate-console", "survey", "cli-support"]),
    ("cli-support", &["survey"]),
    ("backup-commands", &["access", "backups", "cli-support", "gateway", "offline", "redis", "survey"]),
    ("transfer", &["cli-support", "etcd", "redis"]),
    ("mcp", &["cli-support", "error-pages"]),
    ("supervisor", &["cli-support", "host", "server-config"]),
    ("bench", &["cli-support", "etcd", "supervisor"]),
];

/// Crates whose top-level modules must not import each other in a circle.
const LAYERED: [&str; 4] = ["core/node", "shell/host", "shell/gateway", "shell/server"];

/// The folders whose crates ship in the binary.
const SHIPPED: [&str; 3] = ["core", "shell", "tools"];

/// Checks the dependencies in the output of `cargo metadata`. Development dependencies do not count.
pub fn check_crates(metadata: &Value) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, allowed) in ALLOWED {
        let mut packages = metadata["packages"].as_array().into_iter().flatten();
        let Some(package) = packages.find(|package| package["name"] == name && package["source"].is_null())
        else {
            findings.push(format!("the crate {name} does not exist; correct the list in {}", file!()));
            continue;
        };
        for other in dependencies(package) {
            if ALLOWED.iter().any(|(part, _)| *part == other) && !allowed.contains(&other) {
                findings.push(format!("the crate {name} may not depend on {other}: see ARCHITECTURE.md"));
            }
        }
    }
    // An edit of an API compiles every crate above the server again.
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let name = package["name"].as_str().unwrap_or_default();
        let is_checked = name == "quorate-cli" || ALLOWED.iter().any(|(part, _)| *part == name);
        if !is_checked && dependencies(package).any(|other| other == "server") {
            findings.push(format!("the crate {name} may not depend on server: see ARCHITECTURE.md"));
        }
    }
    findings.extend(check_shipped(metadata));
    findings
}

/// Finds the shipped crates that need a crate in `verify/` for more than their tests.
fn check_shipped(metadata: &Value) -> Vec<String> {
    let root = Path::new(metadata["workspace_root"].as_str().unwrap_or_default());
    let is_in = |path: &Value, folder: &str| {
        path.as_str().is_some_and(|path| Path::new(path).starts_with(root.join(folder)))
    };
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let mut findings = Vec::new();
    for package in packages.filter(|package| SHIPPED.iter().any(|top| is_in(&package["manifest_path"], top)))
    {
        let all = package["dependencies"].as_array().into_iter().flatten();
        for other in all.filter(|other| other["kind"] != "dev" && is_in(&other["path"], "verify")) {
            let [name, other] = [package, other].map(|it| it["name"].as_str().unwrap_or_default());
            findings
                .push(format!("the crate {name} ships, so only its tests may depend on {other} in verify/"));
        }
    }
    findings
}

fn dependencies(package: &Value) -> impl Iterator<Item = &str> {
    let all = package["dependencies"].as_array().into_iter().flatten();
    all.filter(|other| other["kind"].is_null()).filter_map(|other| other["name"].as_str())
}

/// Checks the crates of [`LAYERED`] for circles of imports. Tests and comments do not count.
pub fn check_modules(files: &[SourceFile]) -> Vec<String> {
    let circles = LAYERED.iter().filter_map(|folder| Some((folder, circle(&imports(files, folder))?)));
    circles
        .map(|(folder, circle)| format!("{folder}: modules import each other: {}", circle.join(" -> ")))
        .collect()
}

/// The top-level modules of a crate, each with the others that it names.
fn imports(files: &[SourceFile], folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let sources = files.iter().filter(|file| file.is_rust() && !file.is_test());
    let sources =
        sources.filter_map(|file| Some((file.path.strip_prefix(folder)?.strip_prefix("/src/")?, code(file))));
    let (root, modules): (Vec<_>, Vec<_>) = sources.partition(|(path, _)| *path == "lib.rs");
    // An item that the crate's root exports belongs to the module that it comes from.
    let mut homes = BTreeMap::new();
    for statement in
        root.iter().flat_map(|(_, code)| code.split(';')).filter_map(|text| text.split_once("use "))
    {
        let mut names = words(statement.1).filter(|word| *word != "crate");
        let Some(module) = names.next() else { continue };
        homes.extend(names.map(|name| (name, module)));
    }
    let module_of = |path: &str| words(path).next().unwrap_or_default().to_owned();
    let mut imports: BTreeMap<_, _> =
        modules.iter().map(|(path, _)| (module_of(path), BTreeSet::new())).collect();
    for (path, code) in &modules {
        let own = module_of(path);
        // As many `super`s as the module is deep lead to the root too.
        let to_root = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        let code = code.replace(&to_root, "crate::");
        let named = code.split("crate::").skip(1).flat_map(first_segments);
        let named =
            named.filter_map(
                |name| if imports.contains_key(name) { Some(name) } else { homes.get(name).copied() },
            );
        let others: Vec<String> = named.filter(|other| *other != own).map(str::to_owned).collect();
        imports.entry(own).or_default().extend(others);
    }
    imports
}

/// A file's text without its comments and its module of tests.
pub(super) fn code(file: &SourceFile) -> String {
    let text = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    text.lines().filter_map(|line| line.split("//").next()).collect::<Vec<_>>().join("\n")
}

pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The first name of the path at the start of `text`, or that of each path in a list such as `{a::B, c::{D, E}}`.
fn first_segments(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return words(text).take(1).collect();
    }
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (c, depth) {
            (_, 0) => break,
            ('{' | ',', 1) if !text[at + 1..].trim_start().starts_with('}') => {
                names.extend(words(&text[at..]).next())
            }
            _ => {}
        }
    }
    names
}

/// A circle in the graph, with its first module repeated at the end.
fn circle(imports: &BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    // Modules that import none of the remaining ones are removed. Each module that stays then leads into a circle.
    let mut remaining: BTreeSet<&String> = imports.keys().collect();
    let next = |module: &String, remaining: &BTreeSet<&String>| {
        imports[module].iter().find(|other| remaining.contains(other))
    };
    while let Some(leaf) = remaining.iter().copied().find(|module| next(module, &remaining).is_none()) {
        remaining.remove(leaf);
    }
    let mut path = vec![(*remaining.first()?).clone()];
    loop {
        let module = next(path.last()?, &remaining)?;
        let seen = path.iter().position(|earlier| earlier == module);
        path.push(module.clone());
        if let Some(start) = seen {
            return Some(path.split_off(start));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_api_may_reach_neither_the_host_nor_another_api() {
        let findings = |dependency: Value| {
            let packages = ALLOWED.map(|(name, _)| {
                let own = if name == "api-redis" { vec![dependency.clone()] } else { Vec::new() };
                json!({"name": name, "dependencies": own})
            });
            check_crates(&json!({"packages": packages})).len()
        };
        for (name, expected) in
            [("gateway", 0), ("tokio", 0), ("host", 1), ("api-http", 1), ("etcd", 1), ("server", 1)]
        {
            assert_eq!(findings(json!({"name": name})), expected, "{name}");
        }
        assert_eq!(findings(json!({"name": "server", "kind": "dev"})), 0);
    }

    #[test]
    fn only_the_command_line_depends_on_the_server() {
        for (user, expected) in [("quorate-cli", 0), ("a-new-tool", 1)] {
            let mut packages = ALLOWED.map(|(name, _)| json!({"name": name})).to_vec();
            packages.push(json!({"name": user, "dependencies": [{"name": "server"}]}));
            assert_eq!(check_crates(&json!({"packages": packages})).len(), expected, "{user}");
        }
    }

    #[test]
    fn a_shipped_crate_uses_verify_only_in_its_tests() {
        for (user, used, kind, expected) in [
            ("core/a", "verify/b", None, 1),
            ("shell/a", "verify/b", Some("build"), 1),
            ("tools/a", "verify/b", None, 1),
            ("tools/a", "verify/b", Some("dev"), 0),
            ("shell/a", "tools/b", None, 0),
            ("verify/a", "verify/b", None, 0),
        ] {
            let mut packages = ALLOWED.map(|(name, _)| json!({"name": name})).to_vec();
            packages.push(json!({
                "name": "a",
                "manifest_path": format!("/verify/{user}/Cargo.toml"),
                "dependencies": [{"name": "b", "kind": kind, "path": format!("/verify/{used}")}],
            }));
            let metadata = json!({"workspace_root": "/verify", "packages": packages});
            assert_eq!(check_crates(&metadata).len(), expected, "{user} uses {used} as {kind:?}");
        }
    }

    #[test]
    fn a_circle_is_found_in_every_spelling() {
        let findings = |path: &str, text: &str| {
            let files =
                [("lib.rs", "pub use a::{First, Other};"), ("a.rs", "use crate::b::Second;"), (path, text)];
            check_modules(
                &files.map(|(path, text)| SourceFile {
                    path: format!("core/node/src/{path}"),
                    text: text.into(),
                }),
            )
        };
        for (path, text) in [
            ("b.rs", "use crate::{c::{X, Y}, a::First};"),
            ("b.rs", "fn f() -> crate::Other {}"),
            ("b/mod.rs", "use super::a;"),
            ("b/inner.rs", "use super::super::First;"),
        ] {
            assert_eq!(findings(path, text), ["core/node: modules import each other: a -> b -> a"], "{text}");
        }
        for (path, text) in [
            ("b.rs", "/// See [`crate::a`].\nuse crate::{c::{X, a},};"),
            ("b.rs", "#[cfg(test)]\nmod tests {\n use crate::a; }"),
            ("b/inner.rs", "use super::a;"),
        ] {
            assert_eq!(findings(path, text), [""; 0], "{text}");
        }
    }
}
