//! Commands on the expiry of a hash's fields, as in Redis 8. Each has one result for each field that it names.

use bytes::Bytes;

use crate::{
    Answer, Expiry, Failure, Reply, View,
    arguments::{Time, is, lives_for, positive},
    collection::Members,
    hashes::open,
    number::whole,
};

/// The latest expiry of a field that Redis accepts, in milliseconds since the Unix epoch.
const END_MS_MAX: i64 = (1 << 46) - 1;

/// The results for a field that does not exist, and for a field without an expiry.
const NO_FIELD: Reply = Reply::Int(-2);
const NO_EXPIRY: Reply = Reply::Int(-1);

/// The form of the time in a command's name.
fn time_of(name: &[u8]) -> Time {
    let name = name.to_ascii_lowercase();
    match (name.starts_with(b"hp"), name.ends_with(b"at") || name.ends_with(b"time")) {
        (false, false) => Time::Seconds,
        (true, false) => Time::Millis,
        (false, true) => Time::UnixSeconds,
        (true, true) => Time::UnixMillis,
    }
}

/// Milliseconds until a field's expiry; 0 or less if it has passed.
fn left_ms(view: &View<'_>, time: Time, text: &[u8], command: &[u8]) -> Result<i64, Failure> {
    if whole(text)? < 0 {
        return Err(Failure::known("ERR invalid expire time, must be >= 0"));
    }
    let command = String::from_utf8_lossy(command).to_lowercase();
    let left_ms = time.left_ms(view, text, &command)?;
    if left_ms.saturating_add(view.now_ms() as i64) > END_MS_MAX {
        return Err(Failure::new(format!("ERR invalid expire time in '{command}' command")));
    }
    Ok(left_ms)
}

/// Parses `FIELDS count field ...`, for a command without options.
fn only_fields(arguments: &[Bytes]) -> Result<&[Bytes], Failure> {
    if !is(&arguments[2], "fields") {
        return Err(Failure::known("ERR Mandatory argument FIELDS is missing or not at the right position"));
    }
    match positive(&arguments[3]) {
        None => Err(Failure::known("ERR Number of fields must be a positive integer")),
        Some(count) if count == arguments.len() - 4 => Ok(&arguments[4..]),
        Some(_) => Err(Failure::known("ERR The `numfields` parameter must match the number of arguments")),
    }
}

/// The arguments after an option's name.
type Rest<'a, 'b> = &'b mut std::slice::Iter<'a, Bytes>;

/// The form of a command's `FIELDS count ...`, with its errors.
struct FieldsForm {
    /// The number of arguments for each field.
    width: usize,
    invalid_count: &'static str,
    /// The error if `FIELDS` is one of the last two arguments; `None` if the count is examined first.
    truncated: Option<&'static str>,
}

/// Parses `FIELDS count ...` with the options before and after it. `option` returns whether it knows a name.
fn fields_among_options<'a>(
    arguments: &'a [Bytes],
    FieldsForm { width, invalid_count, truncated }: FieldsForm,
    mut option: impl FnMut(&Bytes, Rest<'a, '_>) -> Result<bool, Failure>,
) -> Result<&'a [Bytes], Failure> {
    const WRONG_COUNT: Failure = Failure::known("ERR wrong number of arguments");
    let (mut rest, mut fields) = (arguments.iter(), None);
    while let Some(word) = rest.next() {
        if is(word, "fields") {
            if fields.is_some() {
                return Err(Failure::known("ERR FIELDS keyword specified multiple times"));
            }
            if let Some(truncated) = truncated.filter(|_| rest.len() < 2) {
                return Err(Failure::known(truncated));
            }
            let count = positive(rest.next().ok_or(WRONG_COUNT)?).ok_or(Failure::known(invalid_count))?;
            let (named, after) =
                rest.as_slice().split_at_checked(count.saturating_mul(width)).ok_or(WRONG_COUNT)?;
            (fields, rest) = (Some(named), after.iter());
        } else if !option(word, &mut rest)? {
            let name = word[..word.len().min(QUOTED_BYTES_MAX)].escape_ascii();
            return Err(Failure::new(format!("ERR unknown argument: {name}")));
        }
    }
    fields.ok_or(Failure::known("ERR missing FIELDS argument"))
}

