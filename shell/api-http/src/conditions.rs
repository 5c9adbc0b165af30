//! `If-Match` and `If-None-Match` (RFC 9110, section 13), as conditions of writes and as a reader's cached version.
//! A key's entity tag is its modification revision in quotes. An invalid condition is rejected: ignoring it could
//! overwrite a value that the client meant to keep.

use axum::http::{HeaderMap, HeaderName, header};
use keyspace::Expect;
use types::{ErrorCode, Problem};

use super::HttpProblem;

/// The condition of a PUT.
pub(super) fn of_put(headers: &HeaderMap) -> Result<Expect, HttpProblem> {
    match (single(headers, &header::IF_MATCH)?, single(headers, &header::IF_NONE_MATCH)?) {
        (None, None) => Ok(Expect::Anything),
        (Some(text), None) => matching(text),
        (None, Some("*")) => Ok(Expect::Absent),
        (Some(text), Some("*")) => matching(text).and(Err(contradiction())),
        (_, Some(_)) => {
            Err(malformed(&header::IF_NONE_MATCH, "`*`, which creates the key only if it does not exist"))
        }
    }
}

/// The condition of a DELETE.
pub(super) fn of_delete(headers: &HeaderMap) -> Result<Expect, HttpProblem> {
    refuse(headers, &header::IF_NONE_MATCH, "DELETE")?;
    single(headers, &header::IF_MATCH)?.map_or(Ok(Expect::Anything), matching)
}

/// The condition of a contract's change: none, or that the keyspace exists, optionally with this version.
pub(super) fn of_contract(headers: &HeaderMap) -> Result<Option<Option<u64>>, HttpProblem> {
    if headers.contains_key(&header::IF_NONE_MATCH) {
        let message = "If-None-Match is not supported for a contract: a keyspace or stream is always created if it does not exist";
        return Err(HttpProblem::invalid(message, "omit the header"));
    }
    let Some(text) = single(headers, &header::IF_MATCH)? else { return Ok(None) };
    match (text, revision(text)) {
        ("*", _) => Ok(Some(None)),
        (_, Some(version)) => Ok(Some(Some(version))),
        _ => Err(malformed(&header::IF_MATCH, "`*`, or the contract's version in quotes, as in \"2\"")),
    }
}

/// The condition of a change of a delayed record or a schedule: the item's tag.
pub(super) fn of_item(headers: &HeaderMap) -> Result<Option<u64>, HttpProblem> {
    let Some(text) = single(headers, &header::IF_MATCH)? else { return Ok(None) };
    let tag =
        u64::from_str_radix(text.trim_matches('"'), 16).ok().filter(|tag| format!("\"{tag:016x}\"") == text);
    tag.map(Some).ok_or_else(|| malformed(&header::IF_MATCH, "the item's `tag` in quotes"))
}

/// Revisions that a reader has cached.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CachedRevisions {
    /// None.
    Nothing,
    /// Any revision.
    Any,
    /// These revisions.
    Revisions(Vec<u64>),
}

impl CachedRevisions {
    /// Whether the reader has this revision.
    pub(super) fn has(&self, revision: u64) -> bool {
        match self {
            CachedRevisions::Nothing => false,
            CachedRevisions::Any => true,
            CachedRevisions::Revisions(revisions) => revisions.contains(&revision),
        }
    }
}

/// Revisions that the client of a GET has: `*`, or weak or strong entity tags.
pub(super) fn of_get(headers: &HeaderMap) -> Result<CachedRevisions, HttpProblem> {
    refuse(headers, &header::IF_MATCH, "GET")?;
    let Some(text) = single(headers, &header::IF_NONE_MATCH)? else { return Ok(CachedRevisions::Nothing) };
    if text == "*" {
        return Ok(CachedRevisions::Any);
    }
    let tags = text.split(',').map(|tag| tag.trim().trim_start_matches("W/"));
    let revisions: Option<Vec<u64>> = tags.map(revision).collect();
    let wanted = "`*`, or revisions in quotes, as in \"7\"";
    revisions.map(CachedRevisions::Revisions).ok_or_else(|| malformed(&header::IF_NONE_MATCH, wanted))
}

