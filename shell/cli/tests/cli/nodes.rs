//! `quorate node` and `quorate server --join-token`.

use std::{fs, net::SocketAddr, process::Stdio};

use serde_json::{Value, json};
use server::JoinToken;
use tokio::process::Child;

use crate::{cluster::Cluster, ports};

/// Runs a command, and returns only its standard output.
async fn standard_output(cluster: &Cluster, line: &str) -> String {
    let mut command = cluster.binary(&format!("{line} --timeout-ms 30000"));
    let output = command.env("QUORATE_ENDPOINTS", cluster.endpoints.join(",")).output().await.unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a node from its token, with a configuration that names neither its cluster nor its peers.
fn join(cluster: &Cluster, name: &str, token: &str, http: SocketAddr) -> Child {
    cluster.write(&format!("{name}.token"), token);
    let limits = "[limits]\nsegment_bytes = \"8MiB\"\ndisk_free_bytes_min = 0\n";
    cluster.write(&format!("{name}.toml"), &format!("data_dir = \"{name}\"\nhttp = \"{http}\"\n{limits}"));
    let log = fs::File::create(cluster.path(&format!("{name}.log"))).unwrap();
    let mut server = cluster.binary(&format!("server --config {name}.toml --join-token {name}.token"));
    server.stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

/// Each listed node with its membership.
async fn memberships(cluster: &Cluster) -> Value {
    let listed = cluster.json(0, "node list --wait").await;
    listed["nodes"].as_array().unwrap().iter().map(|node| json!([node["node"], node["membership"]])).collect()
}

#[tokio::test]
async fn a_node_joins_with_one_token_replaces_another_and_leaves() {
    let mut cluster = Cluster::new();
    cluster.start(&[0, 1, 2]);
    let [peer, http] = ports::free::<2>();
    cluster.until("put greeting hello", "written").await;
    cluster.run(0, "keyspace create seats --replication paxos").await;
    cluster.run(0, "put 1a taken --keyspace seats").await;

    let replace = format!("node replace 2 --with 3 --peer {peer} --ca-key ca/ca.key");
    assert_eq!(standard_output(&cluster, &format!("{replace} --dry-run")).await, "");
    cluster.run(1, &replace.replace("replace 2", "replace 9")).await;
    cluster.run(2, &replace.replace("ca/ca.key", "none.key")).await;
    assert!(cluster.run(1, "node remove 2").await.contains("--below-three"));
    assert_eq!(memberships(&cluster).await, json!([[0, "voter"], [1, "voter"], [2, "voter"]]));

    let text = standard_output(&cluster, &replace).await;
    let token: JoinToken = text.parse().unwrap();
    assert!(text.lines().count() == 1 && token.node.0 == 3 && token.key.is_some());
    let repeated: JoinToken = standard_output(&cluster, &replace).await.parse().unwrap();
    assert_eq!(repeated.invitation, token.invitation);
    let mut third = join(&cluster, "third", &text, http);
    assert!(
        cluster.run(0, "node replace 2 --with 3 --wait").await.contains("node 2 is removed; voters: 0, 1, 3")
    );
    cluster.endpoints[2] = format!("http://{http}");

    assert!(cluster.run(0, &format!("get greeting --endpoints http://{http}")).await.contains("hello"));
    assert_eq!(cluster.json(0, "backup seats.qbk --keyspace seats").await["keys"], 1);
    assert_eq!(cluster.json(0, "node update 3 --zone east").await["changed"], true);
    assert_eq!(cluster.json(0, "node update 3 --zone east").await["changed"], false);
    let plan = cluster.json(0, "plan --remove 3 --lose 1").await;
    assert_eq!(
        (&plan["nodes"], &plan["change"]["refusal"]["code"]),
        (&json!([0, 1, 3]), &json!("NO_QUORUM"))
    );

    cluster.run(0, &format!("node remove 3 --below-three --wait --endpoints http://{http}")).await;
    assert_eq!(third.wait().await.unwrap().code(), Some(0));
    assert!(fs::read_to_string(cluster.path("third.log")).unwrap().contains("was removed from the cluster"));
    assert_eq!(cluster.json(0, "node remove 3").await["changed"], false);
}

#[tokio::test]
async fn a_prepared_node_takes_a_learner_and_promotes_it() {
    let (mut cluster, _) = Cluster::single(7);
    let [first, peer, http] = ports::free::<3>();
    cluster.until("put greeting hello", "written").await;
    let add = format!("node add 1 --peer {peer} --learner --ca-key tls/ca.key");
    assert!(cluster.run(1, &format!("node add 1 --peer {peer}")).await.contains("quorate node prepare"));

    let prepare = format!("node prepare --peer {first} --tls-dir tls");
    let announced = standard_output(&cluster, &format!("{prepare} --dry-run")).await;
    assert!(!cluster.path("tls").exists());
    let lines = standard_output(&cluster, &prepare).await;
    assert_eq!(lines, announced);
    let before = fs::read_to_string(cluster.path("0.toml")).unwrap().replace("members = []\n", "");
    cluster.write("0.toml", &(lines + &before));
    cluster.kill(&[0]).await;
    cluster.start(&[0]);
    cluster.run(0, &format!("{prepare} --wait")).await;

    let wrong_key = cluster.json(1, &add.replace("tls/ca.key", "ca/ca.key")).await;
    assert!(wrong_key["error"]["message"].as_str().unwrap().contains("is invited, but has no certificate"));
    let _second = join(&cluster, "second", &standard_output(&cluster, &add).await, http);
    assert!(cluster.run(0, &format!("{add} --wait")).await.contains("stays a learner"));
    assert_eq!(memberships(&cluster).await, json!([[0, "voter"], [1, "learner"]]));
    cluster.until("status", "without a vote: node 1").await;
    assert!(cluster.run(0, "node promote 1 --wait").await.contains("voters: 0, 1"));
}

#[tokio::test]
async fn certificates_come_from_a_new_authority_only_on_request() {
    let cluster = Cluster::new();
    let issue = "node certificate 3 4 --cluster-id 00112233445566778899aabbccddeeff --tls-dir";
    assert_eq!(cluster.json(0, &format!("{issue} ca")).await["nodes"][1]["key"], "ca/node-4.key");
    cluster.run(2, &format!("{issue} next")).await;
    assert!(!cluster.path("next").exists());
    cluster.run(0, &format!("{issue} next --new-authority")).await;
    assert_ne!(fs::read(cluster.path("next/ca.pem")).unwrap(), fs::read(cluster.path("ca/ca.pem")).unwrap());
}

#[tokio::test]
async fn a_plan_says_whether_a_change_costs_the_quorum() {
    let cluster = Cluster::new();
    let refused = cluster.run(0, "plan --nodes 3 --remove 2 --lose 1").await;
    assert!(refused.contains("would be refused for lack of a quorum"), "{refused}");
    let replaced = cluster.json(0, "plan --nodes 3 --add 3 --remove 1 --destroy 1").await;
    assert_eq!((&replaced["change"]["accepted"], &replaced["nodes"]), (&json!(true), &json!([0, 2, 3])));
    cluster.run(2, "plan --nodes 3 --remove 7").await;
    cluster.run(2, "plan --nodes 3 --add 3 --lose 7").await;
}
