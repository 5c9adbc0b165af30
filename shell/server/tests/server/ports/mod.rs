//! Free ports for servers that must know each other's addresses before they start.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::atomic::{AtomicU16, Ordering},
};

/// First port to try. It is below those that the system uses for outgoing connections (32768 and up on Linux), so
/// that none of these takes a port between the search and the server's start.
const FIRST: u16 = 12_000;
const COUNT: u16 = 20_000;

/// Number of ports that this process has tried.
static SEARCHED: AtomicU16 = AtomicU16::new(0);

/// Free addresses. Tests of one process try different ports, and concurrent processes start at different ports.
pub fn free<const N: usize>() -> [SocketAddr; N] {
    std::array::from_fn(|_| {
        let own = (std::process::id() % 1_000) as u16 * 20;
        let next = || FIRST + own.wrapping_add(SEARCHED.fetch_add(1, Ordering::Relaxed)) % COUNT;
        let mut addresses = (0..COUNT).map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, next())));
        addresses.find(|address| TcpListener::bind(address).is_ok()).expect("a free port")
    })
}
