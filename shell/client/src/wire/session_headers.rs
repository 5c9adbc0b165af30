//! Sessions in headers that common proxies accept: a request's token in pieces, and only its changes in the response.

use http::{HeaderName, HeaderValue, StatusCode, request::Builder};

use super::{AttemptError, Reply};
use crate::Session;

pub(crate) const SESSION_HEADER: HeaderName = HeaderName::from_static("quorate-session");
const CHANGES_HEADER: &str = "quorate-session-changes";
const RECEIPT_HEADER: &str = "quorate-receipt";
/// Longest token in one header. nginx accepts four buffers of 8 KiB, and a header must fit into one of them.
const HEADER_BYTES_MAX: usize = 7_000;
const PIECE_BYTES: usize = 3_900;

/// The header that asks for the changes of a token. The response's body may then begin with them.
pub(crate) fn changes_header() -> (HeaderName, HeaderValue) {
    (HeaderName::from_static(CHANGES_HEADER), HeaderValue::from_static("true"))
}

fn token(headers: &[(HeaderName, HeaderValue)]) -> &[u8] {
    headers.iter().find(|(name, _)| *name == SESSION_HEADER).map_or(&[], |(_, token)| token.as_bytes())
}

pub(super) fn has_long_token(headers: &[(HeaderName, HeaderValue)]) -> bool {
    token(headers).len() > HEADER_BYTES_MAX
}

/// Adds the headers to a request.
pub(super) fn with_headers(
    mut head: Builder,
    headers: &[(HeaderName, HeaderValue)],
    in_pieces: bool,
) -> Builder {
    for (name, value) in headers.iter().filter(|(name, _)| !in_pieces || *name != SESSION_HEADER) {
        head = head.header(name, value);
    }
    if in_pieces {
        let pieces = token(headers).chunks(PIECE_BYTES);
        let count = pieces.len();
        for (piece, number) in pieces.zip(1..) {
            let suffix = if number == 1 { String::new() } else { format!("-{number}") };
            let mark = if number < count { "+" } else { "" };
            head = head.header(format!("quorate-session{suffix}"), [piece, mark.as_bytes()].concat());
        }
    }
    head
}

/// The response as if the node had sent the whole token.
pub(super) fn with_whole_session(
    mut reply: Reply,
    sent: &[(HeaderName, HeaderValue)],
) -> Result<Reply, AttemptError> {
    if let Some(changes) = reply.headers.remove(CHANGES_HEADER) {
        restore(&mut reply, token(sent), changes.as_bytes())
            .ok_or(AttemptError::Foreign { status: reply.status.as_u16() })?;
    }
    Ok(reply)
}

fn restore(reply: &mut Reply, sent: &[u8], header: &[u8]) -> Option<()> {
    let parse = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<Session>().ok();
    let changes = if header.starts_with(b"body") {
        let line = reply.body.split_to(reply.body.iter().position(|byte| *byte == b'\n')? + 1);
        parse(line.strip_prefix(b":")?.trim_ascii_end())?
    } else {
        parse(header)?
    };
    if header == b"body-304" {
        reply.status = StatusCode::NOT_MODIFIED;
    }
    let token = parse(sent)?.changed(changes).to_string();
    if let Some(receipt) = reply.headers.get_mut(RECEIPT_HEADER) {
        // Tools print the receipt, so its other text stays as it is.
        let text = std::str::from_utf8(receipt.as_bytes()).ok()?;
        *receipt = text.replacen(r#""session":"""#, &format!(r#""session":"{token}""#), 1).try_into().ok()?;
    }
    reply.headers.insert(SESSION_HEADER, token.try_into().ok()?);
    Some(())
}
