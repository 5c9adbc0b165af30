//! Checks that lists of names which stand in several places are complete in each of them: the fields of receipts and
//! contracts, and error codes.

use super::SourceFile;

/// Part of a file.
struct Part {
    path: &'static str,
    /// The texts before and after the part. An empty end stands for the end of the file.
    between: (&'static str, &'static str),
    /// Form of an entry, with `*` in the place of its name. In a copy, ` or ` separates alternatives.
    form: &'static str,
}

const fn part(path: &'static str, start: &'static str, end: &'static str, form: &'static str) -> Part {
    Part { path, between: (start, end), form }
}

/// A list with its copies.
struct List {
    /// An entry, for findings.
    entry: &'static str,
    source: Part,
    copies: &'static [Part],
}

const LISTS: [List; 3] = [
    List {
        entry: "the field of receipts",
        source: part("core/types/src/receipt.rs", "pub struct Receipt {", "\n}", "\n    pub *: "),
        copies: &[
            part("shell/api-types/src/receipt.rs", "pub struct Receipt {", "\n}", "\n    pub *: "),
            part(
                "clients/python/src/quorate/_models/receipt.py",
                "class Receipt:",
                "    def parse",
                "\n    *: ",
            ),
            part("clients/python/src/quorate/_models/receipt.py", "return cls(", "", "\n            *="),
            part("clients/typescript/src/receipt.ts", "interface Receipt {", "\n}", "\n  *: or \n  *?:"),
            part("clients/go/receipt.go", "type Receipt struct {", "\n}", "json:\"*\" or json:\"*,"),
            part("tools/check/src/receipt.rs", "pub struct Receipt {", "\n}", "\n    pub *: "),
            part("docs/reference/history-format.md", "[`Quorate-Receipt`]", "\n\n", "`*`"),
            part("docs/concepts/receipts.md", "\n| field | states", "\n\n", "`*"),
        ],
    },
    List {
        entry: "the field of contracts",
        source: part("core/types/src/contract/fields.rs", "\ncontract! {", "\n}", "\n    *: "),
        copies: &[
            part(
                "shell/api-types/src/keyspaces.rs",
                "pub struct Contract {",
                "\npub struct ",
                "\n    pub *: or [\"properties\"][\"*\"]",
            ),
            part("docs/concepts/contracts.md", "\n## Fields", "\n## ", "\n| `*` | "),
        ],
    },
    List {
        entry: "the error code",
        source: part("core/types/src/error.rs", "fn name(", "\n    }\n", " => \"*\","),
        copies: &[
            part("shell/client/src/error.rs", "\ncodes! {", "\n}", " = \"*\","),
            part("clients/typescript/src/errors.ts", "export type Code =", ";", "'*'"),
            part("clients/go/errors.go", "\nconst (", "\n)", " = \"*\""),
        ],
    },
];

/// Compares each list with its copies.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut findings = Vec::new();
    for List { entry, source, copies } in &LISTS {
        let names = text_of(files, source).map(|text| names(text, source.form)).unwrap_or_default();
        if names.is_empty() {
            findings.push(format!("{}: `{}` begins no list", source.path, source.between.0.trim()));
        }
        for copy in *copies {
            let Some(text) = text_of(files, copy) else {
                findings.push(format!("{}: `{}` is not there", copy.path, copy.between.0.trim()));
                continue;
            };
            let has =
                |name: &str| copy.form.split(" or ").any(|form| text.contains(&form.replace('*', name)));
            let missing = names.iter().filter(|name| !has(name));
            findings.extend(missing.map(|name| format!("{}: {entry} `{name}` is missing", copy.path)));
        }
    }
    findings
}

fn text_of<'a>(files: &'a [SourceFile], part: &Part) -> Option<&'a str> {
    let text = &files.iter().find(|file| file.path == part.path)?.text;
    let (start, end) = part.between;
    let (_, rest) = text.split_once(start)?;
    if end.is_empty() { Some(rest) } else { rest.split(end).next() }
}

/// Returns the names in a list whose entries have this form.
fn names<'a>(text: &'a str, form: &str) -> Vec<&'a str> {
    let (before, after) = form.split_once('*').expect("a form has a place for the name");
    let entries = text.split(before).skip(1).filter_map(|rest| rest.split_once(after));
    let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    entries.map(|(name, _)| name).filter(is_name).collect()
}
