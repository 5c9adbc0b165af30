//! Text files as editors save them: UTF-8 or UTF-16, with any line ending.

use std::path::Path;
use std::{fmt, fs, io};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why bytes are not text. The message never quotes the bytes, which may be a secret. Lines count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextError {
    /// The bytes have another encoding, such as Windows-1252.
    NotUtf8 {
        /// Line of the first invalid byte.
        line: usize,
    },
    /// The bytes are binary data, or UTF-16 without a byte order mark.
    ZeroByte {
        /// Line of the first zero.
        line: usize,
    },
    /// The byte order mark says UTF-16, but the text has half a character.
    DamagedUtf16,
    /// The byte order mark says UTF-32.
    Utf32,
}

impl fmt::Display for TextError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line } => write!(out, "line {line} is not UTF-8"),
            Self::ZeroByte { line } => write!(
                out,
                "line {line} has a zero byte, so the file is binary, or UTF-16 without a byte order mark"
            ),
            Self::DamagedUtf16 => write!(out, "the text is UTF-16 with an incomplete character"),
            Self::Utf32 => write!(out, "the text is UTF-32"),
        }?;
        write!(out, "; save the file as UTF-8 text")
    }
}

impl std::error::Error for TextError {}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and turns CRLF and CR into LF. A byte order mark is dropped at
/// the start of every line, because `cat` leaves the marks of the files that it joins.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, rest @ ..] => normalized(&utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => normalized(&utf16(rest, u16::from_be_bytes)?),
        _ => normalized(std::str::from_utf8(bytes).map_err(|error| {
            let valid = normalized(&String::from_utf8_lossy(&bytes[..error.valid_up_to()]));
            zero_byte(&valid).unwrap_or(TextError::NotUtf8 { line: last_line(&valid) })
        })?),
    };
    zero_byte(&text).map_or(Ok(text), Err)
}

/// Reads and [decodes](decode) a file. A [`TextError`] has the kind `InvalidData`. No error names the path.
pub fn read_text(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Like [`read_text`], for keys and certificates, whose comments may have any encoding. Such bytes stay as they are.
pub fn read_text_leniently(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    match decode(&bytes) {
        Ok(text) => Ok(text.into_bytes()),
        Err(TextError::NotUtf8 { .. }) => Ok(bytes),
        Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(TextError::DamagedUtf16) };
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters.collect::<Result<String, _>>().map_err(|_| TextError::DamagedUtf16)
}

fn normalized(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect()
}

fn zero_byte(text: &str) -> Option<TextError> {
    text.split_once('\0').map(|(before, _)| TextError::ZeroByte { line: last_line(before) })
}

fn last_line(text: &str) -> usize {
    1 + text.matches('\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let plain = "größe = 1\n\n🦀\n";
        for ending in ["\n", "\r\n", "\r"] {
            let text = plain.replace('\n', ending);
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little[..], &big[..]] {
                assert_eq!(decode(bytes).as_deref(), Ok(plain), "{bytes:?}");
            }
        }
    }

    #[test]
    fn joined_files_lose_all_their_marks() {
        assert_eq!(decode("\u{feff}a\r\n\u{feff}b\r\n".as_bytes()).as_deref(), Ok("a\nb\n"));
    }

    #[test]
    fn other_bytes_are_refused_with_the_cause() {
        assert_eq!(decode(b"a\rb\r\ngr\xf6\xdfe"), Err(TextError::NotUtf8 { line: 3 }));
        assert_eq!(decode(b"a\0b\0"), Err(TextError::ZeroByte { line: 1 }));
        assert_eq!(decode(b"a\0\xf6\0"), Err(TextError::ZeroByte { line: 1 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(TextError::DamagedUtf16));
        assert_eq!(decode(b"\xff\xfe\x3e\xd8"), Err(TextError::DamagedUtf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::Utf32));
    }
}
