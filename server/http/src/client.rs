//! The connection pool, and the deadlines and size limits of calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{Request, Response, request};
use http_body::Body;
use http_body_util::combinators::{BoxBody, UnsyncBoxBody};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited, StreamBody};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;

use crate::error::{Error, ErrorKind};
use crate::proxy::Connector;
use crate::secret::redact;

/// Time allowed for a TCP connection. It is divided among the addresses of the host, so one
/// unreachable address does not hide the others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections are closed before a typical server or load balancer would drop them.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type RequestBody = UnsyncBoxBody<Bytes, BoxError>;

/// The response body returned by [`Client::stream`].
pub type StreamingBody = BoxBody<Bytes, Error>;

/// The bounds of one call.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Time allowed from name resolution to the last byte of the response.
    pub timeout: Duration,
    /// Maximum size of the response body.
    pub response_bytes: usize,
}

/// An HTTP and HTTPS client. Clones share one connection pool.
#[derive(Clone, Debug)]
pub struct Client {
    pool: legacy::Client<HttpsConnector<Connector>, RequestBody>,
}

impl Default for Client {
    fn default() -> Client {
        Client::new()
    }
}

impl Client {
    /// Creates a client that trusts the system's CAs, or those in `SSL_CERT_FILE` if it is set.
    /// Plain HTTP works even if the system has no CA certificates.
    pub fn new() -> Client {
        Client::with_tls(platbook_tls::system_client_config(None))
    }

    /// Creates a client with custom CAs or a client certificate.
    pub fn with_tls(config: ClientConfig) -> Client {
        Client::build(config, None)
    }

    /// Like [`Client::new`], but sends HTTPS requests through the proxy in `HTTPS_PROXY`, except to
    /// the hosts in `NO_PROXY`.
    pub fn with_system_proxy() -> Client {
        Client::with_tls_and_system_proxy(platbook_tls::system_client_config(None))
    }

    /// Combines [`Client::with_tls`] and [`Client::with_system_proxy`].
    pub fn with_tls_and_system_proxy(config: ClientConfig) -> Client {
        Client::build(config, Some(Matcher::from_env()))
    }

    fn build(mut config: ClientConfig, proxies: Option<Matcher>) -> Client {
        // The connector panics if protocols are already configured.
        config.alpn_protocols.clear();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(config)
            .https_or_http()
            .enable_http1()
            .wrap_connector(Connector { tcp, proxies: proxies.map(Arc::new) });
        let pool = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .build(connector);
        Client { pool }
    }

    /// Sends a request and reads the whole response, whatever its status.
    ///
    /// # Errors
    ///
    /// Fails if the request is malformed, the connection fails or the call exceeds `limits`.
    pub async fn send(
        &self,
        request: request::Builder,
        body: impl Into<Bytes>,
        limits: Limits,
    ) -> Result<Response<Bytes>, Error> {
        let request = request
            .body(boxed(Full::new(body.into())))
            .map_err(|error| Error::caused_by(ErrorKind::Invalid, "building a request", &error))?;
        let call = describe(&request);
        let exchange = async {
            let (head, body) = self.start(request, &call).await?.into_parts();
            match Limited::new(body, limits.response_bytes).collect().await {
                Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
                Err(error) if error.is::<LengthLimitError>() => {
                    let limit = limits.response_bytes;
                    let message = format!("{call} failed: the response exceeds {limit} bytes");
                    Err(Error::new(ErrorKind::TooLarge, message))
                }
                Err(error) => Err(Error::caused_by(ErrorKind::Body, &call, &*error)),
            }
        };
        let result = tokio::time::timeout(limits.timeout, exchange).await;
        result.map_err(|_| timed_out(&call, limits.timeout))?
    }

