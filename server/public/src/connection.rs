//! Recognises the protocol of a connection, and serves HTTP.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use axum::response::Redirect;
use axum::{Extension, Router};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use platbook_server::{Limits, Peer, TimedStream};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::certificates::{ACME, POSTGRESQL};
use crate::postgres;

/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;
/// PostgreSQL's first message starts with its length, a small 32-bit number.
const POSTGRESQL_LENGTH: u8 = 0;
/// An idle SQL session may last for hours, and there are few of them. Probes end that of a client
/// that has vanished, such as a closed laptop, after two minutes.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// What all connections share.
pub(crate) struct Port {
    pub(crate) origin: String,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) routes: Router,
    pub(crate) sql_server: Option<SocketAddr>,
    pub(crate) limits: Limits,
    pub(crate) stop: CancellationToken,
}

impl Port {
    pub(crate) async fn serve(self: Arc<Port>, tcp: TcpStream, from: SocketAddr) {
        // An IPv6 socket reports its IPv4 clients with mapped addresses.
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        if let Err(error) = self.dispatch(tcp, from).await {
            tracing::debug!(%from, %error, "connection ended");
        }
    }

    async fn dispatch(&self, tcp: TcpStream, from: SocketAddr) -> Result<()> {
        tcp.set_nodelay(true)?;
        SockRef::from(&tcp).set_tcp_keepalive(&KEEPALIVE)?;
        let mut first = [0];
        if timeout(self.limits.header_timeout, tcp.peek(&mut first)).await?? == 0 {
            return Ok(());
        }
        let peer = Peer { address: from, is_encrypted: self.tls.is_some(), certificate: None };
        let routes = || self.routes.clone().layer(Extension(peer));
        let sql = postgres::Relay { server: self.sql_server, from };
        match (first[0], &self.tls) {
            (POSTGRESQL_LENGTH, tls) => sql.negotiate(tcp, tls.as_ref()).await,
            (TLS_RECORD, Some(tls)) => {
                let mut stream = timeout(self.limits.header_timeout, tls.accept(tcp)).await??;
                match stream.get_ref().1.alpn_protocol() {
                    // The handshake was the whole validation.
                    Some(ACME) => Ok(stream.shutdown().await?),
                    Some(POSTGRESQL) => sql.encrypted(stream).await,
                    _ => self.http(stream, routes()).await,
                }
            }
            (_, Some(_)) => {
                let redirect = Redirect::temporary(&self.origin);
                self.http(tcp, Router::new().fallback(|| async { redirect })).await
            }
            (_, None) => self.http(tcp, routes()).await,
        }
    }

    async fn http<S>(&self, stream: S, routes: Router) -> Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // hyper limits only the time for headers. This also ends a connection whose client stalls
        // before them, or while it should read. A browser's download may pause like an idle client.
        let limits = Limits { write_timeout: self.limits.idle_timeout, ..self.limits.clone() };
        let stream = TimedStream::new(stream, &limits);
        let builder = builder(&self.limits);
        let service = TowerToHyperService::new(routes);
        let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        let mut is_stopping = false;
        loop {
            tokio::select! {
                ended = serving.as_mut() => return ended.map_err(|error| anyhow!(error)),
                () = self.stop.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    serving.as_mut().graceful_shutdown();
                }
            }
        }
    }
}

/// There are no HTTP/2 pings, because their traffic would keep an unused connection open.
fn builder(limits: &Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(limits.http1_buffer_bytes);
    builder
        .http2()
        .max_header_list_size(limits.http2.header_bytes_max)
        .max_concurrent_streams(limits.http2.streams_max)
        .max_pending_accept_reset_streams(limits.http2.streams_max as usize)
        .max_send_buf_size(limits.http2.send_buffer_bytes);
    builder
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn port() -> Port {
        Port {
            origin: String::new(),
            tls: None,
            routes: Router::new().fallback(async |_body: String| "x".repeat(10_000)),
            sql_server: None,
            limits: Limits::default(),
            stop: CancellationToken::new(),
        }
    }

    #[tokio::test]
    async fn the_kernel_probes_a_silent_client_and_gives_up_after_two_minutes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        drop(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let (tcp, from) = listener.accept().await.unwrap();
        let socket = SockRef::from(&tcp).try_clone().unwrap();
        port().dispatch(tcp, from).await.unwrap();
        assert!(socket.keepalive().unwrap());
        let probing =
            socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        assert_eq!(socket.tcp_keepalive_time().unwrap() + probing, Duration::from_secs(120));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stalls_at_any_point_is_disconnected() {
        let port = port();
        let upload = "POST / HTTP/1.1\r\ncontent-length: 2\r\n\r\nx";
        for sent in ["", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", upload, "GET / HTTP/1.1\r\n\r\n"] {
            let (mut client, server) = tokio::io::duplex(1_000);
            client.write_all(sent.as_bytes()).await.unwrap();
            let serving = timeout(Duration::from_secs(100), port.http(server, port.routes.clone()));
            assert!(serving.await.is_ok(), "still connected after {sent:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_trickles_its_first_bytes_is_disconnected() {
        let port = port();
        let (mut client, server) = tokio::io::duplex(1_000);
        let mut serving = std::pin::pin!(port.http(server, port.routes.clone()));
        for byte in b"PRI" {
            client.write_all(&[*byte]).await.unwrap();
            if timeout(Duration::from_secs(8), serving.as_mut()).await.is_ok() {
                return;
            }
        }
        panic!("the client is still connected");
    }
}
