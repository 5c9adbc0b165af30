//! The cancellation of a key's jobs, which has many steps but one record in the audit log.

use access::{Action, Kind, Need};
use stream::{
    JobKey,
    consume::jobs::{self, CancelCursor, CancelledJobs},
};
use types::{Applied, Problem};

use super::NodeStreams;
use crate::gate::{Administration, queue_resource};

/// Runs [`jobs::cancel_key`] after its checks and its audit record.
pub async fn cancel_key(
    streams: &NodeStreams,
    (group, stream): (&str, &str),
    key: &JobKey,
    from: Option<CancelCursor>,
) -> Result<CancelledJobs, Problem> {
    let (node, keyspace) = (streams.node(), streams.keyspace());
    let reading = [
        Need::name(Action::Read, keyspace, Kind::Groups, group),
        Need::name(Action::Read, keyspace, Kind::Streams, stream),
    ];
    node.check(&reading).await?;
    let resource = queue_resource(keyspace, group, stream, Some(key));
    let call = Administration { action: "cancel jobs of key", resource, frees_space: true };
    let steps = async {
        let result = jobs::cancel_key(streams, (group, stream), key, from).await;
        result.map_err(|problem| match streams.has_applied() {
            true => Problem { applied: Applied::Unknown, ..problem },
            false => problem,
        })
    };
    node.pass().administer(call, Need::name(Action::Manage, keyspace, Kind::Groups, group), steps).await
}
