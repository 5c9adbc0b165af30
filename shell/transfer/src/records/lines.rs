//! Splits the input of `quorate stream put --file` into chunks of lines, each of which fits into one append.
//!
//! Unless the splitter is eager, a chunk depends only on its first line's number. A repeated or continued command
//! therefore sends the same requests under the same idempotency keys.

use std::io::{BufRead, BufReader, Read};

use quorate::streams::APPEND_RECORDS_MAX;

use super::json_lines;

/// Size of the read buffer, in bytes.
const BUFFER_BYTES: usize = 256 * 1024;
/// Size at which a chunk of several lines ends, in bytes.
const CHUNK_BYTES_MAX: usize = 512 * 1024;
/// Size of a record batch's header, in bytes.
const BATCH_HEADER_BYTES: usize = 61;
/// Maximum number of bytes that the encoding adds to a record, or to a header.
pub const FRAMING_BYTES_MAX: usize = 32;
/// Most bytes of JSON for one byte of a record: six as escaped text, and up to two more in base64.
const JSON_BYTES_PER_BYTE: usize = 8;
/// Room in a line of JSON for the names of the fields, in bytes.
const JSON_NAMES_BYTES: usize = 128 * 1024;

/// The record in a line that is not empty.
#[derive(Debug, Default)]
pub struct Line {
    /// Number of the line in the input, from 1.
    pub number: u64,
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    pub partition: Option<u32>,
    pub timestamp_ms: Option<u64>,
}

impl Line {
    /// Whether the line has a CR that did not count as a line end.
    pub fn has_carriage_return(&self) -> bool {
        self.key.iter().chain(&self.value).any(|bytes| bytes.contains(&b'\r'))
    }

    pub fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + length(value));
        length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

/// Settings of [`Chunks`].
#[derive(Debug)]
pub struct ChunkSettings {
    pub from_line: u64,
    /// Whether each line is a record in JSON.
    pub is_json: bool,
    /// Text between key and value; not empty.
    pub separator: Option<String>,
    /// The limit in the stream's contract.
    pub batch_bytes_max: usize,
    /// Maximum size of a record besides its line, in bytes.
    pub overhead_bytes: usize,
    /// Whether a chunk ends when the next line has not arrived yet.
    pub eager: bool,
}

impl ChunkSettings {
    /// Length of the longest line, in bytes.
    pub fn line_bytes_max(&self) -> usize {
        match self.is_json {
            true => JSON_BYTES_PER_BYTE * self.batch_bytes_max + JSON_NAMES_BYTES,
            false => self.batch_bytes_max,
        }
    }
}

/// An iterator of chunks. An error follows the chunk with the lines before it.
pub struct Chunks<R> {
    input: BufReader<R>,
    splitting: ChunkSettings,
    lines_read: u64,
    /// The line or error that ended the previous chunk.
    held: Option<Result<Line, String>>,
}

impl<R: Read> Chunks<R> {
    pub fn new(input: R, splitting: ChunkSettings) -> Chunks<R> {
        Chunks { input: BufReader::with_capacity(BUFFER_BYTES, input), splitting, lines_read: 0, held: None }
    }

    /// Reads the next line that is not empty. Without `waits`, only lines in the buffer count.
    fn line(&mut self, waits: bool) -> Result<Option<Line>, String> {
        let limit = self.splitting.line_bytes_max();
        while waits || self.input.buffer().contains(&b'\n') {
            let (number, mut raw) = (self.lines_read + 1, Vec::new());
            let read = match number < self.splitting.from_line {
                true => self.input.skip_until(b'\n'),
                false => self.input.by_ref().take(limit as u64 + 1).read_until(b'\n', &mut raw),
            };
            if read.map_err(|error| format!("line {number} cannot be read: {error}"))? == 0 {
                break;
            }
            self.lines_read = number;
            if raw.len() > limit {
                let limit = self.splitting.batch_bytes_max;
                return Err(format!("line {number} is longer than the stream's batch_bytes_max of {limit}"));
            }
            let text = raw.strip_suffix(b"\r\n").or(raw.strip_suffix(b"\n")).unwrap_or(&raw);
            if !text.is_empty() {
                return self.split(number, text).map(Some);
            }
        }
        Ok(None)
    }

    fn split(&self, number: u64, text: &[u8]) -> Result<Line, String> {
        if self.splitting.is_json {
            return json_lines::parse(number, text)
                .map_err(|error| format!("line {number} is not a record: {error}"));
        }
        let Some(separator) = &self.splitting.separator else {
            return Ok(Line { number, value: Some(text.to_vec()), ..Line::default() });
        };
        let at = text.windows(separator.len()).position(|window| window == separator.as_bytes());
        let at = at.ok_or_else(|| format!("line {number} lacks the key separator {separator:?}"))?;
        let (key, value) = (text[..at].to_vec(), text[at + separator.len()..].to_vec());
        Ok(Line { number, key: Some(key), value: Some(value), ..Line::default() })
    }
}

impl<R: Read> Iterator for Chunks<R> {
    type Item = Result<Vec<Line>, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut chunk, mut bytes) = (Vec::new(), BATCH_HEADER_BYTES);
        let bytes_max = self.splitting.batch_bytes_max.min(CHUNK_BYTES_MAX);
        while chunk.len() < APPEND_RECORDS_MAX {
            let waits = chunk.is_empty() || !self.splitting.eager;
            let Some(next) = self.held.take().or_else(|| self.line(waits).transpose()) else { break };
            let framed = |line: &Line| line.bytes() + line.headers.len() * FRAMING_BYTES_MAX;
            bytes += next.as_ref().map_or(0, framed) + self.splitting.overhead_bytes;
            match next {
                Ok(line) if chunk.is_empty() || bytes <= bytes_max => chunk.push(line),
                Err(error) if chunk.is_empty() => return Some(Err(error)),
                next => {
                    self.held = Some(next);
                    break;
                }
            }
        }
        (!chunk.is_empty()).then_some(Ok(chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn splitting() -> ChunkSettings {
        ChunkSettings {
            from_line: 1,
            is_json: false,
            separator: None,
            batch_bytes_max: 100,
            overhead_bytes: 10,
            eager: false,
        }
    }

    fn numbers(input: impl Read, splitting: ChunkSettings) -> Vec<Vec<u64>> {
        Chunks::new(input, splitting)
            .map(|chunk| chunk.unwrap().iter().map(|line| line.number).collect())
            .collect()
    }

    #[test]
    fn a_continued_run_has_the_same_chunks() {
        let input = b"a\nb\nc\n\nd\ne\nf\ng".as_slice();
        let whole = numbers(input, splitting());
        assert_eq!(whole, [vec![1, 2, 3], vec![5, 6, 7], vec![8]]);
        assert_eq!(numbers(input, ChunkSettings { from_line: 4, ..splitting() }), whole[1..]);
    }

    #[test]
    fn only_an_eager_splitter_depends_on_the_arrival_of_bytes() {
        let slow = || b"a\n\nb".chain(b"b\nc\n".as_slice());
        assert_eq!(numbers(slow(), splitting()), [[1, 3, 4]]);
        assert_eq!(numbers(slow(), ChunkSettings { eager: true, ..splitting() }), [vec![1], vec![3, 4]]);
    }

    #[test]
    fn endless_lines_are_refused() {
        let mut endless = Chunks::new(b"a\n".chain(std::io::repeat(b'x')), splitting());
        assert_eq!(endless.next().unwrap().unwrap().len(), 1);
        assert!(endless.next().unwrap().unwrap_err().starts_with("line 2 is longer"));
    }
}
