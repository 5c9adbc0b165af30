//! Commands against a node of a later release, for which a relay adds settings to the contracts of a real node.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::{
    io::{self, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use crate::cluster::Cluster;

/// The later settings of all keyspaces. A `PUT` replaces them, as it replaces the rest of a contract.
type LaterSettings = Arc<Mutex<Value>>;

/// Passes on one HTTP message, and lets `edit` change a body of JSON.
async fn pass(
    from: &mut BufReader<TcpStream>,
    to: &mut BufReader<TcpStream>,
    edit: impl FnOnce(&str, &mut Value),
) -> io::Result<()> {
    let (mut head, mut body) = (String::new(), Vec::new());
    loop {
        let mut line = String::new();
        if from.read_line(&mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match line.strip_prefix("content-length:") {
            Some(length) => body.resize(length.trim().parse().unwrap(), 0),
            None if line == "\r\n" => break,
            None => head += &line,
        }
    }
    from.read_exact(&mut body).await?;
    if let Ok(mut document) = serde_json::from_slice(&body) {
        edit(&head, &mut document);
        body = document.to_string().into_bytes();
    }
    to.write_all(&[format!("{head}content-length: {}\r\n\r\n", body.len()).into_bytes(), body].concat()).await
}

async fn relay(client: TcpStream, node: String, later: LaterSettings) -> io::Result<()> {
    let (mut client, mut node) = (BufReader::new(client), BufReader::new(TcpStream::connect(node).await?));
    loop {
        let store = |head: &str, contract: &mut Value| {
            if head.starts_with("PUT") {
                *later.lock().unwrap() = json!({"tiers": contract.as_object_mut().unwrap().remove("tiers")});
            }
        };
        pass(&mut client, &mut node, store).await?;
        let add = |_: &str, response: &mut Value| {
            for path in ["/contract", "/keyspaces/0/contract"] {
                if let Some(Value::Object(contract)) = response.pointer_mut(path) {
                    contract.extend(later.lock().unwrap().as_object().unwrap().clone());
                }
            }
        };
        pass(&mut node, &mut client, add).await?;
    }
}

#[tokio::test]
async fn commands_show_and_keep_the_settings_of_a_later_release() {
    let (mut cluster, _) = Cluster::single(1);
    cluster.until("get none --json", "KEY_NOT_FOUND").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = cluster.endpoints[0].trim_start_matches("http://").to_owned();
    cluster.endpoints = vec![format!("http://{}", listener.local_addr().unwrap())];
    let later = Arc::new(Mutex::new(json!({"tiers": ["cold"]})));
    let shared = later.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, node.clone(), shared.clone()));
        }
    });

    assert!(cluster.run(0, "keyspace list").await.contains("default"));
    assert!(cluster.run(0, "keyspace show default").await.contains(r#"["cold"]"#));
    let plan = cluster.json(0, "plan").await;
    assert_eq!(plan["keyspaces"][0]["keyspace"], "default");
    assert_eq!(plan["unknown_settings"], json!({"default": {"tiers": ["cold"]}}));
    cluster.write("contracts.toml", "[keyspaces.default]\nhistory_ttl_s = 77\n");
    assert!(cluster.run(0, "apply contracts.toml").await.contains("altered keyspace default"));
    let contract = cluster.json(0, "keyspace show default").await["contract"].clone();
    assert_eq!((&contract["history_ttl_s"], &contract["tiers"]), (&json!(77), &json!(["cold"])));
    assert_eq!(cluster.json(0, "apply contracts.toml").await["unchanged"], 1);

    *later.lock().unwrap() = json!({"ack": "two_zones"});
    cluster.run(0, "lease list").await;
    for (code, line) in
        [(0, "keyspace list"), (0, "keyspace show default"), (1, "plan"), (1, "apply contracts.toml")]
    {
        assert!(cluster.run(code, line).await.contains("two_zones"), "{line}");
    }
}
