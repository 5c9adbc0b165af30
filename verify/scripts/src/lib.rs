//! Runner for the scripts in `testdata/`: text files of commands, each with its expected result. `UPDATE=1` rewrites
//! the results; review that diff as a change of behaviour.
//!
//! [`check`] runs all scripts of a folder. The other functions run one script, each in another format. In all of them
//! a line that begins with `#` is a comment.

use std::{fs, path::Path};

/// Runs all scripts in a folder, and compares each with its current results, which `run` returns with the script.
///
/// # Panics
/// If a result differs from the script, or the folder has no scripts.
pub fn check(folder: impl AsRef<Path>, mut run: impl FnMut(&str) -> String) {
    let folder = folder.as_ref();
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("the folder is readable").path()).collect();
    paths.retain(|path| path.is_file());
    paths.sort();
    assert!(!paths.is_empty(), "{} has no scripts", folder.display());
    for path in paths {
        let script = fs::read_to_string(&path).expect("a script is text");
        let actual = run(&script);
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, &actual).expect("it can be written");
        } else {
            assert_eq!(actual, script, "{}; UPDATE=1 accepts", path.display());
        }
    }
}

/// Runs a script in which `----` and the result follow each command, up to an empty line.
pub fn below(script: &str, mut step: impl FnMut(&str) -> String) -> String {
    let mut output = String::new();
    let mut in_result = false;
    for line in script.lines() {
        in_result = in_result && !line.is_empty();
        if in_result || line == "----" {
            in_result = true;
            continue;
        }
        output += &format!("{line}\n");
        if !line.is_empty() && !line.starts_with('#') {
            output += &format!("----\n{}\n", step(line));
        }
    }
    output
}

/// Runs a script in which the result follows each command on the same line, after ` -> `. A command may have none.
pub fn beside(script: &str, mut step: impl FnMut(&str) -> Option<String>) -> String {
    let mut output = String::new();
    for line in script.lines() {
        let command = line.split(" -> ").next().unwrap_or_default();
        output += command;
        if !command.is_empty() && !command.starts_with('#') {
            output += &step(command).map_or(String::new(), |result| format!(" -> {result}"));
        }
        output += "\n";
    }
    output
}

/// Runs a script of cases that empty lines separate. `----` and one result follow all lines of a case.
pub fn cases(script: &str, mut run: impl FnMut(&[&str]) -> String) -> String {
    let mut output = String::new();
    for case in script.split("\n\n") {
        let lines: Vec<&str> = case.trim().lines().take_while(|line| *line != "----").collect();
        output += &format!("{}\n----\n{}\n\n", lines.join("\n"), run(&lines).trim_end());
    }
    output.trim_end().to_owned() + "\n"
}

/// The line of a page below which everything is generated.
const GENERATED: &str = "<!-- UPDATE=1 cargo test generates the rest of this page. -->\n";

/// Compares the generated part of a manual's page with `text`. The path starts at the repository's root.
///
/// # Panics
/// If they differ, and `UPDATE` is not set.
pub fn check_page(page: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    let written = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{page}: {error}"));
    let (prose, _) = written.split_once(GENERATED).unwrap_or_else(|| panic!("{page} lacks {GENERATED}"));
    let current = format!("{prose}{GENERATED}\n{text}");
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, current).expect("it can be written");
    } else {
        assert!(written == current, "{page} differs from the code; UPDATE=1 writes it again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_written_where_the_format_has_them() {
        let shout = |line: &str| line.to_uppercase();
        let script = "# Notes.\na\n----\nold\nresult\n\nb\n";
        assert_eq!(below(script, shout), "# Notes.\na\n----\nA\n\nb\n----\nB\n");
        let quiet = |line: &str| (line != "b").then(|| shout(line));
        assert_eq!(beside("# Notes.\na -> old\n\nb -> old\n", quiet), "# Notes.\na -> A\n\nb\n");
        let joined = |lines: &[&str]| lines.concat();
        assert_eq!(cases("a\nb\n----\nold\n\nc\n", joined), "a\nb\n----\nab\n\nc\n----\nc\n");
    }
}