/// Most bytes of an unknown option that an error repeats.
const QUOTED_BYTES_MAX: usize = 128;

/// The expiry among the options of `HGETEX` or `HSETEX`.
struct ExpiryOption<'a> {
    command: &'a [u8],
    /// The option without a time: `PERSIST` or `KEEPTTL`.
    plain_name: &'static str,
    is_plain: bool,
    timed: Option<Expiry>,
}

impl<'a> ExpiryOption<'a> {
    fn new(command: &'a [u8], plain_name: &'static str) -> ExpiryOption<'a> {
        ExpiryOption { command, plain_name, is_plain: false, timed: None }
    }

    /// Returns whether the word is such an option.
    fn parse(&mut self, view: &View<'_>, word: &[u8], rest: Rest<'_, '_>) -> Result<bool, Failure> {
        let time = Time::of_option(word);
        if time.is_none() && !is(word, self.plain_name) {
            return Ok(false);
        }
        if self.is_plain || self.timed.is_some() {
            let last = self.plain_name;
            return Err(Failure::new(format!(
                "ERR Only one of EX, PX, EXAT, PXAT or {last} arguments can be specified"
            )));
        }
        if let Some(time) = time {
            let text = rest.next().ok_or(Failure::known("ERR missing expire time"))?;
            self.timed = Some(lives_for(left_ms(view, time, text, self.command)?));
        }
        self.is_plain = time.is_none();
        Ok(true)
    }
}

