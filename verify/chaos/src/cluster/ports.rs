//! Free ports that stay reserved for a run. They are below the ports that the system uses for outgoing connections,
//! so that none of these takes the port of a stopped node.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
};

use crate::ChaosError;

/// Ports of the nodes. They are below Linux's default range for outgoing connections, which begins at 32768.
const PORTS: Range<u16> = 12_000..32_000;

/// Returns `count` unused addresses on 127.0.0.1, without the ports `taken`. The first port that it tries depends on
/// the process ID, so that simultaneous runs seldom collide.
///
/// # Errors
/// If there are not enough.
pub fn free(count: usize, taken: &[u16]) -> Result<Vec<SocketAddr>, ChaosError> {
    let mut held = Vec::new();
    let width = u32::from(PORTS.end - PORTS.start);
    let first = std::process::id().wrapping_mul(64) % width;
    for offset in 0..width {
        let port = PORTS.start + u16::try_from((first + offset) % width).expect("below the width");
        if !taken.contains(&port)
            && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        {
            held.push((SocketAddr::from((Ipv4Addr::LOCALHOST, port)), listener));
        }
        if held.len() == count {
            return Ok(held.into_iter().map(|(address, _)| address).collect());
        }
    }
    Err(ChaosError::start(format!("there are no {count} free ports on 127.0.0.1 in {PORTS:?}")))
}
