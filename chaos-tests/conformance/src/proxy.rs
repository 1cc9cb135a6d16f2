//! A TCP proxy that injects faults between a sink and its peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::Fault;
use crate::workload::ID_MARKER;

/// A request is considered complete after this long without data.
const REQUEST_IDLE: Duration = Duration::from_millis(100);

/// How a [`Proxy`] treats connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyMode {
    /// Forward all bytes.
    Forward,
    /// Accept bytes and never respond.
    Stall,
    /// Close connections immediately.
    Close,
    /// Send this text in place of the server's response or greeting, then close the connection.
    Respond(&'static str),
    /// Stall each connection after about this many records of a binary change stream.
    StallAfterRows(usize),
}

impl ProxyMode {
    /// Returns the mode that imitates a fault of an HTTP server.
    pub fn for_http(fault: Option<Fault>) -> ProxyMode {
        match fault {
            None => ProxyMode::Forward,
            Some(Fault::Stall) => ProxyMode::Stall,
            Some(Fault::Throttle) => ProxyMode::Respond(
                "HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            ),
            Some(Fault::Reject) => ProxyMode::Respond(
                "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            ),
        }
    }
}

/// A proxy on a loopback port. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    mode: watch::Sender<ProxyMode>,
    faults: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts forwarding to `upstream`, given as `host:port`.
    pub async fn start(upstream: &str) -> Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let (mode, modes) = watch::channel(ProxyMode::Forward);
        let faults = Arc::new(AtomicUsize::new(0));
        let task = tokio::spawn(accept(listener, upstream.to_string(), modes, faults.clone()));
        Ok(Proxy { address, mode, faults, task })
    }

    /// Returns the `host:port` of the proxy.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes all open connections and applies `mode` to new ones.
    pub fn set_mode(&self, mode: ProxyMode) {
        self.mode.send_replace(mode);
    }

    /// Returns the number of connections that have been affected by a fault.
    pub fn faults(&self) -> usize {
        self.faults.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    listener: TcpListener,
    upstream: String,
    mut modes: watch::Receiver<ProxyMode>,
    faults: Arc<AtomicUsize>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Ok(()) = modes.changed() => connections.abort_all(),
            // Connection errors are expected: the suite kills the processes on both sides.
            Some(_) = connections.join_next() => {}
            Ok((client, _)) = listener.accept() => {
                let mode = *modes.borrow();
                connections.spawn(serve(client, upstream.clone(), mode, faults.clone()));
            }
            else => return,
        }
    }
}

async fn serve(
    mut client: TcpStream,
    upstream: String,
    mode: ProxyMode,
    faults: Arc<AtomicUsize>,
) -> Result<()> {
    client.set_nodelay(true)?;
    let mut buffer = vec![0; 8 << 10];
    if !matches!(mode, ProxyMode::Forward | ProxyMode::StallAfterRows(_)) {
        faults.fetch_add(1, Ordering::Relaxed);
    }
    match mode {
        ProxyMode::Forward => {
            copy_bidirectional(&mut client, &mut connect(&upstream).await?).await?;
        }
        ProxyMode::Stall => {
            copy(&mut client, &mut sink()).await?;
        }
        ProxyMode::Close => {}
        ProxyMode::Respond(text) => {
            while let Ok(Ok(1..)) =
                tokio::time::timeout(REQUEST_IDLE, client.read(&mut buffer)).await
            {}
            client.write_all(text.as_bytes()).await?;
        }
        ProxyMode::StallAfterRows(limit) => {
            let (mut from_server, mut to_server) = connect(&upstream).await?.into_split();
            let (mut from_client, mut to_client) = client.into_split();
            let responses = async {
                let mut rows = 0;
                while rows < limit {
                    let length = from_server.read(&mut buffer).await?;
                    if length == 0 {
                        return to_client.shutdown().await;
                    }
                    rows += memchr::memmem::find_iter(&buffer[..length], ID_MARKER).count();
                    to_client.write_all(&buffer[..length]).await?;
                }
                faults.fetch_add(1, Ordering::Relaxed);
                Ok(())
            };
            tokio::try_join!(copy(&mut from_client, &mut to_server), responses)?;
        }
    }
    Ok(())
}

async fn connect(address: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
