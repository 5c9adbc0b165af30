//! Users, roles and permissions, with etcd's rules for their changes (its `server/auth/store.go`).
//!
//! Everything here is a function of its arguments. Passwords arrive already hashed. Nothing here checks a permission:
//! [`Store::to_record`] turns the users into a record of the crate `access`, whose policy the gateway enforces.

mod projection;
mod record;
mod store;

pub use projection::{admin_role, stored_role};
pub use record::{AUTH_BYTES_MAX, Malformed};
pub use store::{ROOT, Store, User};
