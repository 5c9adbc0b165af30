//! Checks the layout of the source tree: files are small, begin with a comment that says what they are, and contain
//! no leftovers.

use super::SourceFile;

/// Largest number of lines in a source file. Split a longer file by subject.
const LINES_MAX: usize = 600;

const LEFTOVERS: &[&str] = &["TODO", "FIXME", "XXX", "todo!(", "unimplemented!(", "dbg!(", "#[ignore"];

/// File names that do not describe their content.
const EMPTY_NAMES: &[&str] = &["utils.rs", "util.rs", "common.rs", "helpers.rs", "misc.rs"];

/// Checks size and name of every source file.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| is_source(file)) {
        let path = &file.path;
        let lines = file.text.lines().count();
        if lines > LINES_MAX {
            findings.push(format!("{path}: {lines} lines; split it by meaning (limit {LINES_MAX})"));
        }
        let name = path.rsplit('/').next().unwrap_or(path);
        if EMPTY_NAMES.contains(&name) {
            findings.push(format!("{path}: the name does not say what is inside"));
        }
        if file.is_rust() && !file.text.starts_with("//!") {
            findings.push(format!("{path}: begins without //! saying what it is"));
        }
        if path.starts_with("xtask/src/tidy/") {
            continue;
        }
        for (number, line) in file.text.lines().enumerate() {
            for leftover in LEFTOVERS.iter().filter(|leftover| line.contains(**leftover)) {
                findings.push(format!("{path}:{}: {leftover}", number + 1));
            }
        }
    }
    findings
}

fn is_source(file: &SourceFile) -> bool {
    let is_generated = file.path.contains("/generated/");
    !is_generated
        && [".rs", ".py", ".sh", ".js", ".ts", ".go", ".css"].iter().any(|end| file.path.ends_with(end))
}