    /// Sends a request and streams a response that may be too large to buffer.
    ///
    /// `headers_timeout` covers connecting, sending and receiving the response headers. The caller
    /// sets the pace of the body, so `read_timeout` applies to each read separately.
    ///
    /// # Errors
    ///
    /// Fails if the connection fails or the headers do not arrive in time.
    pub async fn stream<B>(
        &self,
        request: Request<B>,
        headers_timeout: Duration,
        read_timeout: Duration,
    ) -> Result<Response<StreamingBody>, Error>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        let request = request.map(boxed);
        let call = describe(&request);
        let response = tokio::time::timeout(headers_timeout, self.start(request, &call)).await;
        let response = response.map_err(|_| timed_out(&call, headers_timeout))??;
        Ok(response.map(|body| with_read_timeout(body, call, read_timeout)))
    }

    async fn start(
        &self,
        request: Request<RequestBody>,
        call: &str,
    ) -> Result<Response<Incoming>, Error> {
        self.request(request).await.map_err(|error| {
            let kind = if error.is_connect() { ErrorKind::Connect } else { ErrorKind::Request };
            Error::caused_by(kind, call, &error)
        })
    }

    /// An `async fn` would compile hyper's client again in every crate that awaits it.
    #[inline(never)]
    fn request(&self, request: Request<RequestBody>) -> legacy::ResponseFuture {
        self.pool.request(request)
    }
}

fn boxed<B>(body: B) -> RequestBody
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    body.map_err(|error| Box::new(error) as BoxError).boxed_unsync()
}

fn with_read_timeout(body: Incoming, call: String, timeout: Duration) -> StreamingBody {
    let frames = stream::unfold(Some((body, call)), move |state| async move {
        let (mut body, call) = state?;
        let error = match tokio::time::timeout(timeout, body.frame()).await {
            Ok(None) => return None,
            Ok(Some(Ok(frame))) => return Some((Ok(frame), Some((body, call)))),
            Ok(Some(Err(error))) => Error::caused_by(ErrorKind::Body, &call, &error),
            Err(_) => timed_out(&call, timeout),
        };
        Some((Err(error), None))
    });
    BoxBody::new(StreamBody::new(stream::StreamExt::fuse(frames)))
}

fn describe(request: &Request<RequestBody>) -> String {
    format!("{} {}", request.method(), redact(&request.uri().to_string()))
}

fn timed_out(call: &str, timeout: Duration) -> Error {
    Error::new(ErrorKind::Timeout, format!("{call} timed out after {timeout:?}"))
}

#[cfg(test)]
mod tests {
    use http::Method;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::Endpoint;

    const PATIENT: Limits = Limits { timeout: Duration::from_secs(60), response_bytes: 4 };
    const HASTY: Limits = Limits { timeout: Duration::from_millis(200), ..PATIENT };
    const COMPLETE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nbody";
    const TRUNCATED: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nbo";

    /// Accepts a single connection and writes `reply` after each request on it.
    async fn serve(scheme: &str, reply: &'static str) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (reader, mut writer) = listener.accept().await.unwrap().0.into_split();
            let mut lines = BufReader::new(reader).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                if line == b"\r" {
                    writer.write_all(reply.as_bytes()).await.unwrap();
                }
            }
        });
        Endpoint::parse(&url).unwrap()
    }

    #[tokio::test]
    async fn connections_are_reused_and_responses_are_limited() {
        let endpoint = serve("http", COMPLETE).await;
        let client = Client::new();
        let get = |limits| client.send(endpoint.request(Method::GET, "/"), "", limits);
        assert_eq!(get(PATIENT).await.unwrap().body(), "body");
        let error = get(Limits { response_bytes: 3, ..PATIENT }).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge);
    }

    #[tokio::test]
    async fn the_deadline_covers_the_handshake_the_headers_and_the_body() {
        for (scheme, reply) in [("https", ""), ("http", ""), ("http", TRUNCATED)] {
            let request = serve(scheme, reply).await.request(Method::GET, "/");
            let error = Client::new().send(request, "", HASTY).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
        }
    }

    #[tokio::test]
    async fn a_streamed_body_that_stalls_times_out() {
        let request = serve("http", TRUNCATED).await.request(Method::GET, "/");
        let request = request.body(String::new()).unwrap();
        let response = Client::new().stream(request, PATIENT.timeout, HASTY.timeout).await;
        let error = response.unwrap().into_body().collect().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Timeout);
    }

    #[tokio::test]
    async fn errors_report_the_root_cause_but_no_credentials() {
        // A socket that is bound but not listening refuses connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://me:secret@{}/a?key=secret", socket.local_addr().unwrap());
        let error = Client::new().send(Request::get(url), "", PATIENT).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Connect);
        assert!(error.to_string().contains("Connection refused"), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error}");
    }
}
