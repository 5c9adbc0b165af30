//! Checks the floors of the Raft driver. A module names only its own floor and the floors below it, so a part cannot get
//! a `Group` or the `RaftGroups`. A part also names no other part, and keeps its fields private.

use super::{
    SourceFile,
    directions::{code, words},
};

const DRIVER: &str = "core/node/src/raft/";
/// The driver's modules, from the lowest floor up.
const FLOORS: [&[&str]; 5] = [
    &["replica", "planted"],
    &["requests"],
    &[PARTS],
    &["group", "groups"],
    &["turn", "tick", "path", "upkeep"],
];
const PARTS: &str = "parts";

/// A module or an item, by the names from the crate's root.
type Path<'a> = Vec<&'a str>;

/// Checks every file of the driver but its root, which exports items of all floors. Tests and comments do not count.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let sources = files.iter().filter(|file| file.is_rust() && !file.is_test());
    let sources: Vec<_> =
        sources.filter_map(|file| Some((file.path.strip_prefix(DRIVER)?, code(file)))).collect();
    let owners = sources.iter().filter(|(path, _)| ["group.rs", "groups.rs"].contains(path));
    let owned: Vec<&str> = owners.flat_map(|(_, code)| words(code)).collect();
    let mut findings = Vec::new();
    for (path, code) in sources.iter().filter(|(path, _)| *path != "mod.rs") {
        let module: Path<'_> =
            path.trim_end_matches(".rs").split('/').filter(|name| *name != "mod").collect();
        let mut found = wrong_names(&module, code);
        if module[0] == PARTS {
            found.extend(open_fields(&module, code, &owned));
        }
        findings.extend(found.iter().map(|finding| format!("{DRIVER}{path}: {finding}; see {DRIVER}mod.rs")));
    }
    findings.dedup();
    findings
}

fn floor_of(module: &str) -> Option<usize> {
    FLOORS.iter().position(|floor| floor.contains(&module))
}

/// The findings about the paths in a module of the driver.
fn wrong_names(module: &[&str], code: &str) -> Vec<String> {
    let Some(floor) = floor_of(module[0]) else {
        return vec![format!("the module {} has no floor in {}", module[0], file!())];
    };
    let finding = |path: Path<'_>| {
        let named = in_driver(module, &path)?;
        let (shown, first) = (path.join("::"), named.first().copied().unwrap_or_default());
        match floor_of(first) {
            None => Some(format!("`{shown}` hides its floor behind the driver's root")),
            Some(other) if other > floor => Some(format!("`{shown}` is on a higher floor")),
            Some(_) if module[0] == PARTS && first == PARTS && named.get(1) != module.get(1) => {
                Some(format!("`{shown}` is another part, so the caller has to pass the fact"))
            }
            Some(_) => None,
        }
    };
    // A visibility names a module without using it.
    let code = code.replace("pub(in crate::raft)", "pub");
    paths(&code).into_iter().filter_map(finding).collect()
}

/// The path from the driver's root; `None` if a module's path leads elsewhere.
fn in_driver<'a>(module: &[&'a str], path: &[&'a str]) -> Option<Path<'a>> {
    let mut full = [&["raft"], module].concat();
    for name in path {
        match *name {
            "crate" => full.clear(),
            "super" => drop(full.pop()),
            "self" => {}
            name => full.push(name),
        }
    }
    Some(full.strip_prefix(&["raft"])?.to_vec())
}

/// All paths that begin with `crate` or `super`. A list such as `super::{a, b::C}` has one path for each item.
fn paths(code: &str) -> Vec<Path<'_>> {
    let (mut found, mut rest) = (Vec::new(), code);
    while let Some(at) = ["crate::", "super::"].iter().filter_map(|start| rest.find(start)).min() {
        rest = read_tree(&rest[at..], Vec::new(), &mut found);
    }
    found
}

