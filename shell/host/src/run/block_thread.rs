//! The thread that reads blocks of streams for other nodes, so that no round waits for these reads.

use std::{sync::mpsc, thread};

use node::api::BlockResponse;

use super::stop::guard;
use crate::peer::PeerHandle;

/// Limit of the waiting responses. A further response is dropped, and the peer asks again.
const WAITING_MAX: usize = 1_024;

/// Starts the thread, which sends the responses in their order. It ends when the sender is dropped.
pub(super) fn start(peers: PeerHandle) -> (mpsc::SyncSender<Box<BlockResponse>>, thread::JoinHandle<()>) {
    let (sender, responses) = mpsc::sync_channel::<Box<BlockResponse>>(WAITING_MAX);
    let body = move || {
        for response in responses {
            let (to, message) = guard("blocks", || response.load());
            peers.send(to, vec![message]);
        }
    };
    let thread = thread::Builder::new().name("quorate-blocks".to_owned()).spawn(body);
    (sender, thread.expect("the operating system gives the node its threads"))
}
