//! The rest of a rejected request's body, in the HTTP API and in etcd's JSON gateway.
//!
//! Many clients read a response only after they have sent the whole body. If the connection closed earlier, such a
//! client would see a broken connection instead of the reason for the rejection.

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;

/// The server reads a rejected body up to this multiple of its size limit.
const DISCARDED_LIMITS: usize = 8;

/// Reads and discards the rest of a body whose size limit is `bytes_max`. The caller limits the time.
pub async fn discard(mut body: Body, bytes_max: usize) {
    let mut bytes = 0;
    while bytes < DISCARDED_LIMITS * bytes_max
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{StreamExt, stream};
    use tokio::sync::watch;

    use super::*;

    /// Discards a body of one-byte frames, and returns the number of bytes that were read.
    async fn discarded(bytes: usize, bytes_max: usize) -> usize {
        let (counter, read) = watch::channel(0);
        let frames = stream::repeat(Ok::<_, Infallible>("x")).take(bytes);
        let frames = frames.inspect(move |_| counter.send_modify(|read| *read += 1));
        discard(Body::from_stream(frames), bytes_max).await;
        *read.borrow()
    }

    #[tokio::test]
    async fn a_body_is_read_to_its_end_but_not_forever() {
        assert_eq!(discarded(25, 10).await, 25);
        assert_eq!(discarded(usize::MAX, 10).await, 80);
    }
}
