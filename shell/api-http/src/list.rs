//! Lists keys by range or prefix, in pages.

mod folders;

use std::time::Duration;

use axum::{
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use gateway::{NodeHandle, Scope, unexpected};
use keyspace::{Item, KeyRange, Query, QueryAnswer};
use node::Options;
use quorate_api::keys::{self as api, Page};
use types::{
    Receipt,
    contract::Replication,
    limits::{RANGE_BYTES_MAX, RANGE_ITEMS_MAX},
};

use super::{HttpProblem, RequestState, options, params, past, path, receipt};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route,
    parameters::{
        CURSOR, DEADLINE, END, KEYSPACE, LIMIT, PREFIX, READ, REVISION, SESSION, START, flag, text,
    },
};

const PARAMETERS: &str = "prefix, start, end, delimiter, limit, cursor, values, read, revision";

const VALUES: Parameter = Parameter::query("values", flag, "Include the values.");

const DELIMITER: Parameter = Parameter::query(
    "delimiter",
    text,
    "Group the keys that contain these bytes after `prefix` into `folders`. A folder counts as one item of the page, \
     however many keys it has.",
);

pub(super) fn routes() -> Vec<Route> {
    let summary =
        "List keys in order, one page at a time. The filters `prefix`, `start` and `end` can be combined";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/keys", list, "listKeys", summary)
            .parameters(&[
                KEYSPACE, PREFIX, START, END, DELIMITER, LIMIT, CURSOR, VALUES, READ, REVISION, SESSION,
                DEADLINE,
            ])
            .response(200, Content::json::<Page>("A page of keys."))
            .errors(READ_ERRORS)
            .errors(&[410]),
    ]
}

/// `GET` of a keyspace's keys.
async fn list(state: RequestState, uri: Uri, headers: HeaderMap) -> Result<Response, HttpProblem> {
    let keyspace = path::keyspace(&uri)?;
    let time_limit = params::time_limit(&headers)?;
    let mut query = params::Query::of(&uri)?;
    let limit = query.number("limit", RANGE_ITEMS_MAX)?;
    let values = query.flag("values")?;
    let prefix = query.bytes("prefix").unwrap_or_default();
    let delimiter = query.bytes("delimiter").unwrap_or_default();
    let prefix_bytes = prefix.len();
    let range = range_within(prefix, &mut query)?;
    let mut options = options::of_plain_read(&mut query, &headers)?;
    let revision = query.revision("revision")?;
    query.end(PARAMETERS)?;
    let node = state.node()?;
    let contract = node.contract(&keyspace).filter(|contract| contract.replication == Replication::Raft);
    options.shard = contract.filter(|it| it.shards > 1).and_then(|it| range.tagged_shard(it.sharding()));
    let reader = RangeReader { node, keyspace, revision, values, options };
    let Listing { items, folders, next, receipt } = match delimiter.is_empty() {
        true => reader.read(range, limit, time_limit).await?,
        false => folders::read(reader, range, prefix_bytes, &delimiter, limit, time_limit).await?,
    };
    let folder =
        |prefix: Vec<u8>| api::Folder { prefix_encoded: path::encode(&prefix), prefix: prefix.into() };
    let page = Page {
        items: items.into_iter().map(|item| listed(item, values)).collect(),
        folders: folders.into_iter().map(folder).collect(),
        next: next.map(|key| hex(&key)),
        receipt: receipt::in_body(&receipt),
    };
    Ok(receipt::json(StatusCode::OK, page, &receipt))
}

/// The settings that all reads of one page share.
struct RangeReader {
    node: NodeHandle,
    keyspace: String,
    revision: Option<u64>,
    values: bool,
    options: Options,
}

/// The content of a page.
struct Listing {
    items: Vec<Item>,
    folders: Vec<Vec<u8>>,
    /// First key of the next page.
    next: Option<Vec<u8>>,
    receipt: Receipt,
}

