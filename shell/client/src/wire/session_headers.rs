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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::HeaderMap;

    use super::*;

    /// Parts of tokens in any order, with a few arbitrary bytes.
    fn arbitrary(random: &mut fastrand::Rng) -> Vec<u8> {
        let parts =
            ["1:2,", "1:0,", "7:9", ";3=", ";4=5:6", "@8.1", ":", "\n", "18446744073709551616", "body"];
        let mut bytes = Vec::new();
        for _ in 0..random.usize(..6) {
            match parts.get(random.usize(..=parts.len())) {
                Some(part) => bytes.extend_from_slice(part.as_bytes()),
                None => bytes.push(random.u8(..)),
            }
        }
        bytes
    }

    /// The whole token, and the remaining body.
    fn restored(sent: &[u8], header: &[u8], body: &[u8]) -> Option<(String, Bytes)> {
        let mut reply =
            Reply { status: StatusCode::OK, headers: HeaderMap::new(), body: Bytes::copy_from_slice(body) };
        reply.headers.insert(RECEIPT_HEADER, HeaderValue::from_static(r#"{"session":""}"#));
        restore(&mut reply, sent, header)?;
        let token = reply.headers[SESSION_HEADER].to_str().unwrap().to_owned();
        assert_eq!(token.parse::<Session>().unwrap().to_string(), token);
        assert_eq!(reply.headers[RECEIPT_HEADER].to_str().unwrap(), format!(r#"{{"session":"{token}"}}"#));
        Some((token, reply.body))
    }

    #[test]
    fn arbitrary_changes_are_refused_or_give_the_same_token_in_header_and_body() {
        let mut accepted = 0;
        for seed in 0..20_000 {
            let random = &mut fastrand::Rng::with_seed(seed);
            let (sent, changes, body) = (arbitrary(random), arbitrary(random), arbitrary(random));
            let result = restored(&sent, &changes, &body);
            let Some((token, rest)) = result.filter(|_| !changes.starts_with(b"body")) else { continue };
            assert_eq!(rest, body, "seed {seed}");
            let again = restored(token.as_bytes(), &changes, &body);
            assert_eq!(again, Some((token, rest)), "seed {seed}");
            let with_line = [b":".as_slice(), changes.as_slice(), b"\n".as_slice(), body.as_slice()].concat();
            assert_eq!(restored(&sent, b"body", &with_line), again, "seed {seed}");
            accepted += 1;
        }
        assert!((1_000..19_000).contains(&accepted), "{accepted}");
    }
}
