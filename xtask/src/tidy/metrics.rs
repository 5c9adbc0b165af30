//! Checks that the manual names only metrics that exist. The page of metrics is generated from a running server.

use std::collections::BTreeSet;

use super::{SourceFile, docs::find};

const PAGE: &str = "docs/reference/metrics.md";
/// The Python client's fixtures for pytest, whose names look like metrics.
const FIXTURES: [&str; 2] = ["quorate_keyspace", "quorate_server"];

/// Compares the metrics that other pages name with the page of metrics.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let Some(page) = find(files, PAGE) else { return vec![format!("{PAGE} is missing")] };
    let listed: BTreeSet<&str> = mentioned(&page.text).collect();
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.path.starts_with("docs/")) {
        let unknown = mentioned(&file.text).filter(|name| !listed.contains(name));
        findings.extend(unknown.map(|name| format!("{}: {PAGE} has no metric {name}", file.path)));
    }
    findings
}

/// Returns Quorate's own metrics that a page names.
fn mentioned(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("quorate_") && !word.ends_with('_') && !FIXTURES.contains(word))
}
