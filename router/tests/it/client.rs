//! An HTTP client for the tests.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A client of the router.
#[derive(Clone)]
pub(crate) struct Client {
    http: HyperClient<HttpConnector, Full<Bytes>>,
    address: SocketAddr,
}

/// A fully read response.
#[derive(Debug)]
pub(crate) struct TestResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl TestResponse {
    /// A header as text.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("headers are text"))
    }

    /// The body as text.
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("bodies are text")
    }

    /// The body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    /// Status and problem code.
    pub(crate) fn problem(&self) -> (u16, String) {
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        let code = self.json()["code"].as_str().expect("every problem has a code").to_string();
        (self.status.as_u16(), code)
    }
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Client {
        Client { http: HyperClient::builder(TokioExecutor::new()).build_http(), address }
    }

    /// Returns a client that multiplexes all requests over one HTTP/2 connection.
    pub(crate) fn over_http2(&self) -> Client {
        let http = HyperClient::builder(TokioExecutor::new()).http2_only(true).build_http();
        Client { http, address: self.address }
    }

    /// Opens a raw TCP connection to the router.
    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.expect("listens")
    }

    /// Sends `GET path` over HTTP/1.0 and returns the raw response.
    pub(crate) async fn get_in_http_1_0(&self, path: &str) -> String {
        let mut stream = self.connect().await;
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("the request is sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("the router responds");
        text
    }

    /// Sends a request. Returns an error if the response is truncated.
    pub(crate) async fn try_request(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<TestResponse, String> {
        self.try_send(method, path, headers, body.to_string().into()).await
    }

    /// Like [`Client::try_request`], for a body that need not be text.
    pub(crate) async fn try_send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<TestResponse, String> {
        let mut request =
            Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body)).expect("a request");
        let response = self.http.request(request).await.map_err(|e| format!("{e:?}"))?;
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|e| e.to_string())?.to_bytes();
        Ok(TestResponse { status: head.status, headers: head.headers, body })
    }

    pub(crate) async fn ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> TestResponse {
        self.try_request(method, path, headers, body).await.expect("a response")
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        self.ask(Method::GET, path, &[], "").await
    }

    /// Puts a listing with this ZIP, price and modified time.
    pub(crate) async fn put(&self, id: &str, zip: &str, price: u64, modified: u64) -> TestResponse {
        let body = listing(id, zip, price, modified);
        self.ask(Method::PUT, &format!("/v1/listings/{id}"), &[], &body).await
    }

    /// The ids in a ZIP.
    pub(crate) async fn ids(&self, zip: &str) -> Vec<String> {
        let response = self.get(&format!("/v1/zips/{zip}/listings")).await;
        let listings = response.json();
        let listings = listings.as_array().expect("an array");
        listings.iter().map(|l| l["ListingKey"].as_str().expect("a key").to_string()).collect()
    }
}

/// Returns a listing as an MLS provider would send it.
pub(crate) fn listing(id: &str, zip: &str, price: u64, modified: u64) -> String {
    format!(
        r#"{{"ListingKey":"{id}", "PostalCode":"{zip}", "ListPrice":{price}, {}:{modified}}}"#,
        r#""ModificationTimestamp""#
    )
}
