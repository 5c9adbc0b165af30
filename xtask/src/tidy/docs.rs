//! Checks that the documentation is complete: every error code has a page, every dependency has a reason, every
//! relative link leads to an existing file and heading, and no table was wrapped like a paragraph.

use std::collections::{BTreeMap, BTreeSet};

use super::SourceFile;

/// The manual's table of contents.
pub const SUMMARY: &str = "docs/SUMMARY.md";
const ERRORS: &str = "core/types/src/error.rs";
const DEPENDENCIES: &str = "DEPENDENCIES.md";

/// Checks the documentation against the source tree.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut findings = check_error_pages(files);
    findings.extend(check_dependencies(files));
    findings.extend(check_links(files));
    findings.extend(check_tables(files));
    findings
}

/// Returns the file with this path.
pub fn find<'a>(files: &'a [SourceFile], path: &str) -> Option<&'a SourceFile> {
    files.iter().find(|file| file.path == path)
}

/// Checks that the contents list every page below `docs/`. A node serves only the listed pages.
pub fn check_contents(files: &[SourceFile]) -> Vec<String> {
    let contents = find(files, SUMMARY).map_or("", |file| file.text.as_str());
    let listed: BTreeSet<String> = links(contents).map(|link| resolve("docs", link)).collect();
    let pages = files.iter().filter(|file| file.path.starts_with("docs/") && file.path.ends_with(".md"));
    let unlisted = pages.filter(|page| page.path != SUMMARY && !listed.contains(&page.path));
    unlisted.map(|page| format!("{SUMMARY}: no line for {}", page.path)).collect()
}

fn check_error_pages(files: &[SourceFile]) -> Vec<String> {
    let Some(errors) = find(files, ERRORS) else { return vec![format!("{ERRORS} is missing")] };
    let arms = errors.text.lines().filter_map(|line| line.trim().strip_prefix("ErrorCode::"));
    let names = arms.filter_map(|arm| arm.split("=> \"").nth(1)?.split('"').next());
    names
        .map(|name| format!("docs/reference/errors/{name}.md"))
        .filter(|page| find(files, page).is_none())
        .map(|page| format!("{page} is missing: every error code has a page"))
        .collect()
}

fn check_dependencies(files: &[SourceFile]) -> Vec<String> {
    let Some(manifest) = find(files, "Cargo.toml") else { return vec!["Cargo.toml is missing".into()] };
    let reasons = find(files, DEPENDENCIES).map_or("", |file| file.text.as_str());
    let section = manifest.text.split("[workspace.dependencies]").nth(1).unwrap_or_default();
    let section = section.split("\n[").next().unwrap_or_default();
    let declared = section.lines().filter(|line| line.contains('=') && !line.contains("path ="));
    declared
        .filter_map(|line| line.split('=').next())
        .map(str::trim)
        .filter(|name| !reasons.contains(&format!("`{name}`")))
        .map(|name| format!("{DEPENDENCIES}: `{name}` has no line saying why it is there"))
        .collect()
}

fn check_tables(files: &[SourceFile]) -> Vec<String> {
    let is_wrapped = |line: &str| line.contains("|---") && line.contains(char::is_alphabetic);
    let pages = files.iter().filter(|file| file.path.ends_with(".md") && file.text.lines().any(is_wrapped));
    pages.map(|page| format!("{}: a table has several rows in one line", page.path)).collect()
}

fn check_links(files: &[SourceFile]) -> Vec<String> {
    let known: BTreeSet<&str> = files.iter().map(|file| file.path.as_str()).collect();
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors: BTreeMap<&str, BTreeSet<String>> =
        pages().map(|page| (page.path.as_str(), anchors(&page.text))).collect();
    let mut findings = Vec::new();
    for file in pages() {
        let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        for (link, anchor) in anchored(&file.text) {
            let target = if link.is_empty() { file.path.clone() } else { resolve(folder, link) };
            if anchors.get(target.as_str()).is_some_and(|anchors| !anchors.contains(anchor)) {
                findings.push(format!("{}: {target} has no heading #{anchor}", file.path));
            }
        }
        for link in links(&file.text) {
            let target = resolve(folder, link);
            let is_folder = known.iter().any(|path| path.starts_with(&format!("{target}/")));
            if !known.contains(target.as_str()) && !is_folder {
                findings.push(format!("{}: link to {link}, which is not there", file.path));
            }
        }
    }
    findings
}

/// Returns the possible targets of links within a page: its headings with GitHub's names, and explicit anchors.
fn anchors(text: &str) -> BTreeSet<String> {
    // Every second part is a code block.
    let prose = text.split("\n```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
    });
    let own = text.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next());
    headings.chain(own.map(str::to_owned)).collect()
}

/// Returns the relative links to headings: the page (empty for the same page) and the heading.
fn anchored(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
    links.filter(|link| !link.contains("://")).filter_map(|link| link.split_once('#'))
}

/// Returns the targets of relative Markdown links, without fragments. A call such as `f[T](x)` in a block of code is
/// no link.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(|prose| prose.split("](").skip(1)).filter_map(|rest| {
        let target = rest.split([')', '#', ' ']).next().unwrap_or_default();
        let relative = !target.is_empty() && !target.contains("://") && !target.starts_with('/');
        relative.then_some(target)
    })
}

/// Resolves a relative link to a path from the repository's root.
fn resolve(folder: &str, link: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in link.split('/') {
        match part {
            "." | "" => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}
