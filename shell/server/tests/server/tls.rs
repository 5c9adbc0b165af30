//! TLS of the etcd and Redis APIs, with real certificates over real sockets.

use std::{fs, io, net::SocketAddr, time::Duration};

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{cluster_client::ClusterClient, kv_client::KvClient};
use rcgen::KeyPair;
use server::{
    ServerError,
    config::{ClientCertificates, DoorCertificates, RedisDoor},
    tls::TlsError,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{
    certificates::{Authority, Issued, NOW, authority::door, channel, connect, connector, with_tls},
    support::{Running, config, start},
};

/// The server's response to a client that requests its version.
async fn version(etcd: SocketAddr, authority: &Authority, shown: Option<&Issued>) -> io::Result<String> {
    let mut stream = connect(etcd, connector(authority, shown, &[b"http/1.1"])).await?;
    stream.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn etcd(node: &Running) -> SocketAddr {
    node.ready.etcd.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_and_json_over_tls_and_nothing_in_the_clear() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let node = start(with_tls(directory.path(), &authority, None)).await.unwrap();
    let etcd = etcd(&node);

    let answer = version(etcd, &authority, None).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK") && answer.contains("etcdserver"), "{answer}");

    let channel = channel(etcd, connector(&authority, None, &[b"h2", b"http/1.1"])).await;
    let request = pb::PutRequest { key: "a".into(), value: "b".into(), ..pb::PutRequest::default() };
    let put = KvClient::new(channel.clone()).put(request).await.unwrap();
    assert_eq!(put.into_inner().header.unwrap().revision, 2);
    let listed = ClusterClient::new(channel).member_list(pb::MemberListRequest::default()).await.unwrap();
    assert!(listed.into_inner().members[0].client_ur_ls[0].starts_with("https://"));

    // The client rejects a server of another authority. A client without TLS gets no response.
    assert!(version(etcd, &Authority::new(), None).await.is_err());
    let mut plain = TcpStream::connect(etcd).await.unwrap();
    plain.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    let _ = plain.read_to_end(&mut answer).await;
    assert!(!answer.starts_with(b"HTTP"), "{answer:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_show_a_certificate_of_their_authority() {
    let (authority, clients) = (Authority::new(), Authority::new());
    let alice = clients.issue("alice", NOW);
    let expired = clients.issue("alice", (2001, 2002));
    let stranger = authority.issue("alice", NOW);
    for asked in [ClientCertificates::Required, ClientCertificates::Optional] {
        let directory = tempfile::tempdir().unwrap();
        let node = start(with_tls(directory.path(), &authority, Some((&clients, asked)))).await.unwrap();
        let etcd = etcd(&node);
        let answer = version(etcd, &authority, Some(&alice)).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{asked:?}: {answer}");
        for wrong in [&expired, &stranger] {
            // In TLS 1.3 the client learns of the rejection with the first bytes that it reads.
            assert!(version(etcd, &authority, Some(wrong)).await.is_err(), "{asked:?}");
        }
        let without = version(etcd, &authority, None).await;
        assert_eq!(without.is_ok(), asked == ClientCertificates::Optional, "{asked:?}: {without:?}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_clients_come_over_tls_too() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, clients) = (Authority::new(), Authority::new());
    let mut config = config(&directory.path().join("data"));
    let mut redis = RedisDoor::with_defaults("127.0.0.1:0".to_owned());
    redis.tls = Some(door(directory.path(), &authority, Some((&clients, ClientCertificates::Required))));
    config.redis = Some(redis);
    let node = start(config).await.unwrap();
    let address = node.ready.redis.unwrap();
    let said = async |shown: Option<&Issued>| -> io::Result<String> {
        let mut stream = connect(address, connector(&authority, shown, &[])).await?;
        stream.write_all(b"SET a 1\r\nGET a\r\nQUIT\r\n").await?;
        let mut replies = String::new();
        stream.read_to_string(&mut replies).await?;
        Ok(replies)
    };
    let alice = clients.issue("alice", NOW);
    assert_eq!(said(Some(&alice)).await.unwrap(), "+OK\r\n$1\r\n1\r\n+OK\r\n");
    assert!(said(Some(&authority.issue("alice", NOW))).await.is_err());
    assert!(said(None).await.is_err());

    // A response that exceeds the system's buffers arrives completely, although no further request follows.
    let value = "v".repeat(1_400_000);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nb\r\n${}\r\n{value}\r\n", value.len());
    let mut stream = connect(address, connector(&authority, Some(&alice), &[])).await.unwrap();
    stream.write_all(set.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut stored = [0; 5];
    stream.read_exact(&mut stored).await.unwrap();
    assert_eq!(&stored, b"+OK\r\n");
    stream.write_all(&b"GET b\r\n".repeat(8)).await.unwrap();
    stream.flush().await.unwrap();
    let mut replies = vec![0; 8 * (value.len() + "$1400000\r\n\r\n".len())];
    timeout(Duration::from_secs(20), stream.read_exact(&mut replies))
        .await
        .expect("all of it arrives")
        .unwrap();
    node.stop().await;
}

#[tokio::test]
async fn files_that_cannot_be_used_are_named_before_anything_starts() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let config = with_tls(directory.path(), &authority, None);
    let refused = async |change: &dyn Fn(&mut DoorCertificates)| {
        let mut config = config.clone();
        change(config.etcd_tls.as_mut().unwrap());
        start(config).await.err().unwrap()
    };
    let missing = directory.path().join("none.key");
    let error = refused(&|tls| tls.key.clone_from(&missing)).await;
    assert!(matches!(&error, ServerError::Tls(TlsError::Missing { path }) if *path == missing), "{error}");
    let other = directory.path().join("other.key");
    fs::write(&other, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let error = refused(&|tls| tls.key.clone_from(&other)).await;
    assert!(matches!(&error, ServerError::Tls(TlsError::KeyMismatch { .. })), "{error}");
    let error = refused(&|tls| tls.client_authority = Some(other.clone())).await;
    assert!(matches!(&error, ServerError::Tls(TlsError::NotPem { path, .. }) if *path == other), "{error}");
    for asked in [ClientCertificates::Optional, ClientCertificates::Required] {
        let error = refused(&|tls| tls.client_certificates = Some(asked)).await;
        assert!(error.to_string().contains("etcd_tls.client_certificates"), "{error}");
    }
    fs::write(&other, fs::read_to_string(&other).unwrap().replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    let error = refused(&|tls| tls.key.clone_from(&other)).await;
    assert!(matches!(&error, ServerError::Tls(TlsError::Encrypted { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_authority_beside_a_valid_one_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, old, new) = (Authority::new(), Authority::valid_until(2002), Authority::new());
    let config = with_tls(directory.path(), &authority, Some((&old, ClientCertificates::Required)));
    assert!(matches!(start(config.clone()).await.err(), Some(ServerError::Tls(TlsError::Expired { .. }))));
    let bundle = format!("\u{feff}{}{}", new.certificate.pem(), old.certificate.pem());
    fs::write(directory.path().join("clients.pem"), bundle).unwrap();
    let node = start(config).await.unwrap();
    assert!(version(etcd(&node), &authority, Some(&new.issue("alice", NOW))).await.is_ok());
    assert!(version(etcd(&node), &authority, Some(&old.issue("alice", NOW))).await.is_err());
    let readiness = reqwest::get(node.url("/readyz")).await.unwrap().text().await.unwrap();
    assert!(!readiness.contains("expired"), "{readiness}");
    node.stop().await;
}
