//! Finds free ports on loopback.

use std::net::{TcpListener, UdpSocket};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::Error;

/// Returns `count` loopback addresses that were free at the time of the call. The ports are bound
/// together so that they are distinct. They are taken from below the ephemeral range where
/// possible, so that an outgoing connection cannot claim one before its server starts.
pub fn free_addresses(count: usize) -> Result<Vec<String>, Error> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const PORTS: u16 = 100;
    // A UDP socket claims the range, so that no other process takes the port of a stopped server.
    static CLAIM: OnceLock<Option<(u16, UdpSocket)>> = OnceLock::new();
    let start = |step: u32| 10_000 + ((std::process::id() + step) % 100) as u16 * PORTS;
    let claim = |port: u16| Some((port, UdpSocket::bind(("127.0.0.1", port)).ok()?));
    let claimed = CLAIM.get_or_init(|| (0..100).map(start).find_map(claim));
    let first = claimed.as_ref().map_or(start(0), |(port, _)| *port);
    let ports = |source| Error::Ports { source };
    let own = (0..PORTS).filter_map(|_| {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed) % PORTS;
        TcpListener::bind(("127.0.0.1", port)).ok()
    });
    let mut held: Vec<TcpListener> = own.take(count).collect();
    while held.len() < count {
        held.push(TcpListener::bind("127.0.0.1:0").map_err(ports)?);
    }
    let address = |held: &TcpListener| Ok(held.local_addr()?.to_string());
    held.iter().map(address).collect::<std::io::Result<_>>().map_err(ports)
}
