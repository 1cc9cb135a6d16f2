//! Finds the process at the other end of a loopback connection: the kernel's table of connections
//! has the inode of its socket, and `/proc` lists the sockets of each process.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// The width of a line's two addresses, which are followed by its state.
const ADDRESSES_BYTES: usize = " 0100007F:1F90 0100007F:C350 ".len();
const TIME_WAIT: &str = "06";

/// The inodes of open sockets, by their local and remote addresses as the kernel prints them.
type Inodes = HashMap<String, u64>;

/// Like [`of`], but concurrent calls share one reading of the table. Otherwise, callers that time
/// out and reconnect would lengthen both the table and the queue, and never get through again.
pub(super) async fn find(local: SocketAddr, remote: SocketAddr, pids: Vec<u32>) -> Option<u32> {
    static LATEST: Mutex<Option<(Instant, Inodes)>> = Mutex::const_new(None);
    let asked = Instant::now();
    let mut latest = LATEST.lock().await;
    if latest.as_ref().is_none_or(|(began, _)| *began < asked) {
        let read = || std::fs::read_to_string("/proc/net/tcp").map(|table| inodes(&table));
        *latest = Some((Instant::now(), spawn_blocking(read).await.ok()?.ok()?));
    }
    let inode = *latest.as_ref()?.1.get(&key(local, remote)?)?;
    drop(latest);
    spawn_blocking(move || pids.into_iter().find(|pid| holds(*pid, inode))).await.ok()?
}

/// The first of `pids` that holds the socket bound to `local` and connected to `remote`.
pub fn of(local: SocketAddr, remote: SocketAddr, pids: &[u32]) -> Option<u32> {
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let inode = inode_of(&table, local, remote)?;
    pids.iter().copied().find(|pid| holds(*pid, inode))
}

/// Returns the id of the process listening on `address`, if this process may inspect it.
pub fn listener(address: SocketAddr) -> Option<u32> {
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let nobody = SocketAddr::from(([0, 0, 0, 0], 0));
    let everywhere = SocketAddr::from(([0, 0, 0, 0], address.port()));
    let inode = [address, everywhere].into_iter().find_map(|at| inode_of(&table, at, nobody))?;
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(|pid| holds(*pid, inode))
}

fn inode_of(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    inodes(table).remove(&key(local, remote)?)
}

/// Parses the text of `/proc/net/tcp`.
fn inodes(table: &str) -> Inodes {
    let parse = |line: &str| {
        let (addresses, rest) = line.split_once(':')?.1.split_at_checked(ADDRESSES_BYTES)?;
        // Thousands of lines can belong to closed connections, which are not worth parsing.
        if rest.starts_with(TIME_WAIT) {
            return None;
        }
        let inode = rest.split_whitespace().nth(6)?.parse().ok().filter(|inode| *inode != 0)?;
        Some((addresses.trim().to_string(), inode))
    };
    table.lines().filter_map(parse).collect()
}

fn key(local: SocketAddr, remote: SocketAddr) -> Option<String> {
    Some(format!("{} {}", hex(local)?, hex(remote)?))
}

/// Formats an IPv4 address as the kernel does, as a native-endian hexadecimal number.
fn hex(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let ip = u32::from_ne_bytes(address.ip().octets());
    Some(format!("{ip:08X}:{:04X}", address.port()))
}

fn holds(pid: u32, inode: u64) -> bool {
    let Ok(files) = std::fs::read_dir(Path::new("/proc").join(pid.to_string()).join("fd")) else {
        return false;
    };
    files.flatten().any(|file| {
        // `metadata` follows the symbolic link to the socket.
        std::fs::metadata(file.path()).is_ok_and(|socket| socket.ino() == inode)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernels_table_is_read_as_it_is_printed() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   \
                     uid  timeout inode\n   0: 0100007F:1F90 0100007F:C350 01 00000000:00000000 \
                     00:00000000 00000000     0        0 12345 1 0 20 4 30 10 -1\n";
        let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
        let found = inode_of(table, address("127.0.0.1:8080"), address("127.0.0.1:50000"));
        assert_eq!(found, Some(12345));
        assert_eq!(inode_of(table, address("127.0.0.1:50000"), address("127.0.0.1:8080")), None);
    }

    #[test]
    fn this_process_finds_its_own_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let at = listener.local_addr().expect("bound");
        let stream = TcpStream::connect(at).expect("it listens");
        let from = stream.local_addr().expect("connected");
        let own = std::process::id();
        assert_eq!(of(from, at, &[own]), Some(own));
        assert_eq!(of(from, at, &[]), None);
        assert_eq!(super::listener(at), Some(own));
        drop((stream, listener));
        assert_eq!(super::listener(at), None);
    }
}
