//! The checks. Each is a pure function over the files that were read, so that tests can pass it a broken tree.

use std::{path::Path, process::Command};

mod builds;
mod defaults;
mod directions;
mod docs;
mod exclusions;
mod floors;
mod guarantees;
mod layout;
pub mod limits;
mod lists;
mod marks;
mod metrics;
mod rules;
#[cfg(test)]
mod tests;

/// A tracked file.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// Path from the repository's root, with `/`.
    pub path: String,
    /// Text of the file; empty for a binary file, such as a picture that a page links to.
    pub text: String,
}

impl SourceFile {
    fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Whether the file is built only for tests.
    fn is_test(&self) -> bool {
        self.path.contains("/tests/") || self.path.ends_with("/tests.rs") || self.path.contains("_tests.rs")
    }
}

/// Runs every check on the repository at `root`.
///
/// # Errors
/// If git or cargo cannot be run, or a file cannot be read.
pub fn run(root: &Path) -> Result<Vec<String>, String> {
    let files = tracked(root)?;
    // Libraries have further dependencies for platforms such as WebAssembly, for which Quorate is not built.
    let query =
        ["metadata", "--format-version=1", "--locked", "--all-features", "--filter-platform=host-tuple"];
    let metadata = output(root, "cargo", &query)?;
    let metadata = serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let mut findings = layout::check(&files);
    findings.extend(rules::check_sources(&files));
    findings.extend(rules::check_dependencies(&metadata));
    findings.extend(directions::check_crates(&metadata));
    findings.extend(directions::check_modules(&files));
    findings.extend(floors::check(&files));
    findings.extend(docs::check(&files));
    findings.extend(docs::check_contents(&files));
    findings.extend(exclusions::check(&files));
    findings.extend(marks::check(&files));
    findings.extend(metrics::check(&files));
    findings.extend(defaults::check(&files));
    findings.extend(guarantees::check(&files));
    findings.extend(limits::check(&files));
    findings.extend(lists::check(&files));
    let tree = |scope| output(root, "cargo", &[&builds::TREE[..], &[scope]].concat());
    findings.extend(builds::check_features(&tree("--edges=no-dev")?, &tree("--workspace")?));
    findings.extend(builds::check_unused_tests(&files));
    findings.sort();
    Ok(findings)
}

/// Reads the files that git tracks or would track.
pub fn tracked(root: &Path) -> Result<Vec<SourceFile>, String> {
    let listed = output(root, "git", &["ls-files", "--cached", "--others", "--exclude-standard"])?;
    let mut files = Vec::new();
    for path in listed.lines() {
        // A deleted file that is not yet committed is missing.
        if let Ok(bytes) = std::fs::read(root.join(path)) {
            let text = String::from_utf8(bytes).unwrap_or_default();
            files.push(SourceFile { path: path.to_string(), text });
        }
    }
    Ok(files)
}

fn output(root: &Path, program: &str, arguments: &[&str]) -> Result<String, String> {
    let ran = Command::new(program).args(arguments).current_dir(root).output();
    let ran = ran.map_err(|error| format!("{program}: {error}"))?;
    if !ran.status.success() {
        return Err(format!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&ran.stderr)));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}
