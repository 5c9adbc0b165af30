//! Proxies in front of nodes, whose connections a test can cut.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// A proxy to a node. A client cannot distinguish a cut connection from the node's death.
pub struct Proxy {
    pub url: String,
    connections: Arc<Mutex<JoinSet<()>>>,
    closed: Arc<AtomicBool>,
}

impl Proxy {
    /// A proxy to this node.
    pub async fn to(node: SocketAddr) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let closed = Arc::new(AtomicBool::new(false));
        let (accepted, refuses) = (Arc::clone(&connections), Arc::clone(&closed));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                if refuses.load(Ordering::Relaxed) {
                    continue;
                }
                accepted.lock().unwrap().spawn(async move {
                    if let Ok(mut node) = TcpStream::connect(node).await {
                        drop(copy_bidirectional(&mut client, &mut node).await);
                    }
                });
            }
        });
        Proxy { url, connections, closed }
    }

    /// Closes all connections immediately, with all data in transit.
    pub fn cut(&self) {
        self.connections.lock().unwrap().abort_all();
    }

    /// Rejects new connections until it is opened again.
    pub fn close(&self, closed: bool) {
        self.closed.store(closed, Ordering::Relaxed);
        self.cut();
    }
}
