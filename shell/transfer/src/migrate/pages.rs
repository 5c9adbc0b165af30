//! Iterates over all keys of a range in order, in pages at one revision. Memory is bounded by a page.

use std::collections::VecDeque;

use bytes::Bytes;
use etcd::pb::{etcdserverpb::RangeRequest, mvccpb::KeyValue};
use etcd_rpc::etcdserverpb::kv_client::KvClient;
use tonic::Status;

use crate::etcd_client::{Etcd, Service};

/// Target size of a page: bytes of its keys and values.
const PAGE_BYTES: usize = 2 * 1024 * 1024;
/// Number of keys on the first page. Later pages have as many as [`PAGE_BYTES`] allow.
const PAGE_KEYS: usize = 64;
const PAGE_KEYS_MAX: usize = 2_000;

/// A range of keys, as etcd's protocol represents it.
#[derive(Clone, Debug)]
pub struct Keys {
    pub start: Bytes,
    pub end: Bytes,
}

impl Keys {
    /// Returns the range of all keys with this prefix.
    pub fn of_prefix(prefix: &[u8]) -> Keys {
        if prefix.is_empty() {
            return Keys { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };
        }
        let last = prefix.iter().rposition(|byte| *byte != 0xff);
        let end = last.map_or(vec![0], |last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end
        });
        Keys { start: Bytes::copy_from_slice(prefix), end: end.into() }
    }
}

/// An iterator over the keys of a range, which reads them in pages.
pub struct Pages {
    kv: KvClient<Service>,
    next: Option<Bytes>,
    end: Bytes,
    revision: i64,
    page_keys: usize,
    page: VecDeque<KeyValue>,
}

impl Pages {
    /// Iterates at this revision. With revision 0, each page is read at the newest revision; that is consistent
    /// only if nobody else writes to the range.
    pub fn of(etcd: &Etcd, keys: &Keys, revision: i64) -> Pages {
        Pages {
            kv: etcd.kv(),
            next: Some(keys.start.clone()),
            end: keys.end.clone(),
            revision,
            page_keys: PAGE_KEYS,
            page: VecDeque::new(),
        }
    }

    /// Returns the next key without taking it; `None` after the last key.
    pub async fn peek(&mut self) -> Result<Option<&KeyValue>, Status> {
        while self.page.is_empty()
            && let Some(start) = self.next.take()
        {
            let request = RangeRequest {
                key: start,
                range_end: self.end.clone(),
                limit: self.page_keys as i64,
                revision: self.revision,
                ..RangeRequest::default()
            };
            let answer = self.kv.range(request).await?.into_inner();
            let bytes: usize = answer.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
            if let Some(last) = answer.kvs.last().filter(|_| answer.more) {
                self.next = Some([&last.key[..], &[0]].concat().into());
                let each = (bytes / answer.kvs.len()).max(1);
                self.page_keys = (PAGE_BYTES / each).clamp(1, PAGE_KEYS_MAX);
            }
            self.page = answer.kvs.into();
        }
        Ok(self.page.front())
    }

    /// The keys that are read, but not taken yet.
    pub fn loaded(&self) -> impl Iterator<Item = &KeyValue> {
        self.page.iter()
    }

    /// Takes the key that [`Pages::peek`] returned.
    pub fn take(&mut self) -> Option<KeyValue> {
        self.page.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_ranges() {
        let of = |prefix: &[u8]| Keys::of_prefix(prefix).end.to_vec();
        assert_eq!(
            (of(b""), of(b"a"), of(b"a\xff"), of(b"\xff")),
            (vec![0], vec![b'b'], vec![b'b'], vec![0])
        );
    }
}
