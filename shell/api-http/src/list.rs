//! Lists keys by range or prefix, in pages.

use axum::{
    http::{HeaderMap, Method, StatusCode, Uri},
    response::Response,
};
use gateway::unexpected;
use keyspace::{Item, KeyRange, Query, QueryAnswer};
use node::{Reply, ReplyBody, Request};
use quorate_api::keys::{self as api, Page};
use types::limits::{RANGE_BYTES_MAX, RANGE_ITEMS_MAX};

use super::{HttpProblem, RequestState, options, params, past, path, receipt};
use crate::route::{
    Content, Parameter, READ_ERRORS, Route,
    parameters::{CURSOR, DEADLINE, END, KEYSPACE, LIMIT, PREFIX, READ, REVISION, SESSION, START, flag},
};

const PARAMETERS: &str = "prefix, start, end, limit, cursor, values, read, revision";

const VALUES: Parameter = Parameter::query("values", flag, "Include the values.");

pub(super) fn routes() -> Vec<Route> {
    let summary =
        "List keys in order, one page at a time. The filters `prefix`, `start` and `end` can be combined";
    vec![
        Route::new(Method::GET, "/v1/keyspaces/{keyspace}/keys", list, "listKeys", summary)
            .parameters(&[
                KEYSPACE, PREFIX, START, END, LIMIT, CURSOR, VALUES, READ, REVISION, SESSION, DEADLINE,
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
    let range = range(&mut query)?;
    let options = options::of_plain_read(&mut query, &headers)?;
    let revision = query.revision("revision")?;
    query.end(PARAMETERS)?;
    let op = past::op(revision, Query::Range { range, limit, keys_only: !values });
    let request = Request { keyspace, op, options };
    let Reply { body, receipt } =
        state.node()?.request_with_room(request, RANGE_BYTES_MAX, time_limit).await?;
    past::check(&body, &receipt)?;
    let ReplyBody::Answer(QueryAnswer::Range { items, next, .. }) = body else {
        return Err(unexpected().into());
    };
    let items = items.into_iter().map(|item| listed(item, values)).collect();
    let page = Page { items, next: next.map(|key| hex(&key)), receipt: receipt::in_body(&receipt) };
    Ok(receipt::json(StatusCode::OK, page, &receipt))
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
    let prefix = query.bytes("prefix").unwrap_or_default();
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
