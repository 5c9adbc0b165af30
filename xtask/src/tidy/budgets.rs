//! Checks that each part of the manual stays within its budget of words.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{
    SourceFile,
    docs::{SUMMARY, find, links, resolve},
};

const BUDGETS: &str = "docs/budgets.toml";

#[derive(Deserialize)]
struct Budgets {
    parts: Vec<Part>,
}

/// A part of the manual.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    pub name: String,
    /// Headings of the table of contents. By default, the name is the only heading.
    headings: Option<Vec<String>>,
    pub words_max: usize,
}

/// Returns each part with its number of words, or an error unless every page is in exactly one part.
pub fn count(files: &[SourceFile]) -> Result<Vec<(Part, usize)>, String> {
    let text = |path: &str| find(files, path).map_or("", |file| file.text.as_str());
    let Budgets { parts } = toml::from_str(text(BUDGETS)).map_err(|error| format!("{BUDGETS}: {error}"))?;
    let (mut counts, mut counted) = (Vec::new(), BTreeSet::from([SUMMARY.to_owned()]));
    for part in parts {
        let headings = part.headings.as_deref().unwrap_or(std::slice::from_ref(&part.name));
        let is_own = |section: &&str| headings.iter().any(|heading| section.lines().next() == Some(heading));
        let mut words = 0;
        for section in text(SUMMARY).split("\n# ").filter(is_own) {
            for page in links(section).map(|link| resolve("docs", link)) {
                words += text(&page).split_whitespace().count();
                if let Some(page) = counted.replace(page) {
                    return Err(format!("{SUMMARY}: {page} is listed twice"));
                }
            }
        }
        counts.push((part, words));
    }
    match files.iter().find(|file| file.path.ends_with(".md") && !counted.contains(&file.path)) {
        Some(page) => Err(format!("{SUMMARY}: no line for {} in a part of {BUDGETS}", page.path)),
        None => Ok(counts),
    }
}

/// Compares the parts with their budgets.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let excess = |(Part { name, words_max, .. }, words)| {
        (words > words_max).then(|| format!("{BUDGETS}: {name} has {words} words; shorten it to {words_max}"))
    };
    count(files).map_or_else(|error| vec![error], |counts| counts.into_iter().filter_map(excess).collect())
}
