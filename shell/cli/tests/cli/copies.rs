//! Imports, exports and backups neither repeat a write, nor show data to other users, nor report a broken copy as done.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

use crate::cluster::Cluster;

/// Relays one connection to a node until it carries a `PUT`, and drops it once the node has responded to that. Then waits
/// for `meanwhile`, and relays all further connections.
async fn lose_a_response(listener: TcpListener, node: &str, meanwhile: impl Future<Output = ()>) {
    loop {
        let (mut near, mut far) =
            (listener.accept().await.unwrap().0, TcpStream::connect(node).await.unwrap());
        let ((mut requests, mut to_client), (mut responses, mut to_node)) = (near.split(), far.split());
        let mut bytes = vec![0; 1 << 16];
        let length = loop {
            let length = tokio::select! {
                length = requests.read(&mut bytes) => length.unwrap_or(0),
                _ = copy(&mut responses, &mut to_client) => 0,
            };
            to_node.write_all(&bytes[..length]).await.unwrap();
            if length == 0 || bytes.starts_with(b"PUT ") {
                break length;
            }
        };
        if length > 0 {
            tokio::select! {
                first = responses.read_u8() => assert_eq!(first.unwrap(), b'H'),
                _ = async { copy(&mut requests, &mut to_node).await.ok(); std::future::pending::<()>().await } => {}
            }
            meanwhile.await;
            break;
        }
    }
    loop {
        let (mut near, mut far) =
            (listener.accept().await.unwrap().0, TcpStream::connect(node).await.unwrap());
        tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
    }
}

#[tokio::test]
async fn the_retry_of_an_import_overwrites_no_later_write() {
    let (cluster, _) = Cluster::single(1);
    let leaderless = "--replication leaderless --on-partition accept --ack leader --read causal";
    cluster.run(0, &format!("keyspace create loose {leaderless}")).await;
    cluster.write("tree/price", "imported");
    cluster.run(0, "import tree --keyspace loose").await;
    let (node, listener) =
        (&cluster.endpoints[0]["http://".len()..], TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (import, (sender, mut overwritten)) =
        (format!("import tree --endpoints {}", listener.local_addr().unwrap()), oneshot::channel());
    let meanwhile = async {
        assert_eq!(cluster.run(0, "get price").await, "imported");
        sender.send(cluster.run(0, "put price later").await).unwrap();
    };
    tokio::select! {
        _ = cluster.run(0, &import) => assert!(overwritten.try_recv().is_ok()),
        () = lose_a_response(listener, node, meanwhile) => unreachable!("the relay does not end"),
    }
    assert_eq!(cluster.run(0, "get price").await, "later");
}

#[tokio::test]
async fn the_largest_value_returns_from_its_export() {
    let (cluster, _) = Cluster::single(1);
    let value = "x".repeat(types::limits::VALUE_BYTES_MAX);
    cluster.write("value", &value);
    for line in ["put big --file value", "export out", "import out --prefix copy/"] {
        cluster.run(0, line).await;
    }
    assert!(
        cluster
            .binary("get copy/big")
            .env("QUORATE_ENDPOINTS", &cluster.endpoints[0])
            .output()
            .await
            .unwrap()
            .stdout
            == value.as_bytes()
    );
    assert_eq!(cluster.run(0, "list").await, "big\ncopy/big\n");
}

#[tokio::test]
async fn a_full_disk_allows_a_backup_and_no_replacement() {
    let (mut cluster, _) = Cluster::single(1);
    for line in ["put price old", "backup old.qbk", "put price live", "user add ann"] {
        cluster.run(0, line).await;
    }
    cluster.kill(&[0]).await;
    cluster.configure(0, |config| config.limits.disk_free_bytes_min = Some(1 << 50));
    cluster.start(&[0]);
    cluster.until("put other 1", "NO_SPACE").await;
    assert!(cluster.run(1, "restore old.qbk --replace").await.contains("nothing was changed"));
    assert_eq!(cluster.run(0, "get price").await, "live");
    cluster.run(0, "backup live.qbk").await;
    cluster.run(0, "backup --check live.qbk").await;
}

#[tokio::test]
async fn an_export_is_private_unless_it_is_shared() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "put password secret").await;
    let mode = |name: &str| fs::metadata(cluster.path(name)).unwrap().permissions().mode() & 0o777;
    fs::create_dir(cluster.path("empty")).unwrap();
    cluster.write("used/other", "");
    for name in ["empty", "used"] {
        fs::set_permissions(cluster.path(name), Permissions::from_mode(0o755)).unwrap();
    }
    for name in ["empty", "new"] {
        cluster.run(0, &format!("export {name}")).await;
        assert_eq!(mode(name), 0o700);
    }
    assert!(cluster.run(1, "export used --force").await.contains("--shared"));
    assert!(!cluster.path("used/password").exists());
    cluster.run(0, "export used --force --shared").await;
    assert_eq!((mode("used"), mode("used/password")), (0o755, 0o644));
}

#[tokio::test]
async fn a_backup_shares_no_damaged_piece() {
    let (cluster, _) = Cluster::single(1);
    cluster.run(0, "stream create orders --segment-bytes 64KiB").await;
    for _ in 0..3 {
        cluster.run(0, &format!("stream put orders {}", "x".repeat(70_000))).await;
    }
    let first = cluster.json(0, "backup --to vault").await["repository"].take();
    let segments = first["new_segments"].as_u64().unwrap();
    // The first upload has the batches of a closed segment.
    let piece = cluster.path(&format!("vault/pieces/{}-0", first["id"].as_str().unwrap()));
    let mut bytes = fs::read(&piece).unwrap();
    bytes[20] ^= 1;
    fs::write(&piece, bytes).unwrap();
    let trusting = cluster.json(0, "backup --to vault --trust-repository").await["repository"].take();
    assert_eq!(trusting["reused_segments"], segments);
    cluster.run(1, "backup --check --from vault").await;
    let second = cluster.json(0, "backup --to vault").await["repository"].take();
    assert_eq!([&second["new_segments"], &second["reused_segments"]], [1, segments - 1]);
    cluster.run(0, "backup --check --from vault").await;
}
