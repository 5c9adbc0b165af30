//! Users, roles and permissions, with etcd's rules (its `server/auth/store.go`).
//!
//! Everything here is a function of its arguments. Passwords arrive already hashed. The caller checks with
//! [`Store::admits`] that a change is permitted before it makes the change.

mod cover;
mod needs;
mod record;
mod store;

pub use needs::{Access, LeaseKeys, Needs};
pub use record::{AUTH_BYTES_MAX, Malformed};
pub use store::{ROOT, Store, User};
