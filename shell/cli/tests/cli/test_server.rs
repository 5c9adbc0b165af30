//! The Rust client's server for tests, which needs this package's binary.

use quorate::testing::Server;

#[tokio::test]
async fn each_keyspace_is_empty_and_the_node_ends_with_its_handle() {
    let server = Server::start_binary(env!("CARGO_BIN_EXE_quorate")).unwrap();
    for _ in 0..2 {
        server.keyspace().await.unwrap().put("a", "1").if_revision(0).await.unwrap();
    }
    let address = server.endpoint().trim_start_matches("http://").to_owned();
    drop(server);
    assert!(std::net::TcpStream::connect(address).is_err());
    assert!(Server::start_binary("false").unwrap_err().detail().contains("did not become ready"));
}
