//! Checks that the tests reuse the build of `cargo run`, and that a manifest turns off only tests that do not exist.

use std::collections::BTreeSet;

use super::SourceFile;

/// Arguments of Cargo that print each crate of the default build with its features.
pub const TREE: [&str; 4] = ["tree", "--locked", "--prefix=none", "--format={p} with the features [{f}]"];

/// Compares the crates of the binary with those of all tests, both as [`TREE`] prints them.
pub fn check_features(binary: &str, tests: &str) -> Vec<String> {
    let [binary, tests] = [binary, tests]
        .map(|tree| tree.lines().map(|line| line.trim_end_matches(" (*)")).collect::<BTreeSet<_>>());
    let finding =
        |name| format!("shell/cli/Cargo.toml: the tests cannot reuse {name}; turn on their features here");
    binary.difference(&tests).map(finding).collect()
}

/// Finds unit tests and examples in libraries whose manifest does not run them.
pub fn check_unused_tests(files: &[SourceFile]) -> Vec<String> {
    let mut findings = Vec::new();
    for manifest in files {
        let Some(folder) = manifest.path.strip_suffix("Cargo.toml") else { continue };
        let Some(library) = manifest.text.split("\n\n").find(|table| table.starts_with("[lib]")) else {
            continue;
        };
        let sources = format!("{folder}src/");
        for file in files.iter().filter(|file| file.is_rust() && file.path.starts_with(&sources)) {
            let has_example = file.text.split("```").skip(1).step_by(2).any(|block| {
                ["\n", "rust", "no_run", "compile_fail", "should_panic"]
                    .iter()
                    .any(|tag| block.starts_with(tag))
                    && block.lines().skip(1).all(|line| line.trim_start().starts_with("//"))
            });
            for (setting, exists) in
                [("test = false", file.text.contains("#[cfg(test)]")), ("doctest = false", has_example)]
            {
                if exists && library.lines().any(|line| line == setting) {
                    findings.push(format!(
                        "{}: its tests never run; remove `{setting}` from {}",
                        file.path, manifest.path
                    ));
                }
            }
        }
    }
    findings
}
