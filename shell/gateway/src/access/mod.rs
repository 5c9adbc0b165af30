//! A node's knowledge of users: their policies, the proofs that these are current, and logins. See
//! `core/access/README.md`.

pub mod audit;
mod facts;
mod issued;
mod key_fetches;
mod logins;
mod metrics;
mod outcomes;
mod parity;
mod passwords;
mod peers;
mod policies;
mod proof_file;
mod proofs;
pub(crate) mod reshard_facts;
mod sessions;
mod setup;
mod state;
mod strangers;
#[cfg(test)]
mod tests;
mod tokens;

pub(crate) use facts::{KAFKA_FACT, RECORD_FACT, etcd_fact, etcd_store, kafka_users};
pub use issued::AcceptedToken;
pub(crate) use key_fetches::FetchFailure;
pub use key_fetches::FetchStatus;
pub use logins::SentCredential;
pub(crate) use metrics::AccessCollector;
pub use oidc::KubernetesKeys;
pub use outcomes::{Changed, EnableOptions, Enabled};
pub use parity::ClusterSetup;
pub use passwords::PASSWORD_BYTES_MAX;
pub(crate) use policies::Policies;
pub(crate) use proofs::Strictness;
pub(crate) use setup::title;
pub use setup::{AccessOptions, ApiSetup, KafkaSetup, RedisSetup};
pub(crate) use state::AccessState;
pub use strangers::UnknownClient;
pub use tokens::{NewToken, entropy};
