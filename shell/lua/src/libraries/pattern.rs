//! Lua's patterns, matched by backtracking that charges each step.
//!
//! As in Lua, a malformed part of a pattern is an error only when the match reaches it.

use std::ops::Range;

use mlua::{MultiValue, Result, Value};

use crate::{DEPTH_MAX, budget::Vm};

const CAPTURES_MAX: usize = 32;

#[derive(Clone)]
enum Capture {
    Open(usize),
    Closed(Range<usize>),
    /// The empty capture `()`.
    Position(usize),
}

/// The part of a pattern that matches one byte.
#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Byte(u8),
    Escaped(u8),
    /// The text between `[` or `[^`, and `]`.
    Set {
        members: &'a [u8],
        is_negated: bool,
    },
}

pub(super) struct Matcher<'a> {
    vm: Vm<'a>,
    text: &'a [u8],
    pattern: &'a [u8],
    pub(super) is_anchored: bool,
    captures: Vec<Capture>,
}

/// A pattern of Lua 5.1 ends at its first zero byte.
pub(super) fn until_zero(pattern: &[u8]) -> &[u8] {
    &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())]
}

impl<'a> Matcher<'a> {
    /// Without `may_anchor`, a leading `^` is an ordinary byte.
    pub(super) fn new(vm: Vm<'a>, text: &'a [u8], pattern: &'a [u8], may_anchor: bool) -> Matcher<'a> {
        let is_anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = until_zero(&pattern[usize::from(is_anchored)..]);
        Matcher { vm, text, pattern, is_anchored, captures: Vec::new() }
    }

    /// The first match at or after `from`.
    pub(super) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        let tries = if self.is_anchored { 1 } else { usize::MAX };
        for start in (from..=self.text.len()).take(tries) {
            self.captures.clear();
            if let Some(end) = self.end_of(self.pattern, start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// A capture of the last match. The whole match is the first capture of a pattern that has none.
    pub(super) fn capture(&self, index: usize, whole: &Range<usize>) -> Result<Value> {
        self.vm.charge_value()?;
        match self.captures.get(index) {
            Some(Capture::Closed(range)) => self.vm.string(&self.text[range.clone()]),
            Some(Capture::Position(at)) => Ok(Value::Number((at + 1) as f64)),
            Some(Capture::Open(_)) => Err(self.vm.error("unfinished capture")),
            None if index == 0 => self.vm.string(&self.text[whole.clone()]),
            None => Err(self.vm.error("invalid capture index")),
        }
    }

    /// All captures of the last match, and at least `count_min`.
    pub(super) fn captures(&self, whole: &Range<usize>, count_min: usize) -> Result<MultiValue> {
        (0..self.captures.len().max(count_min)).map(|index| self.capture(index, whole)).collect()
    }

    /// The end of a match of `pattern` that starts at `at`. A failed match leaves the captures unchanged.
    fn end_of(&mut self, mut pattern: &'a [u8], mut at: usize, depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(self.vm.error("pattern too complex"));
        }
        loop {
            self.vm.charge(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), rest, at, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(self.vm.error("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(rest, at)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated_capture(*digit, at)?, rest),
                _ => match self.class(pattern)? {
                    (class, [b'?', rest @ ..]) => return self.longest(class, 0..2, rest, at, depth),
                    (class, [b'*', rest @ ..]) => return self.longest(class, 0..usize::MAX, rest, at, depth),
                    (class, [b'+', rest @ ..]) => return self.longest(class, 1..usize::MAX, rest, at, depth),
                    (class, [b'-', rest @ ..]) => return self.shortest(class, rest, at, depth),
                    (class, rest) => (self.accepts(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, rest);
        }
    }

    /// Splits the first class from a pattern.
    fn class(&self, pattern: &'a [u8]) -> Result<(Class<'a>, &'a [u8])> {
        match pattern {
            [] | [b'%'] => Err(self.vm.error("malformed pattern (ends with '%')")),
            [b'%', letter, rest @ ..] => Ok((Class::Escaped(*letter), rest)),
            [b'.', rest @ ..] => Ok((Class::Any, rest)),
            [b'[', rest @ ..] => {
                let is_negated = rest.starts_with(b"^");
                let rest = &rest[usize::from(is_negated)..];
                let mut end = 0;
                loop {
                    match rest.get(end) {
                        None => return Err(self.vm.error("malformed pattern (missing ']')")),
                        Some(b']') if end > 0 => break,
                        Some(b'%') => end += 2,
                        Some(_) => end += 1,
                    }
                }
                self.vm.charge(end as u64 / 4)?;
                Ok((Class::Set { members: &rest[..end], is_negated }, &rest[end + 1..]))
            }
            [byte, rest @ ..] => Ok((Class::Byte(*byte), rest)),
        }
    }

    fn accepts(&self, class: Class<'_>, at: usize) -> Result<bool> {
        self.vm.charge(if let Class::Set { members, .. } = class {
            1 + members.len() as u64 / 4
        } else {
            1
        })?;
        Ok(self.text.get(at).is_some_and(|byte| class.contains(*byte)))
    }

    fn longest(
        &mut self,
        class: Class<'_>,
        counts: Range<usize>,
        rest: &'a [u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut most = 0;
        while most + 1 < counts.end && self.accepts(class, at + most)? {
            most += 1;
        }
        for count in (counts.start..=most).rev() {
            if let Some(end) = self.end_of(rest, at + count, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(
        &mut self,
        class: Class<'_>,
        rest: &'a [u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        loop {
            let end = self.end_of(rest, at, depth + 1)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, rest: &'a [u8], at: usize, depth: usize) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err(self.vm.error("too many captures"));
        }
        self.captures.push(capture);
        let end = self.end_of(rest, at, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, rest: &'a [u8], at: usize, depth: usize) -> Result<Option<usize>> {
        let innermost = self.captures.iter().enumerate().rev().find_map(|(index, capture)| match capture {
            Capture::Open(start) => Some((index, *start)),
            _ => None,
        });
        let (index, start) = innermost.ok_or_else(|| self.vm.error("invalid pattern capture"))?;
        self.captures[index] = Capture::Closed(start..at);
        let end = self.end_of(rest, at, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut inner = 0_usize;
        for (index, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.vm.charge(1)?;
            if *byte != close {
                inner += usize::from(*byte == open);
            } else if inner == 0 {
                return Ok(Some(index + 1));
            } else {
                inner -= 1;
            }
        }
        Ok(None)
    }

    fn frontier(&self, pattern: &'a [u8], at: usize) -> Result<(Option<usize>, &'a [u8])> {
        if !pattern.starts_with(b"[") {
            return Err(self.vm.error("missing '[' after '%f' in pattern"));
        }
        let (class, rest) = self.class(pattern)?;
        let contains = |byte: Option<&u8>| class.contains(byte.copied().unwrap_or(0));
        Ok(((!contains(self.text[..at].last()) && contains(self.text.get(at))).then_some(at), rest))
    }

    fn repeated_capture(&self, digit: u8, at: usize) -> Result<Option<usize>> {
        match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            Some(Capture::Closed(range)) => {
                self.vm.charge_bytes(range.len())?;
                Ok(self.text[at..].starts_with(&self.text[range.clone()]).then_some(at + range.len()))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(self.vm.error("invalid capture index")),
        }
    }
}

impl Class<'_> {
    fn contains(self, byte: u8) -> bool {
        match self {
            Class::Any => true,
            Class::Byte(expected) => byte == expected,
            Class::Escaped(letter) => is_in_named_class(letter, byte),
            Class::Set { mut members, is_negated } => loop {
                let (is_member, rest) = match members {
                    [] => return is_negated,
                    [b'%', letter, rest @ ..] => (is_in_named_class(*letter, byte), rest),
                    // A range that ended in `%` has split an escape, and Lua reads the closing bracket here.
                    [b'%'] => (byte == b']', &[][..]),
                    [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
                    [member, rest @ ..] => (byte == *member, rest),
                };
                if is_member {
                    return !is_negated;
                }
                members = rest;
            },
        }
    }
}

fn is_in_named_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_member == letter.is_ascii_lowercase()
}
