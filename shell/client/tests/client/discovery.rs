//! A client changes the cluster's nodes, and another client follows them.

use std::time::Duration;

use quorate::{
    Client, Read,
    api::nodes::{NewNode, NodeUpdate, Replacement},
};

use crate::{
    joining::{joining, until},
    nodes::cluster,
    ports,
    support::start,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_following_client_outlives_the_only_node_that_it_was_given() {
    let directory = tempfile::tempdir().unwrap();
    let (mut nodes, operator) = cluster(directory.path()).await;
    let follower = Client::new([nodes[0].url("")]).unwrap();
    follower.follow_nodes(Duration::from_millis(100)).await;
    let uses = |url: &str| follower.current_endpoints().iter().any(|endpoint| endpoint.to_string() == url);

    let [peer] = ports::free();
    let new = NewNode { peer: peer.to_string(), learner: true, ..NewNode::default() };
    let invited = operator.add_node(3, &new).await.unwrap();
    assert_eq!(invited.cluster.progress_of(3), Some(0.0));
    let token = invited.token.clone().unwrap().0;
    assert!(!format!("{invited:?}").contains(&token));
    nodes.push(start(joining(directory.path(), 3, &token)).await.unwrap());
    let (old, new) = (nodes[0].url(""), nodes[3].url(""));
    follower.refresh_nodes().await.unwrap();
    assert!(uses(&old) && !uses(&new), "a learner gets no calls");

    // The follower must learn another node before its only node exits.
    operator
        .update_node(1, &NodeUpdate { http: Some(nodes[1].http().to_string()), ..NodeUpdate::default() })
        .await
        .unwrap();
    until("the follower learns node 1", async || uses(&nodes[1].url(""))).await;
    operator.replace_node(0, &Replacement { with: Some(3), ..Replacement::default() }).await.unwrap();
    nodes.remove(0).until_removed().await;
    until("the follower uses the successor", async || uses(&new) && !uses(&old)).await;
    follower.keyspace("default").put("key", "value").await.unwrap();
    assert!(follower.nodes().read(Read::Strong).await.unwrap().get(0).is_none());
    assert_eq!(follower.endpoints().len(), 1);
    for node in nodes {
        node.stop().await;
    }
}
