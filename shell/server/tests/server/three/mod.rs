//! Three nodes that start together, since a single one of them cannot serve.

use server::ServerConfig;

use crate::support::{Running, start};

/// Starts the nodes, and waits until all serve.
pub async fn start_all(configs: &[ServerConfig]) -> [Running; 3] {
    let [first, second, third] = configs else { panic!("{} are not three", configs.len()) };
    let (first, second, third) =
        tokio::join!(start(first.clone()), start(second.clone()), start(third.clone()));
    [first.unwrap(), second.unwrap(), third.unwrap()]
}
