//! `cjson.decode`. By default, it also accepts numbers that only C does: `+1`, `01`, `0x1f`, `inf` and `nan`.

use mlua::{Error, Result, Table, Value};

use super::{ESCAPES, Options};
use crate::{DEPTH_MAX, budget::Vm};

pub(super) fn decode(vm: Vm<'_>, text: &[u8]) -> Result<Value> {
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(vm.error("JSON parser does not support UTF-16 or UTF-32"));
    }
    vm.charge_bytes(text.len())?;
    let mut decoder =
        Decoder { vm, options: vm.settings().json, text, at: 0, token_at: 0, buffer: Vec::new() };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

enum Token {
    /// A bracket, a comma or a colon.
    Mark(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

struct Decoder<'a> {
    vm: Vm<'a>,
    options: Options,
    text: &'a [u8],
    at: usize,
    /// Offset of the last token, or of its fault.
    token_at: usize,
    /// The last string, without its escapes.
    buffer: Vec<u8>,
}

impl Decoder<'_> {
    fn expected(&self, wanted: &str, token: &Token) -> Error {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(fault) => fault,
        };
        self.vm.error(format!("Expected {wanted} but found {found} at character {}", self.token_at + 1))
    }

    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        self.vm.charge_value()?;
        match first {
            Token::Scalar(value) => Ok(value),
            Token::Mark(b'{') => self.table(b'}', depth + 1).map(Value::Table),
            Token::Mark(b'[') => self.table(b']', depth + 1).map(Value::Table),
            other => Err(self.expected("value", &other)),
        }
    }

    fn table(&mut self, close: u8, depth: usize) -> Result<Table> {
        if depth > self.options.decode_depth_max.min(DEPTH_MAX) {
            let text = format!("Found too many nested data structures ({depth}) at character {}", self.at);
            return Err(self.vm.error(text));
        }
        let table = self.vm.lua.create_table()?;
        for index in 1.. {
            match self.token()? {
                Token::Mark(mark) if mark == close && index == 1 => break,
                first if close == b']' => table.raw_seti(index, self.value(first, depth)?)?,
                Token::Scalar(key @ Value::String(_)) => {
                    let first = match self.token()? {
                        Token::Mark(b':') => self.token()?,
                        other => return Err(self.expected("colon", &other)),
                    };
                    table.raw_set(key, self.value(first, depth)?)?;
                }
                other => return Err(self.expected("object key string", &other)),
            }
            match self.token()? {
                Token::Mark(b',') => {}
                Token::Mark(mark) if mark == close => break,
                other if close == b']' => return Err(self.expected("comma or array end", &other)),
                other => return Err(self.expected("comma or object end", &other)),
            }
        }
        Ok(table)
    }

    fn token(&mut self) -> Result<Token> {
        self.at += run(&self.text[self.at..], |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] | [0, ..] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b',' | b':'), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => return self.string(),
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::NULL), 4),
            [first, ..] => match number(rest)
                .filter(|_| self.options.decodes_invalid_numbers || is_standard(rest))
            {
                Some((number, length)) if *first != b'.' => (Token::Scalar(Value::Number(number)), length),
                _ if matches!(first, b'+' | b'-' | b'0'..=b'9') => (Token::Invalid("invalid number"), 0),
                _ => (Token::Invalid("invalid token"), 0),
            },
        };
        self.at += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token> {
        self.buffer.clear();
        self.at += 1;
        let fault = loop {
            let rest = &self.text[self.at..];
            let (plain, rest) = rest.split_at(memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len()));
            self.vm.charge(2)?;
            self.buffer.extend_from_slice(plain);
            self.at += plain.len();
            match rest {
                [b'"', ..] => {
                    self.at += 1;
                    return self.vm.string(&self.buffer).map(Token::Scalar);
                }
                [b'\\', b'u', ..] => {
                    let units = rest.chunks(6).map_while(code_unit);
                    let Some(Ok(character)) = char::decode_utf16(units).next() else {
                        break "invalid unicode escape code";
                    };
                    self.buffer.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.at += 6 * character.len_utf16();
                }
                [b'\\', rest @ ..] => {
                    let Some((_, byte)) = ESCAPES.iter().find(|(letter, _)| rest.first() == Some(letter))
                    else {
                        break "invalid escape code";
                    };
                    self.buffer.push(*byte);
                    self.at += 2;
                }
                _ => break "unexpected end of string",
            }
        };
        self.token_at = self.at;
        Ok(Token::Invalid(fault))
    }
}

/// The number of leading bytes that pass a test.
fn run(text: &[u8], test: fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| test(byte)).count()
}

fn hexadecimal(digits: &[u8]) -> Option<f64> {
    digits.iter().try_fold(0.0, |all, digit| Some(all * 16.0 + f64::from(char::from(*digit).to_digit(16)?)))
}

/// The value of an escape such as `\u00e9`.
fn code_unit(escape: &[u8]) -> Option<u16> {
    Some(hexadecimal(escape.strip_prefix(b"\\u")?.get(..4)?)? as u16)
}

/// Whether a number starts as JSON requires.
fn is_standard(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
        digits => digits.first().is_some_and(u8::is_ascii_digit),
    }
}

/// The number at the start of a text, and its length.
fn number(text: &[u8]) -> Option<(f64, usize)> {
    let after_sign = |at: usize| at + usize::from(matches!(text.get(at), Some(b'+' | b'-')));
    let after_digits = |at: usize| at + run(&text[at..], u8::is_ascii_digit);
    let start = after_sign(0);
    if let [b'0', b'x' | b'X', digits @ ..] = &text[start..]
        && let count @ 1.. = run(digits, u8::is_ascii_hexdigit)
    {
        let size = hexadecimal(&digits[..count])?;
        return Some((if text[0] == b'-' { -size } else { size }, start + 2 + count));
    }
    let mut end = after_digits(start);
    if text.get(end) == Some(&b'.') {
        end = after_digits(end + 1);
    }
    if end == start {
        let is_next = |name: &&str| {
            text.get(start..start + name.len()).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        end += ["infinity", "inf", "nan"].into_iter().find(is_next)?.len();
    } else if matches!(text.get(end), Some(b'e' | b'E'))
        && text.get(after_sign(end + 1)).is_some_and(u8::is_ascii_digit)
    {
        end = after_digits(after_sign(end + 1));
    }
    Some((std::str::from_utf8(&text[..end]).ok()?.parse().ok()?, end))
}
