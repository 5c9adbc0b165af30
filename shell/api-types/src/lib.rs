//! The bodies of Quorate's HTTP API: requests, responses and the data of server-sent events. The server, the Rust
//! client and the command line share these types, and the server derives its OpenAPI document from them.
//!
//! - **Requests are strict.** They reject unknown fields, and use the parsers in [`strict`].
//! - **Responses are lenient.** They ignore unknown fields, and accept unknown words: an enum has a variant with
//!   `#[serde(other)]` and `#[schemars(skip)]`. A field that release 0.7.0 lacks has `#[serde(default)]`.
//! - **Types grow.** A new public struct or enum is `non_exhaustive`, and a new field never needs a second type.
//!
//! The OpenAPI document follows these rules:
//!
//! - A field's doc comment is its description, so it is written for users of any language, without links.
//! - A type is a component under its own name, unless it has `#[schemars(rename = "...")]` or `#[schemars(inline)]`.
//! - A field of a response is required unless it has `skip_serializing_if`. A field of a request is required unless it
//!   is an `Option` or has a default.
//! - A required `Option` may be null. An optional field is never null, unless it has
//!   `#[schemars(extend("nullable" = true))]`.
//! - An object has no other fields, unless it has `#[schemars(extend("additionalProperties" = true))]`.

pub mod access;
pub mod backup;
pub mod batch;
pub mod binary;
pub mod cluster;
pub mod collections;
pub mod conflicts;
pub mod health;
pub mod kafka_users;
pub mod keys;
pub mod keyspaces;
pub mod leases;
pub mod ledger;
mod lenient;
pub mod limits;
pub mod locks;
pub mod lost_writes;
pub mod nodes;
pub mod pipeline;
pub mod placer;
pub mod plan;
pub mod problem;
pub mod provisional;
pub mod receipt;
pub mod replicas;
pub mod reshard;
pub mod rewind;
pub mod runs;
mod shapes;
pub mod slow;
pub mod standby;
pub mod status;
pub mod streams;
pub mod strict;
#[cfg(test)]
mod tests;
pub mod timeline;
pub mod top;
pub mod txn;
pub mod upgrade;
pub mod values;
pub mod watch;
