//! Opens TCP connections, directly or through an HTTP proxy.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use http::uri::Scheme;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::{Service, ServiceExt};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to HTTPS servers with `CONNECT` if `proxies` matches them, and to others directly.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    pub(crate) tcp: HttpConnector,
    pub(crate) proxies: Option<Arc<Matcher>>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let tcp = self.tcp.clone();
        let proxies = self.proxies.as_ref().filter(|_| server.scheme() == Some(&Scheme::HTTPS));
        let Some(proxy) = proxies.and_then(|proxies| proxies.intercept(&server)) else {
            return Box::pin(async move { Ok(tcp.oneshot(server).await?) });
        };
        if proxy.uri().scheme() != Some(&Scheme::HTTP) {
            return Box::pin(async { Err("unsupported proxy; use an http:// proxy URL".into()) });
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Box::pin(async move { Ok(tunnel.oneshot(server).await?) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn https_connections_use_the_proxy_and_its_credentials() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = server.local_addr().unwrap();
        let url = format!("http://me:secret@{}", proxy.local_addr().unwrap());
        let proxies = Some(Arc::new(Matcher::builder().all(url).build_strict().unwrap()));
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        let connector = Connector { tcp, proxies };
        let connect = |scheme| {
            connector.clone().oneshot(format!("{scheme}://{server}").parse::<Uri>().unwrap())
        };
        assert_eq!(connect("http").await.unwrap().inner().peer_addr().unwrap(), server);

        let serve = async {
            let mut stream = BufReader::new(proxy.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            (head, stream)
        };
        let (connected, (head, _stream)) = tokio::join!(connect("https"), serve);
        connected.unwrap();
        assert!(head.starts_with(&format!("CONNECT {server} ")), "{head}");
        assert!(head.contains("Basic bWU6c2VjcmV0"), "{head}");
    }
}
