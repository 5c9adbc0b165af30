//! `SORT` and `SORT_RO`. Texts are ordered by their bytes, as in Redis with the locale `C`.

use std::{ops::Range, slice};

use bytes::Bytes;

use crate::{
    Answer, Failure, Reply, Value, View,
    arguments::is,
    collection::{Members, Step},
    lists,
    number::{fraction, whole},
    value::CollectionKind,
};

#[derive(Default)]
struct Options<'a> {
    is_descending: bool,
    is_alpha: bool,
    /// Whether a pattern of `BY` has no `*`.
    keeps_order: bool,
    /// The offset and the count.
    limit: Option<(i64, i64)>,
    by: Option<&'a Bytes>,
    gets: Vec<&'a Bytes>,
    store: Option<&'a Bytes>,
}

/// The value by which an element is ordered.
#[derive(PartialEq, PartialOrd)]
enum Weight {
    Number(f64),
    Text(Option<Bytes>),
}

impl<'a> Options<'a> {
    fn parse(arguments: &'a [Bytes]) -> Result<Options<'a>, Failure> {
        let (mut options, mut words) = (Options::default(), arguments.iter().skip(2));
        while let Some(word) = words.next() {
            let mut operand = || words.next().ok_or(Failure::SYNTAX);
            match word.to_ascii_lowercase().as_slice() {
                b"asc" => options.is_descending = false,
                b"desc" => options.is_descending = true,
                b"alpha" => options.is_alpha = true,
                b"limit" => {
                    let (offset, count) = (operand()?, operand()?);
                    options.limit = Some((whole(offset)?, whole(count)?));
                }
                b"by" => options.keeps_order |= !options.by.insert(operand()?).contains(&b'*'),
                b"get" => options.gets.push(operand()?),
                b"store" if is(&arguments[0], "sort") => options.store = Some(operand()?),
                _ => return Err(Failure::SYNTAX),
            }
        }
        Ok(options)
    }

    /// The wanted positions among this number of ordered elements.
    fn window(&self, length: u64) -> Range<u64> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = length.min(offset.max(0) as u64);
        start..u64::try_from(count).map_or(length, |count| length.min(start + count))
    }
}

/// The key of the option `STORE`.
pub(crate) fn destination(arguments: &[Bytes]) -> &[Bytes] {
    Options::parse(arguments).ok().and_then(|options| options.store).map_or(&[], slice::from_ref)
}

/// The prefixes of the keys that the options `BY` and `GET` read.
pub(crate) fn read_prefixes(arguments: &[Bytes]) -> Vec<&[u8]> {
    let Options { by, gets, .. } = Options::parse(arguments).unwrap_or_default();
    by.into_iter().chain(gets).filter_map(|pattern| Some(around_star(pattern)?.0)).collect()
}

fn around_star(pattern: &[u8]) -> Option<(&[u8], &[u8])> {
    pattern.iter().position(|byte| *byte == b'*').map(|at| (&pattern[..at], &pattern[at + 1..]))
}

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]`
pub(crate) fn sort(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let options = Options::parse(arguments)?;
    let mut values = Vec::new();
    for element in ordered(view, &arguments[1], &options)? {
        for pattern in &options.gets {
            values.push(look_up(view, pattern, &element)?);
        }
        if options.gets.is_empty() {
            values.push(Some(element));
        }
    }
    let Some(key) = options.store else {
        return Ok(Reply::Array(values.into_iter().map(Reply::maybe).collect()));
    };
    let values = Vec::from_iter(values.into_iter().map(Option::unwrap_or_default));
    lists::store(view, key, &values)?;
    Ok(Reply::count(values.len()))
}

/// The elements within the limit.
fn ordered(view: &mut View<'_>, key: &Bytes, options: &Options<'_>) -> Result<Vec<Bytes>, Failure> {
    let (kind, length) = match view.value(key)? {
        None => return Ok(Vec::new()),
        Some(Value::String(_)) => return Err(Failure::WRONG_TYPE),
        Some(Value::Whole(whole)) => (whole.kind, whole.len()),
        Some(Value::Paged(head)) => (head.kind, head.count),
    };
    let window = options.window(length);
    let mirrored =
        if options.is_descending { length - window.end..length - window.start } else { window.clone() };
    let read = if options.keeps_order { mirrored } else { 0..length };
    let mut elements: Vec<Bytes> = match kind {
        CollectionKind::List => lists::elements(view, key, read)?,
        CollectionKind::Set => within(Members::open(view, key, kind)?.all(view)?, read),
        CollectionKind::SortedSet => {
            within(Members::open(view, key, kind)?.by_rank(view, read, false)?, 0..length)
        }
        _ => return Err(Failure::WRONG_TYPE),
    };
    if options.keeps_order {
        if options.is_descending {
            elements.reverse();
        }
        return Ok(elements);
    }
    Step::SortMember.charge(view, length)?;
    let weighted =
        elements.into_iter().map(|element| weight(view, options, &element).map(|weight| (element, weight)));
    let mut weighted = weighted.collect::<Result<Vec<_>, _>>()?;
    weighted.sort_by(|one, other| {
        let order = one.1.partial_cmp(&other.1).expect("no weight is NaN");
        let order = if options.is_alpha { order } else { order.then_with(|| one.0.cmp(&other.0)) };
        if options.is_descending { order.reverse() } else { order }
    });
    Ok(within(weighted, window))
}

/// The names at these positions.
fn within<T>(named: Vec<(Bytes, T)>, positions: Range<u64>) -> Vec<Bytes> {
    named
        .into_iter()
        .take(positions.end as usize)
        .skip(positions.start as usize)
        .map(|(name, _)| name)
        .collect()
}

fn weight(view: &mut View<'_>, options: &Options<'_>, element: &Bytes) -> Result<Weight, Failure> {
    let text =
        options.by.map_or_else(|| Ok(Some(element.clone())), |pattern| look_up(view, pattern, element))?;
    view.charge_bytes(text.as_ref().map_or(0, Bytes::len))?;
    if options.is_alpha {
        return Ok(Weight::Text(text));
    }
    let number =
        text.filter(|text| !text.is_empty()).map_or(Some(0.0), |text| fraction(text.trim_ascii_start()));
    number.map(Weight::Number).ok_or(Failure::known("ERR One or more scores can't be converted into double"))
}

/// The string, or with `->` the field of a hash, that a pattern names for an element.
fn look_up(view: &mut View<'_>, pattern: &[u8], element: &Bytes) -> Result<Option<Bytes>, Failure> {
    Step::CopyMember.charge(view, 1)?;
    if pattern == b"#" {
        return Ok(Some(element.clone()));
    }
    view.charge_bytes(pattern.len() + element.len())?;
    let Some((prefix, rest)) = around_star(pattern) else { return Ok(None) };
    let arrow = rest.windows(3).position(|bytes| bytes.starts_with(b"->"));
    let key = Bytes::from([prefix, element, &rest[..arrow.unwrap_or(rest.len())]].concat());
    view.note_unnamed(&key);
    let found = match arrow {
        Some(at) => {
            Members::open(view, &key, CollectionKind::Hash).and_then(|hash| hash.get(view, &rest[at + 2..]))
        }
        None => view.string(&key),
    };
    if found == Err(Failure::WRONG_TYPE) { Ok(None) } else { found }
}
