//! Tests whether a set of key ranges together covers another range.

use crate::pb::authpb::Permission;

/// End of a range that extends to the last key.
pub(super) const TO_THE_LAST: &[u8] = &[0];

/// A range of keys, from `start` up to `end`.
struct Span<'a> {
    start: &'a [u8],
    end: End<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End<'a> {
    /// Directly after this key: the range has only that key.
    After(&'a [u8]),
    Before(&'a [u8]),
    Last,
}

impl<'a> Span<'a> {
    fn new(key: &'a [u8], range_end: &'a [u8]) -> Span<'a> {
        let end = match range_end {
            [] => End::After(key),
            TO_THE_LAST => End::Last,
            // A reversed range has no key. Any user who may access its start may request it.
            end if end <= key => End::After(key),
            end => End::Before(end),
        };
        Span { start: key, end }
    }
}

/// Whether the first end is at or after the second.
fn reaches(end: End<'_>, other: End<'_>) -> bool {
    match (end, other) {
        (End::Last, _) => true,
        (_, End::Last) => false,
        (End::After(key), End::After(other)) => key >= other,
        (End::Before(key), End::Before(other)) => key >= other,
        (End::Before(key), End::After(other)) => key > other,
        // The next key after `key` is `key` with a zero byte.
        (End::After(key), End::Before(other)) => other <= key || is_next(key, other),
    }
}

/// Whether no key lies between this end and this start.
fn touches(end: End<'_>, start: &[u8]) -> bool {
    match end {
        End::Last => true,
        End::Before(key) => start <= key,
        End::After(key) => start <= key || is_next(key, start),
    }
}

fn is_next(key: &[u8], next: &[u8]) -> bool {
    next.strip_prefix(key) == Some(&[0])
}

/// Whether the ranges of the permissions together contain a range.
pub(super) fn covered<'a>(
    permissions: impl Iterator<Item = &'a Permission>,
    key: &[u8],
    range_end: &[u8],
) -> bool {
    let wanted = Span::new(key, range_end);
    let mut spans: Vec<Span<'_>> =
        permissions.map(|permission| Span::new(&permission.key, &permission.range_end)).collect();
    spans.sort_by_key(|span| span.start);
    let mut covered: Option<End<'_>> = None;
    for span in spans {
        let continues = match covered {
            None => span.start <= wanted.start,
            Some(end) => touches(end, span.start),
        };
        // A span that ends before the requested range covers none of it.
        let of_use = touches(span.end, wanted.start) && reaches(span.end, End::After(wanted.start));
        if !continues {
            return false;
        }
        if of_use && covered.is_none_or(|end| !reaches(end, span.end)) {
            covered = Some(span.end);
        }
        if covered.is_some_and(|end| reaches(end, wanted.end)) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn permission(key: &[u8], range_end: &[u8]) -> Permission {
        Permission { perm_type: 0, key: key.to_vec().into(), range_end: range_end.to_vec().into() }
    }

    /// All keys of up to three letters from a small alphabet that includes zero. They suffice to distinguish ranges
    /// with such bounds.
    fn all_keys() -> Vec<Vec<u8>> {
        let mut keys = vec![Vec::new()];
        for _ in 0..4 {
            let longer: Vec<Vec<u8>> = keys
                .iter()
                .flat_map(|key| [0, b'a', b'b', b'c'].map(|letter| [&key[..], &[letter]].concat()))
                .collect();
            keys.extend(longer);
            keys.sort();
            keys.dedup();
        }
        keys
    }

    fn has(key: &[u8], start: &[u8], range_end: &[u8]) -> bool {
        match range_end {
            [] => key == start,
            TO_THE_LAST => key >= start,
            end if end <= start => key == start,
            end => start <= key && key < end,
        }
    }

    fn ends() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(prop_oneof![Just(0), Just(b'a'), Just(b'b'), Just(b'c')], 0..3)
    }

    proptest! {
        #[test]
        fn covered_is_every_key_covered(
            granted in proptest::collection::vec((ends(), ends()), 0..5),
            wanted in (ends(), ends()),
        ) {
            let permissions: Vec<Permission> =
                granted.iter().map(|(key, range_end)| permission(key, range_end)).collect();
            let (key, range_end) = &wanted;
            let by_keys = all_keys().iter().filter(|each| has(each, key, range_end)).all(|each| {
                granted.iter().any(|(key, range_end)| has(each, key, range_end))
            });
            // Without an end, the range has keys after all those that were tried.
            let last = vec![0xff; 8];
            let behind = !has(&last, key, range_end)
                || granted.iter().any(|(key, range_end)| has(&last, key, range_end));
            prop_assert_eq!(covered(permissions.iter(), key, range_end), by_keys && behind);
        }
    }
}
