//! The connections of users who have logged in.

use types::Problem;

use crate::{caller::Caller, gate::ConnectionPermit, state::Gateway};

impl Gateway {
    /// Counts a connection for the limit `connections` of the caller's user, until the permit is dropped.
    ///
    /// # Errors
    /// `OVERLOADED` at the limit.
    pub fn connection_of(&self, caller: &Caller) -> Result<ConnectionPermit, Problem> {
        // A node that starts knows no stored user.
        self.node(caller).map_or_else(|_| Ok(ConnectionPermit::default()), |node| node.pass().connect())
    }
}