/// Adds the paths at the start of `text` to `found`, each after `prefix`. Returns the rest of the text.
fn read_tree<'a>(text: &'a str, mut prefix: Path<'a>, found: &mut Vec<Path<'a>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') && !rest.is_empty() {
            rest = read_tree(rest, prefix.clone(), found);
            // This skips an `as` too.
            rest = rest.trim_start_matches(|c| c != ',' && c != '}').trim_start_matches(',');
        }
        return rest.trim_start().strip_prefix('}').unwrap_or_default();
    }
    let (name, rest) =
        text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len()));
    prefix.push(name);
    match rest.strip_prefix("::") {
        Some(rest) => read_tree(rest, prefix, found),
        None => {
            found.push(prefix);
            rest
        }
    }
}

/// The findings about the structs of a part that a group or the node's groups own.
fn open_fields(module: &[&str], code: &str, owned: &[&str]) -> Vec<String> {
    // In a part's submodule, `pub(super)` stays within the part.
    let is_submodule = module.len() > 2;
    let finding = |text: &str| {
        let (name, first_line) = (words(text).next()?, text.lines().next()?);
        let fields = if first_line.ends_with(';') { first_line } else { text.split("\n}").next()? };
        let fields = if is_submodule { fields.replace("pub(super)", "") } else { fields.to_owned() };
        let is_open = owned.contains(&name) && words(&fields).any(|word| word == "pub");
        is_open.then(|| format!("a field of {name} is visible outside its part"))
    };
    code.split("struct ").skip(1).filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> String {
        let files = [("group.rs", "struct Group { holds: Holds }"), (path, text)];
        check(&files.map(|(path, text)| SourceFile { path: format!("{DRIVER}{path}"), text: text.into() }))
            .concat()
    }

    #[test]
    fn a_higher_floor_or_another_part_is_found_in_every_spelling() {
        for (path, text, expected) in [
            (
                "parts/holds/mod.rs",
                "use crate::{api::{A, B as C}, raft::{replica::R, group::Group}};",
                "higher floor",
            ),
            (
                "parts/holds/queue.rs",
                "fn f(_: &mut super::super::super::groups::RaftGroups) {}",
                "higher floor",
            ),
            ("replica/mod.rs", "use super::{\n    requests::Requests,\n};", "higher floor"),
            ("groups.rs", "use super::path::*;", "higher floor"),
            ("parts/freeze.rs", "use crate::raft::RaftGroups;", "hides its floor"),
            ("parts/freeze.rs", "use crate::raft::{self};", "hides its floor"),
            ("parts/freeze.rs", "use super::holds::Holds;", "another part"),
            ("parts/freeze.rs", "use super::*;", "another part"),
            ("parts/holds/queue.rs", "use crate::raft::parts::freeze;", "another part"),
            ("feature.rs", "", "has no floor"),
        ] {
            assert!(findings(path, text).contains(expected), "{path}: {text}");
        }
        for (path, text) in [
            (
                "parts/holds/queue.rs",
                "use super::Holds;\nuse crate::{group::X, raft::{replica::R, requests::Q}};",
            ),
            (
                "parts/freeze.rs",
                "/// See [`super::holds`].\n#[cfg(test)]\nmod tests {\n use crate::raft::group; }",
            ),
            ("path/apply.rs", "use crate::raft::{group::Group, parts::holds, upkeep::inputs};"),
            ("groups.rs", "pub(in crate::raft) fn new() {}"),
            ("mod.rs", "pub use self::groups::RaftGroups;"),
        ] {
            assert_eq!(findings(path, text), "", "{path}: {text}");
        }
    }

    #[test]
    fn a_part_with_a_visible_field_is_found() {
        for (path, text, is_found) in [
            ("parts/holds/mod.rs", "pub struct Holds {\n    pub(super) queue: Queue,\n}", true),
            ("parts/holds/state.rs", "pub struct Holds(pub Queue);", true),
            ("parts/holds/state.rs", "pub struct Holds {\n    pub(super) queue: Queue,\n}", false),
            (
                "parts/holds/mod.rs",
                "pub struct Holds(Queue);\npub struct Woken {\n    pub reads: Reads,\n}",
                false,
            ),
        ] {
            assert_eq!(findings(path, text).contains("visible"), is_found, "{path}: {text}");
        }
    }
}
