//! Ports for nodes.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns a free address below the ephemeral port range, so that an outgoing connection cannot
/// take the port while its node restarts.
pub(super) fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // A UDP socket claims a range of ports for this process. Without it, a concurrent test could
    // take the port of a stopped node, or choose a port before its node has bound it.
    static CLAIM: OnceLock<(u16, UdpSocket)> = OnceLock::new();
    let start = |step: u32| 20_000 + ((std::process::id() + step) % 100) as u16 * 100;
    let claim = |port: u16| Some((port, UdpSocket::bind(("127.0.0.1", port)).ok()?));
    let (first, _) =
        CLAIM.get_or_init(|| (0..100).map(start).find_map(claim).expect("a free range"));
    loop {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed) % 100;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if TcpListener::bind(address).is_ok() {
            return address;
        }
    }
}
