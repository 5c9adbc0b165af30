//! Rule 2: nothing is promised that no checker checks. `docs/guarantees.md` states each guarantee, and
//! `verify/evidence.toml` has a row for it. Everything that a row names must exist: code with the guarantee's id,
//! a checker, a scenario, and a planted bug. In turn, every id, checker, scenario and planted bug must have a row.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::SourceFile;

const STATEMENTS: &str = "docs/guarantees.md";
const EVIDENCE: &str = "verify/evidence.toml";
/// A planted bug that this page names only adds work, and breaks no guarantee.
const COSTS: &str = "verify/cost/README.md";
const CHECKERS: &str = "tools/check/src/checkers.rs";
const SCENARIOS: &str = "verify/sim/scenarios/";
/// Names the planted bugs that need real servers.
const SERVER_BUGS: &str = "verify/process/access/planted.py";

/// The content of [`EVIDENCE`].
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Evidence {
    guarantees: BTreeMap<String, Row>,
    promises: BTreeMap<String, Vec<Promise>>,
}

/// The evidence of a guarantee.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Row {
    code: Vec<String>,
    checkers: Vec<String>,
    tests: Vec<String>,
    scenarios: Vec<String>,
    bugs: Vec<String>,
}

/// A promise that only tests check.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Promise {
    text: String,
    rests_on: Vec<String>,
    code: Vec<String>,
    tests: Vec<String>,
    bugs: Vec<String>,
}

/// Checks the evidence against the source tree.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let Evidence { guarantees, promises } = match toml::from_str(text(files, EVIDENCE).unwrap_or_default()) {
        Ok(evidence) => evidence,
        Err(error) => return vec![format!("{EVIDENCE}: {error}")],
    };
    let known = Known::gather(files);
    let mut findings = check_statements(&guarantees, files);
    for (id, row) in &guarantees {
        findings
            .extend(check_row(id, row, &known, files).iter().map(|what| format!("{EVIDENCE}: {id}: {what}")));
    }
    for promise in promises.values().flatten() {
        let found = check_promise(promise, &known, files);
        findings.extend(found.iter().map(|what| format!("{EVIDENCE}: {:?}: {what}", promise.text)));
    }
    findings.extend(check_the_other_way(&guarantees, &known));
    findings
}

/// Checks that exactly the guarantees with evidence are stated, each once.
fn check_statements(rows: &BTreeMap<String, Row>, files: &[SourceFile]) -> Vec<String> {
    let (mut findings, mut stated) = (Vec::new(), BTreeSet::new());
    for line in text(files, STATEMENTS).unwrap_or_default().lines().filter(|line| line.starts_with("| G-")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let id = cells[0];
        if cells.len() != 2 {
            findings.push(format!("{STATEMENTS}: {id} has {} cells, not 2", cells.len()));
        } else if !rows.contains_key(id) {
            findings.push(format!("{STATEMENTS}: {id} has no evidence in {EVIDENCE}"));
        } else if !cells[1].is_empty() && !stated.insert(id) {
            findings.push(format!("{STATEMENTS}: {id} has two rows"));
        }
    }
    let unstated = rows.keys().filter(|id| !stated.contains(id.as_str()));
    findings.extend(unstated.map(|id| format!("{STATEMENTS}: {id} is not stated")));
    findings
}

/// Names found in the source tree.
struct Known {
    /// IDs of guarantees claimed in source files.
    ids: BTreeSet<String>,
    checkers: BTreeSet<String>,
    bugs: BTreeSet<String>,
    scenarios: BTreeSet<String>,
}

impl Known {
    fn gather(files: &[SourceFile]) -> Known {
        let sources = || files.iter().filter(|file| file.is_rust() && !file.path.starts_with("xtask/"));
        let is_store = |file: &SourceFile| ["core/", "shell/"].iter().any(|top| file.path.starts_with(top));
        let stated = sources().filter(|file| !file.is_test() && is_store(file));
        let ids = stated.flat_map(|file| ids(&file.text)).map(str::to_owned).collect();
        let simulated = sources().filter(|file| file.path.starts_with("verify/sim/src/"));
        let mut checkers: BTreeSet<String> = simulated.flat_map(|file| invariants(&file.text)).collect();
        if let Some(checkers_file) = files.iter().find(|file| file.path == CHECKERS) {
            let names = checkers_file
                .text
                .split("pub fn name(self)")
                .nth(1)
                .and_then(|rest| rest.split("\n    }").next());
            checkers.extend(quoted_after(names.unwrap_or_default(), "=> \""));
        }
        let bugs = sources().flat_map(|file| variants(&file.text, "\ncatalogue! {"));
        let costs = text(files, COSTS).unwrap_or_default();
        let bugs = bugs.filter(|bug| !costs.contains(&format!("`{bug}`"))).collect();
        let scenarios = files.iter().map(|file| file.path.clone());
        let scenarios =
            scenarios.filter(|path| path.starts_with(SCENARIOS) && path.ends_with(".toml")).collect();
        Known { ids, checkers, bugs, scenarios }
    }
}