fn matching(text: &str) -> Result<Expect, HttpProblem> {
    match (text, revision(text)) {
        ("*", _) => Ok(Expect::Present),
        (_, Some(revision)) => Ok(Expect::Revision(revision)),
        _ => Err(malformed(&header::IF_MATCH, "`*`, or one revision in quotes, as in \"7\"")),
    }
}

/// A revision in quotes; no key has revision 0.
fn revision(tag: &str) -> Option<u64> {
    let digits = tag.strip_prefix('"')?.strip_suffix('"')?;
    let canonical = digits.bytes().all(|byte| byte.is_ascii_digit()) && !digits.starts_with('0');
    if canonical { digits.parse().ok() } else { None }
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, HttpProblem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => {
            value.to_str().map(|text| Some(text.trim())).map_err(|_| malformed(name, "text"))
        }
        (Some(_), Some(_)) => Err(malformed(name, "sent once")),
    }
}

fn refuse(headers: &HeaderMap, name: &HeaderName, method: &str) -> Result<(), HttpProblem> {
    if headers.contains_key(name) {
        let message = format!("{name} is not supported with {method} here");
        return Err(HttpProblem::invalid(message, "omit the header"));
    }
    Ok(())
}

/// Error for contradicting conditions: no key both exists and does not exist, so no request is needed.
fn contradiction() -> HttpProblem {
    Problem::not_applied(
        ErrorCode::Conflict,
        "If-Match and If-None-Match contradict each other: one requires that the key exists, the other that it does not",
        "send only one of them",
    )
    .into()
}

fn malformed(name: &HeaderName, wanted: &str) -> HttpProblem {
    HttpProblem::invalid(
        format!("the header {name} must be {wanted}"),
        "correct the header, then send it again",
    )
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn writes_demand_what_their_headers_say() {
        let cases = [
            (vec![], Expect::Anything),
            (vec![("if-match", "*")], Expect::Present),
            (vec![("if-match", "\"7\"")], Expect::Revision(7)),
            (vec![("if-match", "\"18446744073709551615\"")], Expect::Revision(u64::MAX)),
            (vec![("if-none-match", "*")], Expect::Absent),
        ];
        for (pairs, expect) in cases {
            assert_eq!(of_put(&headers(&pairs)).unwrap(), expect, "{pairs:?}");
        }
    }

    #[test]
    fn conditions_that_are_not_understood_are_refused() {
        let tags =
            ["", "7", "\"\"", "\"0\"", "\"07\"", "\"+7\"", "\"7", "\"a\"", "\"1\", \"2\"", "W/\"7\"", "ü"];
        for tag in tags.into_iter().chain(["\"18446744073709551616\""]) {
            assert!(of_put(&headers(&[("if-match", tag)])).is_err(), "{tag}");
            assert!(of_delete(&headers(&[("if-match", tag)])).is_err(), "{tag}");
        }
        assert!(of_put(&headers(&[("if-match", "*"), ("if-match", "*")])).is_err());
        assert!(of_put(&headers(&[("if-match", "*"), ("if-none-match", "*")])).is_err());
        assert!(of_put(&headers(&[("if-none-match", "\"7\"")])).is_err());
        assert!(of_delete(&headers(&[("if-none-match", "*")])).is_err());
        assert!(of_get(&headers(&[("if-match", "\"7\"")])).is_err());
        assert!(of_get(&headers(&[("if-none-match", "7")])).is_err());
    }

    #[test]
    fn readers_tell_what_they_have() {
        assert_eq!(of_get(&HeaderMap::new()).unwrap(), CachedRevisions::Nothing);
        let known = |text| of_get(&headers(&[("if-none-match", text)])).unwrap();
        assert!(known("*").has(5));
        assert!(known("\"5\"").has(5) && !known("\"5\"").has(6));
        assert!(known("\"5\", W/\"6\"").has(6));
    }
}