impl RangeReader {
    /// Reads the first keys of a range with one request to the node.
    async fn read(&self, range: KeyRange, limit: u32, time_limit: Duration) -> Result<Listing, HttpProblem> {
        let query = past::at(self.revision, Query::Range { range, limit, keys_only: !self.values });
        let scope = Scope::new(&self.keyspace, time_limit).with(self.options.clone());
        let (answer, receipt) = self.node.query(scope.reserving(RANGE_BYTES_MAX), query).await?;
        past::check(&answer, &receipt)?;
        let QueryAnswer::Range { items, next, .. } = answer else {
            return Err(unexpected().into());
        };
        Ok(Listing { items, folders: Vec::new(), next, receipt })
    }
}

pub(super) fn listed(item: Item, values: bool) -> api::Item {
    api::Item {
        key_encoded: path::encode(&item.key),
        key: item.key.into(),
        create_revision: item.row.create_revision,
        mod_revision: item.row.mod_revision,
        version: item.row.version,
        value_bytes: item.value_bytes,
        value: values.then(|| item.row.value.into()),
    }
}

/// The keys from `start` on and before `end` that begin with `prefix`, from `cursor` on.
pub(super) fn range(query: &mut params::Query) -> Result<KeyRange, HttpProblem> {
    range_within(query.bytes("prefix").unwrap_or_default(), query)
}

fn range_within(prefix: Vec<u8>, query: &mut params::Query) -> Result<KeyRange, HttpProblem> {
    let start = query.bytes("start").unwrap_or_default();
    let cursor = query.hex("cursor")?.unwrap_or_default();
    let ends = [query.bytes("end").filter(|end| !end.is_empty()), after(&prefix)];
    let start = prefix.max(start).max(cursor);
    // Bounds that exclude each other select nothing, which is not an error.
    let end = ends.into_iter().flatten().min().map(|end| end.max(start.clone()));
    Ok(KeyRange { start, end })
}

/// The first key after all keys that begin with `prefix`; `None` if there is none.
fn after(prefix: &[u8]) -> Option<Vec<u8>> {
    let kept = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=kept].to_vec();
    end[kept] += 1;
    Some(end)
}

/// Bytes in the format of `cursor`.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range_of(query: &str) -> (Vec<u8>, Option<Vec<u8>>) {
        let uri = format!("/x?{query}").parse().unwrap();
        let range = range(&mut params::Query::of(&uri).unwrap()).unwrap();
        (range.start, range.end)
    }

    #[test]
    fn a_prefix_ends_before_the_next_key_that_lacks_it() {
        let cases: [(&[u8], Option<&[u8]>); 6] = [
            (b"", None),
            (b"a", Some(b"b")),
            (b"ab", Some(b"ac")),
            (b"a\xff", Some(b"b")),
            (b"\xff\xff", None),
            (b"a\xff\x00\xff", Some(b"a\xff\x01")),
        ];
        for (prefix, end) in cases {
            assert_eq!(after(prefix).as_deref(), end, "{prefix:?}");
        }
    }

    #[test]
    fn bounds_given_together_all_hold() {
        assert_eq!(range_of(""), (vec![], None));
        assert_eq!(range_of("start=a&end=c"), (b"a".to_vec(), Some(b"c".to_vec())));
        assert_eq!(range_of("prefix=b&start=a&end=z"), (b"b".to_vec(), Some(b"c".to_vec())));
        assert_eq!(range_of("prefix=b&start=bb&end=bc"), (b"bb".to_vec(), Some(b"bc".to_vec())));
        assert_eq!(range_of("prefix=b&cursor=6261"), (b"ba".to_vec(), Some(b"c".to_vec())));
        assert_eq!(range_of("end="), (vec![], None));
        assert_eq!(range_of("start=z&end=a"), (b"z".to_vec(), Some(b"z".to_vec())));
    }
}
