//! A read as the ledger sees it.

use keyspace::{Query, QueryAnswer};
use node::{Op, ReplyBody, Request, cuts::CutReply};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::{Read, Row};

/// A read of one key or of a range. Other requests are not counted.
#[derive(Debug)]
pub(crate) struct CountedRead {
    name: String,
    key: Option<Vec<u8>>,
    number: u64,
}

impl CountedRead {
    /// The read in a request, if it is counted.
    pub(crate) fn of(request: &Request) -> Option<CountedRead> {
        let (kind, start, end) = match &request.op {
            Op::Query(Query::Get { key }) => ("", key, None),
            Op::Query(Query::Range { range, .. }) => ("list ", &range.start, range.end.as_ref()),
            _ => return None,
        };
        let name = [kind, &request.keyspace, "/", &String::from_utf8_lossy(start)].concat();
        let parts = [name.as_bytes(), start, end.map_or(b"\0", |end| &end[..])];
        let number = parts.into_iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed));
        Some(CountedRead { name, key: end.is_none().then(|| start.clone()), number })
    }

    /// The read with its response. If it was of one key, the key and its value are returned too.
    pub(crate) fn answered<'a>(&'a self, body: &'a ReplyBody) -> Option<(Read<'a>, Option<Row<'a>>)> {
        let (answer, value) = match body {
            ReplyBody::Answer(QueryAnswer::Get { row, .. }) => {
                let value = row.as_ref().map_or(&[][..], |row| &row.value);
                // Keyspaces without a leader have no revisions.
                let revision = row.as_ref().map(|row| row.mod_revision).filter(|revision| *revision > 0);
                (revision.unwrap_or_else(|| xxh3_64(value)), Some(value))
            }
            ReplyBody::Answer(QueryAnswer::Range { items, .. })
            | ReplyBody::Cut(CutReply::Page { items, .. }) => {
                let mut answer = Xxh3::new();
                for item in items {
                    match item.row.mod_revision {
                        0 => [&item.key, &item.row.value].into_iter().for_each(|bytes| answer.update(bytes)),
                        revision => answer.update(&revision.to_le_bytes()),
                    }
                }
                (answer.digest(), None)
            }
            _ => return None,
        };
        let read = Read { name: &self.name, question: self.number, answer };
        Some((read, self.key.as_deref().zip(value)))
    }
}
