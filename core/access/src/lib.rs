//! Users, roles and permissions for all client APIs. See `core/access/README.md`.
//!
//! A [`Record`] is the stored value, and [`Record::apply`] decides who may change it. A [`Policy`] is a compiled
//! record, which gives each credential its [`Rights`]. [`Freshness`] decides how long a node may use a policy.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod apply;
mod change;
mod denial;
mod encoding;
mod freshness;
mod grant;
mod import;
mod issuer;
mod need;
mod origins;
mod owners;
pub mod planted;
mod policy;
mod ranges;
mod record;
mod rights;
mod table;
mod views;
mod words;

pub use apply::Actor;
pub use change::{Change, UserEdit};
pub use denial::{denial, subject_denial};
pub use encoding::{RECORD_BYTES_MAX, USERS_MAX};
pub use freshness::{
    Freshness, PARTITIONED_STALE_S_DEFAULT, PROOF_INTERVAL_MS, PROOF_VALID_MS, REVOCATION_WAIT_MS,
    STALE_S_DEFAULT, STALE_S_MIN, Strictness,
};
pub use grant::{Action, Grant, Kind, Names, Resource};
pub use issuer::{Binding, Issuer, IssuerSettings, Subject};
pub use need::{Need, Span};
pub use policy::{Credential, Policy};
pub use ranges::Range;
pub use record::{
    ANONYMOUS, Api, AuditLevel, HTTP_FILE_USER, Limits, PERSONAL, Protected, REDIS_FILE_USER, ROOT, Record,
    Role, Secret, Token, User, Verifier, personal_role,
};
pub use rights::Rights;

/// The error for a change or a word that is not valid.
fn invalid(message: impl Into<String>, next_step: impl Into<String>) -> types::Problem {
    types::Problem::not_applied(types::ErrorCode::InvalidArgument, message, next_step)
}
