//! Patterns of keys: `*`, `?`, `[a-z]`, `[^a]`, and a backslash that escapes the next character.

/// Whether a name matches a pattern. The time is at most proportional to the product of their lengths.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let (mut pattern, mut name) = (pattern, name);
    // State of the last star: the pattern after it, and the last position in the name that was tried.
    let mut again: Option<(&[u8], &[u8])> = None;
    loop {
        let step = match pattern.first() {
            Some(b'*') => {
                pattern = &pattern[1..];
                if pattern.is_empty() {
                    return true;
                }
                again = Some((pattern, name));
                continue;
            }
            None if name.is_empty() => return true,
            None => None,
            Some(_) => name.first().and_then(|byte| one(pattern, *byte)),
        };
        match (step, again) {
            (Some(rest), _) => (pattern, name) = (rest, &name[1..]),
            (None, Some((after_star, tried))) if !tried.is_empty() => {
                again = Some((after_star, &tried[1..]));
                (pattern, name) = (after_star, &tried[1..]);
            }
            (None, _) => return false,
        }
    }
}

/// Common prefix of all names that match a pattern.
pub fn prefix(pattern: &[u8]) -> &[u8] {
    let end = pattern.iter().position(|byte| b"*?[\\".contains(byte));
    &pattern[..end.unwrap_or(pattern.len())]
}

/// The rest of a pattern after the element that matches this byte.
fn one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'\\', escaped, rest @ ..] => (*escaped == byte).then_some(rest),
        [b'[', class @ ..] => {
            let (rest, within) = of_class(class, byte);
            within.then_some(rest)
        }
        [plain, rest @ ..] => (*plain == byte).then_some(rest),
        [] => None,
    }
}

/// Whether a class matches a byte, and the rest after the class. As in Redis, a class that is not closed ends with
/// the pattern.
fn of_class(class: &[u8], byte: u8) -> (&[u8], bool) {
    let (mut rest, not) = match class {
        [b'^', rest @ ..] => (rest, true),
        _ => (class, false),
    };
    let mut found = false;
    loop {
        match rest {
            [] => return (rest, found != not),
            [b']', after @ ..] => return (after, found != not),
            [b'\\', escaped, after @ ..] => (found, rest) = (found || *escaped == byte, after),
            [from, b'-', to, after @ ..] => {
                let (least, most) = (from.min(to), from.max(to));
                (found, rest) = (found || (least..=most).contains(&&byte), after);
            }
            [plain, after @ ..] => (found, rest) = (found || *plain == byte, after),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_as_in_redis() {
        for (pattern, name, wanted) in [
            ("*", "", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            (r"h\*llo", "h*llo", true),
            (r"h\*llo", "hello", false),
            ("*a*b", "aabab", true),
            ("*a*b", "aaba", false),
            ("a", "ab", false),
            ("[a", "a", true),
            ("user:*:name", "user:7:name", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), wanted, "{pattern} {name}");
        }
        assert_eq!(prefix(b"user:*"), b"user:");
    }

    #[test]
    fn many_stars_take_no_time() {
        assert!(!matches(&b"a*".repeat(2_000), &b"a".repeat(4_000)[..1_999]));
        assert!(!matches(&[b"*a".repeat(500), b"b".to_vec()].concat(), &b"a".repeat(4_000)));
    }
}