fn check_row(id: &str, row: &Row, known: &Known, files: &[SourceFile]) -> Vec<String> {
    let mut findings = missing_files(&[&row.code, &row.tests, &row.scenarios], files);
    for (kind, count) in [
        ("code", row.code.len()),
        ("checker", row.checkers.len() + row.tests.len()),
        ("scenario", row.scenarios.len()),
        ("planted bug", row.bugs.len()),
    ] {
        if count == 0 {
            findings.push(format!("no {kind} is named"));
        }
    }
    for path in &row.code {
        if text(files, path).is_some_and(|text| !ids(text).any(|own| own == id)) {
            findings.push(format!("{path} does not say `{id}`"));
        }
    }
    findings.extend(unknown("checker", &row.checkers, |name| known.checkers.contains(name)));
    findings.extend(unknown("planted bug", &row.bugs, |name| known.bugs.contains(name)));
    findings
}

fn check_promise(promise: &Promise, known: &Known, files: &[SourceFile]) -> Vec<String> {
    let mut findings = missing_files(&[&promise.code, &promise.tests], files);
    if promise.tests.is_empty() {
        findings.push("no test is named".to_owned());
    }
    let bugs = text(files, SERVER_BUGS).unwrap_or_default();
    findings.extend(unknown("guarantee", &promise.rests_on, |id| known.ids.contains(id)));
    findings.extend(unknown("planted bug", &promise.bugs, |name| bugs.contains(&format!("\"{name}\":"))));
    findings
}

fn missing_files(paths: &[&[String]], files: &[SourceFile]) -> Vec<String> {
    unknown("file", &paths.concat(), |path| text(files, path).is_some())
}

fn unknown(kind: &str, names: &[String], exists: impl Fn(&str) -> bool) -> Vec<String> {
    names.iter().filter(|name| !exists(name)).map(|name| format!("there is no {kind} `{name}`")).collect()
}

fn check_the_other_way(rows: &BTreeMap<String, Row>, known: &Known) -> Vec<String> {
    let mut findings = Vec::new();
    for (kind, all, named) in [
        ("guarantee", &known.ids, BTreeSet::from_iter(rows.keys())),
        ("checker", &known.checkers, rows.values().flat_map(|row| &row.checkers).collect()),
        ("planted bug", &known.bugs, rows.values().flat_map(|row| &row.bugs).collect()),
        ("scenario", &known.scenarios, rows.values().flat_map(|row| &row.scenarios).collect()),
    ] {
        let alone = all.iter().filter(|name| !named.contains(name));
        findings.extend(alone.map(|name| format!("{EVIDENCE}: no row has the {kind} {name}")));
    }
    findings
}

/// Returns the guarantee IDs in a text: `G-`, then capital letters or hyphens, with a letter at the end.
fn ids(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("G-").filter_map(|(at, _)| {
        let before = text[..at].chars().next_back();
        if before.is_some_and(|c| c.is_alphanumeric() || c == '-') {
            return None;
        }
        let rest = &text[at..];
        let end = rest.find(|c: char| !c.is_ascii_uppercase() && c != '-').unwrap_or(rest.len());
        Some(rest[..end].trim_end_matches('-')).filter(|id| id.len() > 2)
    })
}

/// Returns the names of invariants in a source text: first arguments of the functions that report a broken
/// invariant, and fields called `invariant`.
fn invariants(text: &str) -> Vec<String> {
    let makers = ["safety(", "liveness(", "crash(", "broken("];
    let arguments = makers.iter().flat_map(|maker| text.split(maker).skip(1)).map(str::trim_start);
    let literals = arguments.filter_map(|rest| rest.strip_prefix('"')?.split('"').next());
    let named =
        literals.filter(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '_'));
    named.map(str::to_owned).chain(quoted_after(text, "invariant: \"")).collect()
}

fn quoted_after(text: &str, start: &str) -> Vec<String> {
    let found = text.split(start).skip(1).filter_map(|rest| rest.split('"').next());
    found.filter(|name| !name.contains(' ')).map(str::to_owned).collect()
}

/// Returns the names in the list that begins with `start`; none if the text has no such list.
fn variants(text: &str, start: &str) -> Vec<String> {
    let Some(body) = text.split(start).nth(1).and_then(|rest| rest.split("\n}").next()) else {
        return Vec::new();
    };
    let lines = body.lines().map(str::trim).filter_map(|line| line.strip_suffix(','));
    lines.filter(|line| line.starts_with(|c: char| c.is_ascii_uppercase())).map(str::to_owned).collect()
}

fn text<'a>(files: &'a [SourceFile], path: &str) -> Option<&'a str> {
    super::docs::find(files, path).map(|file| file.text.as_str())
}
