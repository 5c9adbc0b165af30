//! The users of the Kafka API's own scheme, which are one fact of the meta group. Both functions fail once access
//! control is enforced.

use access::Need;
use kafka::sasl::Users;
use node::Fact;
use types::Problem;

pub use crate::access::entropy;
use crate::{
    access::{KAFKA_FACT, kafka_users},
    handle::NodeHandle,
};

/// The current users, confirmed by the meta group's leader.
pub async fn read(node: &NodeHandle) -> Result<Users, Problem> {
    kafka_users(&node.read_realm(KAFKA_FACT, &Need::Root, "read Kafka users").await?)
}

/// Changes the users atomically. `edit` may run on several versions.
pub async fn change<T>(node: &NodeHandle, edit: impl Fn(&mut Users) -> T) -> Result<T, Problem> {
    let edit = |fact: &Fact| {
        let mut users = kafka_users(fact)?;
        let (result, value) = (edit(&mut users), users.encode());
        // Other nodes also confirm a new user, since a failed SCRAM exchange is not repeated.
        Ok((result, (value != fact.value).then_some((value, true))))
    };
    node.change_realm(KAFKA_FACT, Need::Root, "change Kafka users", edit).await
}
