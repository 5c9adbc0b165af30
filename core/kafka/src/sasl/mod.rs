//! Authentication with SASL: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628). As in Kafka, names and
//! passwords are not normalized.

mod login;
mod record;
#[cfg(test)]
mod tests;
mod users;
mod verifier;

pub use login::{Login, MECHANISMS, OAUTHBEARER, PLAIN, bearer, plain};
pub use record::{changes_of_user, renewed_verifiers};
pub use users::{CredentialChange, Password, USER_BYTES_MAX, Users, changes_by_user};
pub use verifier::Scram;
