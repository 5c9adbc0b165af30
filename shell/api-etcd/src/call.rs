//! Options of a call outside its message: gRPC's `grpc-timeout`, and Quorate's own request metadata, documented in
//! `docs/reference/etcd.md`. Invalid options are rejected: ignoring them would silently weaken a guarantee.

use std::{fmt::Display, str::FromStr, time::Duration};

use access::Need;
use axum::http::{Extensions, HeaderMap};
use etcd::error::USER_EMPTY;
use gateway::{Caller, Scope};
use keyspace::IdempotencyKey;
use node::{Op, Options};
use tonic::{Request, Status};
use types::{ErrorCode, Problem, contract::Read};

use super::api::{TIME_LIMIT_DEFAULT, status, status_as};

/// Prefix of Quorate's own metadata.
pub(super) const OWN_PREFIX: &str = "quorate-";
/// Acknowledgement that a write requires.
const ACK: &str = "quorate-ack";
/// Consistency level of a read.
const READ: &str = "quorate-read";
/// Session token.
const SESSION: &str = "quorate-session";
/// Idempotency key: the write is applied at most once under it.
const IDEMPOTENCY_KEY: &str = "quorate-idempotency-key";
/// Longest time limit that a call may request.
const TIME_LIMIT_MAX: Duration = Duration::from_secs(300);

/// The caller and the options of a call.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub caller: Caller,
    pub options: Options,
    pub time_limit: Duration,
    /// The client's own time limit, for calls that otherwise wait without limit.
    pub asked_time_limit: Option<Duration>,
    /// Permissions that the call's requests need instead of their own; empty for their own.
    pub needs: Vec<Need<'static>>,
    once: Option<IdempotencyKey>,
}

impl Call {
    /// The caller and the options of a request.
    pub fn of<T>(request: &Request<T>) -> Result<Call, Status> {
        Call::new(caller_of(request.extensions()), request.metadata().as_ref())
    }

    /// A call with the default options.
    pub fn plain(caller: Caller) -> Call {
        Call {
            caller,
            options: Options::default(),
            time_limit: TIME_LIMIT_DEFAULT,
            asked_time_limit: None,
            needs: Vec::new(),
            once: None,
        }
    }

    /// Reads the options from the metadata.
    pub fn new(mut caller: Caller, metadata: &HeaderMap) -> Result<Call, Status> {
        caller.read_headers(metadata);
        let asked_time_limit = asked_time_limit(metadata)?;
        let time_limit = asked_time_limit.map_or(TIME_LIMIT_DEFAULT, |asked| asked.min(TIME_LIMIT_MAX));
        if !metadata.keys().any(|name| name.as_str().starts_with(OWN_PREFIX)) {
            return Ok(Call { time_limit, asked_time_limit, ..Call::plain(caller) });
        }
        let options = Options {
            ack: word(metadata, ACK)?,
            read: word(metadata, READ)?,
            session: word(metadata, SESSION)?.unwrap_or_default(),
            ..Options::default()
        };
        options.validate().map_err(|problem| status(&problem))?;
        let once = text(metadata, IDEMPOTENCY_KEY)?.map(|key| IdempotencyKey::new(key.as_bytes().to_vec()));
        let once = once.transpose().map_err(|problem| status(&problem))?;
        Ok(Call { caller, options, time_limit, asked_time_limit, needs: Vec::new(), once })
    }

    /// Allows this node's replica to serve a read, unless the call requests another level.
    pub fn serializable(mut self) -> Call {
        self.options.read.get_or_insert(Read::Eventual);
        self
    }

    /// Whether the call has an idempotency key, which a refused transaction uses up.
    pub fn has_idempotency_key(&self) -> bool {
        self.once.is_some()
    }

    /// The same call, whose requests need this permission instead of their own.
    pub fn under(self, need: Need<'static>) -> Call {
        Call { needs: vec![need], ..self }
    }

    /// The gRPC status of a problem of this call.
    pub fn status(&self, problem: &Problem) -> Status {
        match problem.code {
            ErrorCode::Unauthenticated if self.caller.user().is_none() => status_as(USER_EMPTY, problem),
            _ => status(problem),
        }
    }

    /// The call's options, for a typed call to this keyspace.
    pub fn scope(&self, keyspace: &str) -> Scope {
        Scope::new(keyspace, self.time_limit).with(self.options.clone()).once(self.once.clone())
    }

    /// A change, with the call's idempotency key if there is one.
    pub fn command(&self, command: keyspace::Command) -> Op {
        match &self.once {
            Some(key) => Op::Once(key.clone(), command),
            None => Op::Command(command),
        }
    }

    /// A transaction: a query if it only reads, otherwise a change.
    pub fn txn(&self, txn: keyspace::Txn) -> Op {
        match &self.once {
            Some(key) if !txn.is_read_only() => Op::Once(key.clone(), keyspace::Command::Txn(txn)),
            _ => Op::from(txn),
        }
    }
}

/// The caller of a request that has passed [`Services`](crate::calls::Services).
pub(super) fn caller_of(extensions: &Extensions) -> Caller {
    extensions.get().cloned().expect("every call gets its caller before it is routed")
}

fn text<'a>(metadata: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Status> {
    // Calls have few headers, so comparing their names costs less than parsing and hashing this one.
    let mut values = metadata.iter().filter(|(other, _)| other.as_str() == name).map(|(_, value)| value);
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value.to_str().map(Some).map_err(|_| invalid(name, &"it is not text")),
        (Some(_), Some(_)) => Err(invalid(name, &"it is given twice")),
    }
}

/// One option.
///
/// # Errors
/// If it is invalid.
fn word<T>(metadata: &HeaderMap, name: &str) -> Result<Option<T>, Status>
where
    T: FromStr,
    T::Err: Display,
{
    text(metadata, name)?
        .map(|text| text.parse().map_err(|reason: T::Err| invalid(name, &reason)))
        .transpose()
}

fn invalid(name: &str, reason: &dyn Display) -> Status {
    Status::invalid_argument(format!("quorate: metadata {name}: {reason}"))
}

/// `grpc-timeout` (gRPC over HTTP/2, "Requests"): at most eight digits and a unit.
fn asked_time_limit(metadata: &HeaderMap) -> Result<Option<Duration>, Status> {
    const NAME: &str = "grpc-timeout";
    let Some(text) = text(metadata, NAME)? else { return Ok(None) };
    let malformed = || invalid(NAME, &"it is not up to eight digits and one of H, M, S, m, u, n");
    let (digits, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or_else(malformed)?;
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(malformed());
    }
    let number: u64 = digits.parse().map_err(|_| malformed())?;
    let time = match unit {
        "H" => Duration::from_secs(number * 3_600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return Err(malformed()),
    };
    Ok(Some(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_of_grpc() {
        let of = |text: &'static str| {
            let mut metadata = HeaderMap::new();
            metadata.insert("grpc-timeout", text.parse().expect("ASCII"));
            asked_time_limit(&metadata).ok().flatten()
        };
        assert_eq!(of("5S"), Some(Duration::from_secs(5)));
        assert_eq!(of("99999999m"), Some(Duration::from_millis(99_999_999)));
        assert_eq!(of("1500u"), Some(Duration::from_micros(1_500)));
        for text in ["", "S", "5", "-5S", "123456789S", "5s", "5 S"] {
            assert_eq!(of(text), None, "{text:?}");
        }
    }
}
