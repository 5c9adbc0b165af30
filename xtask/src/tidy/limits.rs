//! Writes the values on the page of limits from the constants in the sources, and checks that the page is current.
//!
//! A value's cell ends with `<!-- NAME -->`. The constant is found by its name, so its file may move. Among constants
//! of the same name, those in a file `limits.rs` win, and `<!-- NAME: WORDS -->` selects those whose comment has these
//! words. The selected constants must be equal.

use std::collections::BTreeSet;

use super::{SourceFile, defaults::grouped};

/// Path of the page.
pub const PAGE: &str = "docs/reference/limits.md";
/// Longest chain of constants that refer to each other. It ends a cycle.
const DEPTH_MAX: usize = 8;

/// Compares the page with the sources.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    match page(files) {
        Ok(page) if files.iter().any(|file| file.path == PAGE && file.text == page) => Vec::new(),
        Ok(_) => vec![format!("{PAGE}: a value differs from its constant; run `cargo xtask limits`")],
        Err(error) => vec![error],
    }
}

/// Returns the page with the values of the sources.
pub fn page(files: &[SourceFile]) -> Result<String, String> {
    let page = files.iter().find(|file| file.path == PAGE).ok_or(format!("{PAGE} is missing"))?;
    let constants: Vec<Constant<'_>> =
        files.iter().filter(|file| is_product(file)).flat_map(constants).collect();
    let line = |line: &str| {
        let Some((cells, mark)) = line.strip_suffix(" --> |").and_then(|row| row.split_once(" <!-- ")) else {
            return Ok(format!("{line}\n"));
        };
        let label = cells.rsplit_once(" | ").map_or(cells, |(label, _)| label);
        let (name, words) = mark.split_once(": ").unwrap_or((mark, ""));
        let value =
            value(&constants, name, words, 0).map_err(|error| format!("{PAGE}: <!-- {mark} -->: {error}"))?;
        Ok(format!("{label} | {} <!-- {mark} --> |\n", shown(name, value)))
    };
    page.text.lines().map(line).collect()
}

fn is_product(file: &SourceFile) -> bool {
    file.is_rust() && !file.is_test() && ["core/", "shell/"].iter().any(|top| file.path.starts_with(top))
}

struct Constant<'a> {
    path: &'a str,
    name: &'a str,
    comment: String,
    expression: &'a str,
}

/// Returns the constants that a file defines on one line each.
fn constants(file: &SourceFile) -> Vec<Constant<'_>> {
    let (mut found, mut comment) = (Vec::new(), String::new());
    for line in file.text.lines() {
        if let Some(text) = line.strip_prefix("///") {
            comment += text;
            continue;
        }
        let comment = std::mem::take(&mut comment);
        if let Some((_, rest)) = line.strip_suffix(';').and_then(|line| line.split_once("const "))
            && let Some((name, rest)) = rest.split_once(": ")
            && let Some((_, expression)) = rest.split_once(" = ")
        {
            found.push(Constant { path: &file.path, name, comment, expression });
        }
    }
    found
}

fn value(all: &[Constant<'_>], name: &str, words: &str, depth: usize) -> Result<i64, String> {
    let mut found: Vec<_> =
        all.iter().filter(|one| one.name == name && one.comment.contains(words)).collect();
    if found.iter().any(|one| one.path.ends_with("/limits.rs")) {
        found.retain(|one| one.path.ends_with("/limits.rs"));
    }
    let values: BTreeSet<i64> =
        found.iter().map(|one| evaluate(all, one.expression, depth)).collect::<Result<_, _>>()?;
    match values.first() {
        Some(value) if values.len() == 1 => Ok(*value),
        Some(_) => {
            Err(format!("{name} has the values {values:?}; add words of the right constant's comment"))
        }
        None => Err(format!("no constant {name} matches")),
    }
}

/// Evaluates numbers and constants with the operators `<<`, `+`, `-` and `*`.
fn evaluate(all: &[Constant<'_>], text: &str, depth: usize) -> Result<i64, String> {
    type Operator = fn(i64, i64) -> i64;
    let loosest_first: [(&str, Operator); 4] =
        [(" << ", |a, b| a << b), (" + ", |a, b| a + b), (" - ", |a, b| a - b), (" * ", |a, b| a * b)];
    if depth > DEPTH_MAX || text.contains(['(', '/']) {
        return Err(format!("`{text}` cannot be evaluated"));
    }
    for (sign, apply) in loosest_first {
        if let Some((left, right)) = text.rsplit_once(sign) {
            return Ok(apply(evaluate(all, left, depth)?, evaluate(all, right, depth)?));
        }
    }
    let operand = text.split_once(" as ").map_or(text, |(operand, _)| operand);
    let name = operand.rsplit_once("::").map_or(operand, |(_, name)| name);
    operand.replace('_', "").parse().or_else(|_| value(all, name, "", depth + 1))
}

/// Formats a value in the largest unit that shows it exactly, with halves.
fn shown(name: &str, value: i64) -> String {
    let has = |unit| name.split('_').any(|word| word == unit);
    let value = if has("S") { value * 1_000 } else { value };
    let units: &[(i64, &str)] = if has("BYTES") {
        &[(1 << 20, " MiB"), (1 << 10, " KiB"), (1, " bytes")]
    } else if has("MS") || has("S") {
        &[(86_400_000, " days"), (3_600_000, " h"), (60_000, " min"), (1_000, " s"), (1, " ms")]
    } else {
        &[]
    };
    let (size, unit) =
        units.iter().find(|(size, _)| value >= *size && 2 * value % size == 0).unwrap_or(&(1, ""));
    format!("{}{}{unit}", grouped(value / size), if value % size == 0 { "" } else { ".5" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(cell: &str, sources: &[(&str, &str)]) -> String {
        let row = format!("| value | {cell} |\n");
        let files = sources.iter().copied().chain([(PAGE, row.as_str())]);
        check(
            &files
                .map(|(path, text)| SourceFile { path: path.into(), text: text.into() })
                .collect::<Vec<_>>(),
        )
        .concat()
    }

    #[test]
    fn a_stale_missing_or_ambiguous_limit_is_found() {
        let large =
            ("core/a.rs", "const K: u8 = 1 << 10;\n/// Large.\npub const X_BYTES: u64 = 1_537 * a::K - K;");
        let small = ("shell/b.rs", "const X_BYTES: u64 = 4_000;");
        assert_eq!(findings("1.5 MiB <!-- X_BYTES -->", &[large]), "");
        assert_eq!(findings("4,000 bytes <!-- X_BYTES -->", &[small]), "");
        assert_eq!(findings("1.5 MiB <!-- X_BYTES: Large -->", &[large, small]), "");
        assert!(findings("1.5 MiB <!-- X_BYTES -->", &[small]).contains("differs"));
        assert!(findings("1.5 MiB <!-- X_BYTES -->", &[large, small]).contains("has the values"));
        assert!(findings("1.5 MiB <!-- X_BYTES -->", &[]).contains("no constant"));
        assert!(findings("1 <!-- X -->", &[("core/a.rs", "const X: u8 = b::X;")]).contains("evaluated"));
    }
}
