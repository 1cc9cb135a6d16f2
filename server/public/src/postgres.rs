//! Relays PostgreSQL sessions to the SQL server, which checks the key in the password.
//!
//! Nothing buffers reads below TLS, so bytes that follow the request for encryption cannot pass for
//! a part of the encrypted session.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// PostgreSQL's own limit for a startup message.
const MESSAGE_BYTES_MAX: u32 = 10_000;
const CANCEL_REQUEST: u32 = 80_877_102;
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;
const PASSWORD_REQUEST: u32 = 3;

/// A message of the startup, without its type.
struct Message {
    /// The first field: the protocol version, or what is requested.
    code: u32,
    bytes: Vec<u8>,
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Message> {
    let read = async {
        let length = stream.read_u32().await?;
        ensure!((8..=MESSAGE_BYTES_MAX).contains(&length), "invalid message length {length}");
        let code = stream.read_u32().await?;
        let mut bytes = [length.to_be_bytes(), code.to_be_bytes()].concat();
        bytes.resize(length as usize, 0);
        stream.read_exact(&mut bytes[8..]).await?;
        Ok(Message { code, bytes })
    };
    timeout(STEP_TIMEOUT, read).await?
}

pub(crate) struct Relay {
    pub(crate) server: Option<SocketAddr>,
    pub(crate) from: SocketAddr,
}

impl Relay {
    /// Serves a client that starts in plaintext, and may ask for encryption.
    pub(crate) async fn negotiate(
        self,
        mut tcp: TcpStream,
        tls: Option<&TlsAcceptor>,
    ) -> Result<()> {
        let mut message = read(&mut tcp).await?;
        if message.code == GSS_REQUEST {
            tcp.write_all(b"N").await?;
            message = read(&mut tcp).await?;
        }
        if message.code == SSL_REQUEST {
            if let Some(tls) = tls {
                tcp.write_all(b"S").await?;
                return self.encrypted(timeout(STEP_TIMEOUT, tls.accept(tcp)).await??).await;
            }
            tcp.write_all(b"N").await?;
            message = read(&mut tcp).await?;
        }
        // Most clients cancel a query in plaintext, whatever the session uses.
        if message.code == CANCEL_REQUEST || (tls.is_none() && self.from.ip().is_loopback()) {
            return self.relay(tcp, message).await;
        }
        let remedy = if tls.is_some() { "use sslmode=verify-full" } else { "use an SSH tunnel" };
        refuse(tcp, &format!("this port requires encryption; {remedy}")).await
    }

    pub(crate) async fn encrypted(
        self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<()> {
        let first = read(&mut client).await?;
        self.relay(client, first).await
    }

    async fn relay(
        self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        first: Message,
    ) -> Result<()> {
        ensure!(!matches!(first.code, SSL_REQUEST | GSS_REQUEST), "encryption was requested twice");
        let Some(address) = self.server else {
            return refuse(client, "this port does not serve SQL").await;
        };
        let started = timeout(STEP_TIMEOUT, start(address, &first)).await;
        let (mut server, reply) = match started.context("no reply").flatten() {
            Ok(started) => started,
            Err(error) => {
                tracing::warn!(%address, %error, "cannot relay an SQL session");
                return refuse(client, "the SQL server is unavailable: try again later").await;
            }
        };
        // The server's own audit log knows the client only by this local address.
        let via = server.local_addr()?;
        tracing::info!(target: "audit", from = %self.from, %via, "SQL connection");
        client.write_all(&reply).await?;
        client.flush().await?;
        // The server enforces the time limits, so its end must also end the client's connection.
        let (mut requests, mut responses) = tokio::io::split(client);
        let (mut from_server, mut to_server) = server.split();
        tokio::select! {
            sent = tokio::io::copy(&mut requests, &mut to_server) => sent?,
            received = tokio::io::copy(&mut from_server, &mut responses) => received?,
        };
        Ok(timeout(STEP_TIMEOUT, responses.shutdown()).await??)
    }
}

/// Sends the first message, and returns the replies up to the request for a password. Without
/// `--auth`, the server would take every relayed client for a local one, and admit it.
async fn start(address: SocketAddr, first: &Message) -> Result<(TcpStream, Vec<u8>)> {
    let mut server = TcpStream::connect(address).await?;
    server.set_nodelay(true)?;
    server.write_all(&first.bytes).await?;
    let mut replies = Vec::new();
    if first.code == CANCEL_REQUEST {
        // A cancellation is one message. Nothing else of this client may follow it.
        server.shutdown().await?;
        return Ok((server, replies));
    }
    loop {
        let kind = server.read_u8().await?;
        let reply = read(&mut server).await?;
        replies.push(kind);
        replies.extend(reply.bytes);
        match (kind, reply.code) {
            (b'R', PASSWORD_REQUEST) | (b'E', _) => return Ok((server, replies)),
            // The server offers an older version of the protocol.
            (b'v', _) => {}
            _ => bail!("the SQL server asks for no password: start it with --auth"),
        }
    }
}

async fn refuse(mut client: impl AsyncWrite + Unpin, reason: &str) -> Result<()> {
    let fields = format!("SFATAL\0VFATAL\0C08004\0M{reason}\0\0");
    let length = (fields.len() as u32 + 4).to_be_bytes();
    client.write_all(&[b"E", &length[..], fields.as_bytes()].concat()).await?;
    Ok(client.shutdown().await?)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Returns what a client receives if the server answers its startup with `replies`.
    async fn relayed(replies: &'static [u8]) -> Vec<u8> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            read(&mut stream).await.unwrap();
            stream.write_all(replies).await.unwrap();
        });
        let (mut client, accepted) = tokio::io::duplex(1_000);
        client.write_all(b"\0\0\0\x09\0\x03\0\0\0").await.unwrap();
        Relay { server: Some(address), from: address }.encrypted(accepted).await.unwrap();
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        received
    }

    #[tokio::test]
    async fn only_a_server_that_asks_for_a_password_is_relayed() {
        let guarded = b"v\0\0\0\x0c\0\0\0\0\0\0\0\0R\0\0\0\x08\0\0\0\x03more";
        assert_eq!(relayed(guarded).await, guarded);
        let refusal = relayed(b"R\0\0\0\x08\0\0\0\0more").await;
        assert!(refusal.starts_with(b"E") && refusal.ends_with(b"try again later\0\0"));
    }

    #[tokio::test]
    async fn an_impossible_length_is_refused_before_the_message_is_read() {
        for length in [0, 7, MESSAGE_BYTES_MAX + 1] {
            let error = read(&mut &length.to_be_bytes()[..]).await.err().unwrap();
            assert!(error.to_string().contains("length"), "{error}");
        }
    }
}
