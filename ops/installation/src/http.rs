//! A minimal HTTP/1.1 client. It is independent of the Platbook client, so that bugs in that client
//! cannot affect the checks.

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::{HeaderMap, Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::Error;

/// Timeout for receiving a complete response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP response with a buffered body.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The response headers.
    pub headers: HeaderMap,
    /// The response body.
    pub body: Bytes,
}

impl Answer {
    /// Returns the body as text, replacing invalid UTF-8.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON, returning null if it is invalid.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns a header's value if it is present and is valid text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }
}

/// Sends a GET request to `address` (`host:port`) on a new connection.
pub async fn get(address: &str, path: &str, headers: &[(&str, &str)]) -> Result<Answer, Error> {
    send(Method::GET, address, path, headers, Bytes::new()).await
}

/// Requests `/readyz` once.
///
/// # Errors
/// Returns the reason that the process at `address` is not ready.
pub async fn ready(address: &str) -> Result<(), String> {
    match get(address, "/readyz", &[]).await {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(format!("{} {}", response.status, response.text())),
        Err(error) => Err(error.to_string()),
    }
}

/// Sends a POST request to `address` on a new connection.
pub async fn post(
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Result<Answer, Error> {
    send(Method::POST, address, path, headers, body.into()).await
}

async fn send(
    method: Method,
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Bytes,
) -> Result<Answer, Error> {
    Connection::to(address).send(method, path, headers, body).await
}

/// A persistent connection that reconnects after an error.
#[derive(Debug)]
pub struct Connection {
    address: String,
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: JoinHandle<hyper::Result<()>>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Creates a connection to `address` (`host:port`), which is opened by the first request.
    pub fn to(address: &str) -> Connection {
        Connection { address: address.to_string(), open: None }
    }

    /// Sends a GET request.
    pub async fn get(&mut self, path: &str, headers: &[(&str, &str)]) -> Result<Answer, Error> {
        self.send(Method::GET, path, headers, Bytes::new()).await
    }

    /// Sends a PUT request.
    pub async fn put(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Answer, Error> {
        self.send(Method::PUT, path, headers, body.into()).await
    }

    /// Sends a DELETE request.
    pub async fn delete(&mut self, path: &str, headers: &[(&str, &str)]) -> Result<Answer, Error> {
        self.send(Method::DELETE, path, headers, Bytes::new()).await
    }

    /// Sends a request.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, Error> {
        let url = format!("http://{}{path}", self.address);
        let failed = |reason: String| Error::Http { url: url.clone(), reason };
        let host = self.address.as_str();
        let mut request = Request::builder().method(method).uri(path).header("host", host);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body)).map_err(|e| failed(e.to_string()))?;
        // Take the connection so that an error or cancellation discards it.
        let open = self.open.take();
        let exchanged = exchange(&self.address, open, request);
        match tokio::time::timeout(RESPONSE_TIMEOUT, exchanged).await {
            Ok(Ok((response, open))) => {
                self.open = Some(open);
                Ok(response)
            }
            Ok(Err(error)) => Err(failed(format!("{error:#}"))),
            Err(_) => Err(failed(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()))),
        }
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

async fn exchange(
    address: &str,
    open: Option<Open>,
    request: Request<Full<Bytes>>,
) -> Result<(Answer, Open), Failure> {
    let mut kept = open;
    if let Some(open) = &mut kept
        && open.sender.ready().await.is_err()
    {
        kept = None;
    }
    let mut open = match kept {
        Some(open) => open,
        None => connect(address).await?,
    };
    let response = open.sender.send_request(request).await?;
    let (head, body) = response.into_parts();
    let body = body.collect().await?.to_bytes();
    Ok((Answer { status: head.status.as_u16(), headers: head.headers, body }, open))
}

async fn connect(address: &str) -> Result<Open, Failure> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    Ok(Open { sender, driver: tokio::spawn(connection) })
}
