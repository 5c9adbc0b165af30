//! Rewrites the parts of RE2's syntax that `regex-automata` lacks, or reads differently. Mistakes stay in the text, so
//! that the library reports them.

/// The Unicode classes that have characters of topics' names, with those characters.
const CLASSES: [(&str, &str); 12] = [
    ("Any", r"\x00-\xff"),
    ("Common", r"0-9._\-"),
    ("L", "a-zA-Z"),
    ("Latin", "a-zA-Z"),
    ("Ll", "a-z"),
    ("Lu", "A-Z"),
    ("N", "0-9"),
    ("Nd", "0-9"),
    ("P", r"._\-"),
    ("Pc", "_"),
    ("Pd", r"\-"),
    ("Po", "."),
];

/// A character, or an escape.
enum Item {
    Literal(char),
    /// A class or an assertion, in the library's syntax.
    Other(String),
}

pub(super) fn translate(mut rest: &str) -> String {
    let mut out = String::new();
    loop {
        if skip(&mut rest, r"\Q") {
            let quoted;
            (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            out.extend(quoted.chars().map(literal));
            continue;
        }
        match next(&mut rest) {
            None => return out,
            Some('[') => class(&mut rest, &mut out),
            Some('{') if !begins_with_count(rest) => out.push_str(r"\{"),
            Some('\\') => match escape(&mut rest) {
                Item::Literal(character) => out.push_str(&literal(character)),
                Item::Other(text) => out.push_str(&text),
            },
            Some(other) => out.push(other),
        }
    }
}

/// Translates a class after its `[`. RE2 has neither nested classes nor operators in them, and a hyphen makes a range
/// only after a single character.
fn class(rest: &mut &str, out: &mut String) {
    out.push_str(if skip(rest, "^") { "[^" } else { "[" });
    // A class consists of bytes. No topic's name has a character from U+007F on.
    let text = |item| match item {
        Item::Literal(character) => literal(character.min('\x7f')),
        Item::Other(text) => text,
    };
    while let Some(item) = class_item(rest) {
        let is_range = matches!(item, Item::Literal(_)) && !rest.starts_with("-]") && skip(rest, "-");
        out.push_str(&text(item));
        if is_range {
            out.push('-');
            out.extend(class_item(rest).map(text));
        }
        if skip(rest, "]") {
            return out.push(']');
        }
    }
}

fn class_item(rest: &mut &str) -> Option<Item> {
    if let Some((name, after)) = rest.strip_prefix("[:").and_then(|inner| inner.split_once(":]")) {
        *rest = after;
        return Some(Item::Other(format!("[:{name}:]")));
    }
    Some(match next(rest)? {
        '\\' => escape(rest),
        other => Item::Literal(other),
    })
}

/// Reads an escape after its backslash.
fn escape(rest: &mut &str) -> Item {
    let whole = *rest;
    let coded = |digits, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?).map(Item::Literal);
    let octal_digits = whole.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
    let known = next(rest).and_then(|first| match first {
        // Another single digit would be a backreference.
        _ if first == '0' || octal_digits > 1 => {
            *rest = &whole[octal_digits..];
            coded(&whole[..octal_digits], 8)
        }
        'x' => coded(argument(rest, 2)?, 16),
        'p' | 'P' => {
            let mut name = argument(rest, 1)?;
            let negation = if skip(&mut name, "^") == (first == 'P') { "" } else { "^" };
            let (_, members) = CLASSES.iter().find(|(known, _)| *known == name)?;
            Some(Item::Other(format!("[{negation}{members}]")))
        }
        _ if first.is_ascii_alphanumeric() => {
            "atnvfr".find(first).map(|at| Item::Literal(b"\x07\t\n\x0b\x0c\r"[at].into()))
        }
        _ => Some(Item::Literal(first)),
    });
    known.unwrap_or_else(|| Item::Other(format!("\\{}", &whole[..whole.len() - rest.len()])))
}

/// Reads a text in braces, or else this number of bytes.
fn argument<'a>(rest: &mut &'a str, bytes: usize) -> Option<&'a str> {
    let (argument, after) =
        if skip(rest, "{") { rest.split_once('}')? } else { rest.split_at_checked(bytes)? };
    *rest = after;
    Some(argument)
}

/// Whether the text after a `{` makes it a repetition.
fn begins_with_count(rest: &str) -> bool {
    rest.split_once('}').is_some_and(|(count, _)| {
        let (least, most) = count.split_once(',').unwrap_or((count, ""));
        !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
    })
}

fn literal(character: char) -> String {
    if character.is_ascii() { format!(r"\x{:02x}", u32::from(character)) } else { character.to_string() }
}

fn next(rest: &mut &str) -> Option<char> {
    let first = rest.chars().next()?;
    *rest = &rest[first.len_utf8()..];
    Some(first)
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).inspect(|after| *rest = after).is_some()
}
