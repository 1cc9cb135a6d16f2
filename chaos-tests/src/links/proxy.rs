//! A TCP proxy in front of a node, which can cut or delay each direction.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use super::{Endpoint, Links, caller};
use crate::Error;

/// Maximum number of bytes buffered per direction while a connection is cut or delayed.
const HELD_BYTES: usize = 64 << 10;

/// A running proxy. Dropping it closes its port and all its connections.
#[derive(Debug)]
pub struct Proxy {
    /// The address that the proxy listens on.
    pub address: SocketAddr,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy on a free port for `node`, which listens at `target`.
    pub async fn open(links: Links, node: usize, target: String) -> Result<Proxy, Error> {
        let ports = |source| Error::Ports { source };
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(ports)?;
        let address = listener.local_addr().map_err(ports)?;
        let task = tokio::spawn(serve(listener, links, node, target));
        Ok(Proxy { address, task })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, links: Links, node: usize, target: String) {
    // Aborting this task drops the set, which closes every connection.
    let mut connections = JoinSet::new();
    loop {
        let Ok((inbound, from)) = listener.accept().await else { continue };
        while connections.try_join_next().is_some() {}
        let Ok(at) = inbound.local_addr() else { continue };
        let (links, target) = (links.clone(), target.clone());
        connections.spawn(async move {
            // If the node refuses the connection, close this one too. Connect first, because peers
            // retry dead nodes often and identifying the caller scans the whole connection table.
            let Ok(outbound) = TcpStream::connect(&target).await else { return };
            // Connections from outside of the cluster are closed.
            let Some(caller) = caller_of(&links, from, at).await else { return };
            let to = Endpoint::Node(node);
            let _ = inbound.set_nodelay(true).and_then(|()| outbound.set_nodelay(true));
            let ((ours, theirs), (back, forth)) = (inbound.into_split(), outbound.into_split());
            // Close both directions when either ends. Half-closed connections are not needed.
            tokio::select! {
                () = pump(links.clone(), (caller, to), ours, forth) => {}
                () = pump(links, (to, caller), back, theirs) => {}
            }
        });
    }
}

/// Identifies the connecting process, if it belongs to the cluster.
async fn caller_of(links: &Links, from: SocketAddr, at: SocketAddr) -> Option<Endpoint> {
    let pids: Vec<u32> = links.pids().keys().copied().collect();
    let found = caller::find(from, at, pids).await?;
    links.pids().get(&found).copied()
}

/// Copies bytes in one direction until either side ends.
async fn pump(
    links: Links,
    (from, to): (Endpoint, Endpoint),
    mut source: OwnedReadHalf,
    mut sink: OwnedWriteHalf,
) {
    let mut changes = links.watch();
    let mut held = vec![0; HELD_BYTES];
    loop {
        let Ok(bytes @ 1..) = source.read(&mut held).await else { return };
        let delay = links.pass(from, to, &mut changes).await;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if sink.write_all(&held[..bytes]).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::Flow;
    use super::*;

    /// An echo server behind a proxy, and a connection from this process, which acts as the router.
    async fn echo(links: &Links) -> (Proxy, TcpStream, JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = listener.local_addr().expect("bound").to_string();
        let task = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a caller");
            let (mut source, mut sink) = stream.split();
            let _ = tokio::io::copy(&mut source, &mut sink).await;
        });
        links.set_pid(Endpoint::Router, std::process::id());
        let proxy = Proxy::open(links.clone(), 0, target).await.expect("a proxy");
        let stream = TcpStream::connect(proxy.address).await.expect("it is open");
        (proxy, stream, task)
    }

    async fn says(stream: &mut TcpStream, text: &[u8]) -> bool {
        let mut back = vec![0; text.len()];
        stream.write_all(text).await.expect("the proxy takes it");
        let responded = stream.read_exact(&mut back);
        let responded = tokio::time::timeout(Duration::from_millis(150), responded).await;
        responded.is_ok_and(|read| read.is_ok()) && back == text
    }

    #[tokio::test]
    async fn directions_are_cut_independently_and_buffered_bytes_arrive_after_healing() {
        let links = Links::default();
        let (_proxy, mut stream, _echo) = echo(&links).await;
        // Only silence is judged by a time limit, because a busy machine can delay an echo.
        stream.write_u8(7).await.expect("the proxy takes it");
        assert_eq!(stream.read_u8().await.expect("an echo"), 7);
        let cut = Flow { is_cut: true, ..Flow::default() };
        links.set(Endpoint::Router, Endpoint::Node(0), cut);
        assert!(!says(&mut stream, b"lost").await, "the way there is cut");
        links.heal();
        let mut late = [0; 4];
        stream.read_exact(&mut late).await.expect("it arrives after the repair");
        assert_eq!(&late, b"lost");
        links.set(Endpoint::Node(0), Endpoint::Router, cut);
        assert!(!says(&mut stream, b"back").await, "the way back is cut");
        links.set(Endpoint::Node(0), Endpoint::Node(1), cut);
        links.set(Endpoint::Node(0), Endpoint::Router, Flow::default());
        stream.read_exact(&mut late).await.expect("another pair's cut is not ours");
        assert_eq!(&late, b"back");
    }
}
