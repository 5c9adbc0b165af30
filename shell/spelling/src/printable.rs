//! Users' text in a form that cannot steer a terminal or forge a line of a log.

use std::borrow::Cow;

/// Replaces each control character with its escape, such as `\n` or `\u{1b}`. Unicode's line separators and its
/// overrides of the writing direction count as control characters. The result is for reading, not for parsing:
/// backslashes stay as they are, so a second call changes nothing.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_stays() {
        assert_eq!(printable("a\u{1b}[2J\r\n\t\0\u{7f}\u{9b}"), r"a\u{1b}[2J\r\n\t\u{0}\u{7f}\u{9b}");
        assert_eq!(printable("a\u{202e}b\u{2028}"), r"a\u{202e}b\u{2028}");
        assert!(matches!(printable(r#"größe "日本" C:\new"#), Cow::Borrowed(_)));
    }
}
