//! Checks that the page of metrics lists every metric that the server registers, and no others.

use std::collections::BTreeSet;

use super::SourceFile;

const PAGE: &str = "docs/reference/metrics.md";
/// Prefixes of names that are registered in full. All others get the prefix `quorate_`.
const FULL_NAMES: [&str; 3] = ["etcd_", "grpc_", "process_"];

/// Compares the page with the sources, and the metrics named on other pages with the page.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let Some(page) = files.iter().find(|file| file.path == PAGE) else {
        return vec![format!("{PAGE} is missing")];
    };
    let sources = files.iter().filter(|file| registers_metrics(&file.path));
    let registered: BTreeSet<String> = sources.flat_map(|file| registered(&file.text)).collect();
    let listed: BTreeSet<&str> = page.text.lines().filter_map(listed).collect();
    let missing = registered.iter().filter(|name| !listed.iter().any(|row| is_of(row, name)));
    let mut findings: Vec<String> =
        missing.map(|name| format!("{PAGE}: no row for the metric {name}")).collect();
    let unknown = listed.iter().filter(|row| !registered.iter().any(|name| is_of(row, name)));
    findings.extend(unknown.map(|row| format!("{PAGE}: {row} is not registered in a module `metrics`")));
    for file in files.iter().filter(|file| file.path.starts_with("docs/")) {
        let unknown = mentioned(&file.text).filter(|name| !listed.contains(name));
        findings.extend(unknown.map(|name| format!("{}: {PAGE} has no metric {name}", file.path)));
    }
    findings
}

/// Whether a file is in a module `metrics` of the shell. The peer transport's module has only plain counters.
fn registers_metrics(path: &str) -> bool {
    path.starts_with("shell/") && path.contains("/metrics") && !path.contains("/peer/")
}

/// Returns the metric in a row of the table.
fn listed(line: &str) -> Option<&str> {
    line.strip_prefix("| `")?.split('`').next().filter(|name| name.contains('_'))
}

/// Returns Quorate's own metrics that a page names.
fn mentioned(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("quorate_") && !word.ends_with('_'))
}

/// Whether a name in the response of `/metrics` belongs to the metric registered as `registered`.
fn is_of(row: &str, registered: &str) -> bool {
    let rest = row.strip_prefix(registered).map(|rest| rest.strip_suffix("_total").unwrap_or(rest));
    rest.is_some_and(|unit| ["", "_bytes", "_seconds"].contains(&unit))
}

/// Returns the names of metrics in a source: literals of lower-case words that a help text follows, or the variable
/// with that text.
fn registered(text: &str) -> Vec<String> {
    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n");
    let parts: Vec<&str> = code.split('"').collect();
    let mut names = Vec::new();
    for (at, literal) in parts.iter().enumerate().skip(1).step_by(2) {
        let is_name = literal.contains(|c: char| c.is_ascii_lowercase())
            && literal.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        let Some(rest) = parts.get(at + 1).and_then(|rest| rest.strip_prefix(',')) else { continue };
        let help_follows = match rest.trim() {
            "" => parts
                .get(at + 2)
                .is_some_and(|help| help.contains(' ') || help.starts_with(char::is_uppercase)),
            rest => rest.trim_start_matches(|c: char| c.is_ascii_lowercase()).starts_with(','),
        };
        if is_name && help_follows {
            let is_full = FULL_NAMES.iter().any(|prefix| literal.starts_with(prefix));
            names.push(if is_full { (*literal).to_owned() } else { format!("quorate_{literal}") });
        }
    }
    names
}