/// Saves a hash whose fields have got this expiry, with the event for it.
fn save(view: &mut View<'_>, hash: &Members<'_>, expiry: Expiry) -> Result<(), Failure> {
    view.observed.side_event = Some(match expiry {
        Expiry::Never => "hpersist",
        Expiry::In(0) => "hdel",
        _ => "hexpire",
    });
    let saved = hash.save(view);
    view.observed.side_event = None;
    saved
}

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field ...`, `HPEXPIRE`, `HEXPIREAT` and `HPEXPIREAT`
pub(super) fn hexpire(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut hash, time) = (open(view, &arguments[1])?, time_of(&arguments[0]));
    let (left_ms, mut condition) = (left_ms(view, time, &arguments[2], &arguments[0])?, None);
    let form = FieldsForm {
        width: 1,
        invalid_count: "ERR Parameter `numFields` should be greater than 0",
        truncated: Some("ERR FIELDS requires at least numfields and one field argument"),
    };
    let names = fields_among_options(&arguments[3..], form, |word, _| {
        let Some(name) = ["nx", "xx", "gt", "lt"].into_iter().find(|name| is(word, name)) else {
            return Ok(false);
        };
        let is_only = *condition.get_or_insert(name) == name;
        is_only.then_some(true).ok_or(Failure::known("ERR Multiple condition flags specified"))
    })?;
    let mut results = Vec::new();
    for name in names {
        if !hash.contains(view, name)? {
            results.push(NO_FIELD);
            continue;
        }
        let before = hash.expiry(view, name)?;
        let before_ms = view.left_ms(before, time.is_absolute())?;
        let is_met = match condition {
            Some("nx") => before_ms.is_none(),
            Some("xx") => before_ms.is_some(),
            // A field without an expiry counts as living longer than any other.
            Some("gt") => before_ms.is_some_and(|before_ms| left_ms > before_ms),
            Some(_) => before_ms.is_none_or(|before_ms| left_ms < before_ms),
            None => true,
        };
        if is_met {
            hash.expire(view, name, lives_for(left_ms))?;
        }
        results.push(if is_met && left_ms <= 0 { Reply::Int(2) } else { Reply::yes(is_met) });
    }
    save(view, &hash, lives_for(left_ms))?;
    Ok(Reply::Array(results))
}

/// `HTTL key FIELDS count field ...`, `HPTTL`, `HEXPIRETIME` and `HPEXPIRETIME`. Seconds are rounded up.
pub(super) fn httl(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (hash, time) = (open(view, &arguments[1])?, time_of(&arguments[0]));
    let result = |name: &Bytes| {
        if !hash.contains(view, name)? {
            return Ok(NO_FIELD);
        }
        let expiry = hash.expiry(view, name)?;
        let Some(left_ms) = view.left_ms(expiry, time.is_absolute())? else { return Ok(NO_EXPIRY) };
        let time_ms = left_ms.saturating_add(if time.is_absolute() { view.now_ms() as i64 } else { 0 });
        let in_seconds = matches!(time, Time::Seconds | Time::UnixSeconds);
        Ok(Reply::Int(if in_seconds { time_ms.saturating_add(999) / 1_000 } else { time_ms }))
    };
    only_fields(arguments)?.iter().map(result).collect::<Result<_, _>>().map(Reply::Array)
}

/// `HPERSIST key FIELDS count field ...`
pub(super) fn hpersist(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut hash, mut results) = (open(view, &arguments[1])?, Vec::new());
    for name in only_fields(arguments)? {
        results.push(if !hash.contains(view, name)? {
            NO_FIELD
        } else if hash.expiry(view, name)? == Expiry::Never {
            NO_EXPIRY
        } else {
            hash.expire(view, name, Expiry::Never)?;
            Reply::Int(1)
        });
    }
    save(view, &hash, Expiry::Never)?;
    Ok(Reply::Array(results))
}

/// `HGETDEL key FIELDS count field ...`
pub(super) fn hgetdel(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut hash, mut values) = (open(view, &arguments[1])?, Vec::new());
    for name in only_fields(arguments)? {
        values.push(Reply::maybe(hash.get(view, name)?));
        hash.remove(view, [name])?;
    }
    hash.save(view)?;
    Ok(Reply::Array(values))
}

/// The form of `HGETEX`.
const NAMES: FieldsForm =
    FieldsForm { width: 1, invalid_count: "ERR invalid number of fields", truncated: None };
/// The form of `HSETEX`.
const NAMES_WITH_VALUES: FieldsForm = FieldsForm { width: 2, ..NAMES };

/// `HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS count field ...`
pub(super) fn hgetex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut hash, mut option) = (open(view, &arguments[1])?, ExpiryOption::new(&arguments[0], "PERSIST"));
    let names = fields_among_options(&arguments[2..], NAMES, |word, rest| option.parse(view, word, rest))?;
    let (expiry, mut values) = (option.timed.unwrap_or(Expiry::Never), Vec::new());
    for name in names {
        let value = hash.get(view, name)?;
        if value.is_some()
            && (option.timed.is_some() || option.is_plain && hash.expiry(view, name)? != expiry)
        {
            hash.expire(view, name, expiry)?;
        }
        values.push(Reply::maybe(value));
    }
    save(view, &hash, expiry)?;
    Ok(Reply::Array(values))
}

/// `HSETEX key [FNX | FXX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] FIELDS count field value ...`: sets all fields or
/// none.
pub(super) fn hsetex(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let (mut option, mut must_exist) = (ExpiryOption::new(&arguments[0], "KEEPTTL"), None);
    let given = fields_among_options(&arguments[2..], NAMES_WITH_VALUES, |word, rest| {
        if !is(word, "fnx") && !is(word, "fxx") {
            return option.parse(view, word, rest);
        }
        let is_only = must_exist.replace(is(word, "fxx")).is_none();
        is_only.then_some(true).ok_or(Failure::known("ERR Only one of FXX or FNX arguments can be specified"))
    })?;
    let mut hash = open(view, &arguments[1])?;
    if let Some(must_exist) = must_exist {
        for name in given.iter().step_by(2) {
            if hash.contains(view, name)? != must_exist {
                return Ok(Reply::Int(0));
            }
        }
    }
    for [name, value] in given.as_chunks().0 {
        match option.is_plain {
            true => hash.update(view, name, value.clone())?,
            false => drop(hash.put(view, name, value.clone())?),
        }
    }
    let Some(expiry) = option.timed else { return hash.save(view).map(|()| Reply::Int(1)) };
    for name in given.iter().step_by(2) {
        hash.expire(view, name, expiry)?;
    }
    save(view, &hash, expiry).map(|()| Reply::Int(1))
}
