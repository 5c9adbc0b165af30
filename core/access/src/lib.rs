//! Users, roles and permissions for all client APIs. See `docs/internals/access.md`.

mod change;
mod grant;
mod need;
mod record;

pub use change::{Change, UserEdit};
pub use grant::{Action, Grant, Kind, Names, Resource};
pub use need::{Need, Span};
pub use record::{
    ANONYMOUS, Api, AuditLevel, HTTP_FILE_USER, Limits, PERSONAL, Protected, REDIS_FILE_USER, ROOT, Record, Role,
    Secret, Token, User, Verifier,
};
