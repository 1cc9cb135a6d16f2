//! An HTTP/1.1 client that compares responses with their expected form.

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

/// Matches any string.
pub(crate) const TEXT: &str = "<text>";
/// Matches an integer encoded as a string, since it may exceed 2^53.
pub(crate) const DECIMAL: &str = "<decimal>";
/// Matches any number.
pub(crate) const NUMBER: &str = "<number>";
/// Matches a boolean.
pub(crate) const TRUTH: &str = "<truth>";
/// Matches any value, including null, provided that the field is present.
pub(crate) const ANY: &str = "<any>";

/// A client for one server.
pub(crate) struct Server {
    http: Client<HttpConnector, Full<Bytes>>,
    address: String,
}

/// A fully buffered response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    asked: String,
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Server {
    /// Creates a client for `address` (`host:port`).
    pub(crate) fn at(address: &str) -> Server {
        let http = Client::builder(TokioExecutor::new()).build_http();
        Server { http, address: address.to_string() }
    }

    /// Sends `line`, such as `GET /v1/version`, with headers and a body.
    pub(crate) async fn ask(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> HttpResponse {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let mut request =
            Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).expect("a request");
        let response = self.http.request(request).await.unwrap_or_else(|e| panic!("{line}: {e:?}"));
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap_or_else(|e| panic!("{line}: {e:?}")).to_bytes();
        let asked = line.chars().take(200).collect();
        HttpResponse { asked, status: head.status.as_u16(), headers: head.headers, body }
    }

    /// Sends a GET request without extra headers.
    pub(crate) async fn get(&self, path: &str) -> HttpResponse {
        self.ask(&format!("GET {path}"), &[], "").await
    }
}

impl HttpResponse {
    /// Returns a header, panicking if it is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_else(|| panic!("no header {name}: {self:?}"))
    }

    /// The body as text.
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("bodies are text")
    }

    /// The body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    /// The lines of the body as JSON.
    pub(crate) fn lines(&self) -> Vec<Value> {
        let line = |line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
        self.text().lines().map(line).collect()
    }

    /// Asserts the status and that the body matches `promised`, then returns the body.
    pub(crate) fn is(&self, status: u16, promised: Value) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        let found = self.json();
        self.has(&found, &promised);
        found
    }

    /// Asserts that part of the response matches `promised`.
    pub(crate) fn has(&self, found: &Value, promised: &Value) {
        if let Err(broken) = fits(found, promised) {
            panic!("{}: {broken}, in {found}", self.asked);
        }
    }
}

/// Checks that `found` has every field of `promised` with the same type or value. Extra fields are
/// allowed. Every array element must match the promised element.
pub(crate) fn fits(found: &Value, promised: &Value) -> Result<(), String> {
    let is_fine = match promised {
        Value::Object(members) => {
            for (name, promised) in members {
                let found = found.get(name).ok_or_else(|| format!("{name} is missing"))?;
                fits(found, promised).map_err(|broken| format!("{name}: {broken}"))?;
            }
            found.is_object()
        }
        Value::Array(elements) => {
            let found = found.as_array().ok_or("no list")?;
            for element in found {
                elements.iter().try_for_each(|promised| fits(element, promised))?;
            }
            elements.is_empty() || !found.is_empty()
        }
        Value::String(kind) => match kind.as_str() {
            TEXT => found.is_string(),
            DECIMAL => found.as_str().is_some_and(|text| text.parse::<u64>().is_ok()),
            NUMBER => found.is_number(),
            TRUTH => found.is_boolean(),
            ANY => true,
            _ => found == promised,
        },
        Value::Null | Value::Bool(_) | Value::Number(_) => found == promised,
    };
    is_fine.then_some(()).ok_or_else(|| format!("{found} is not {promised}"))
}

#[test]
fn a_missing_or_mistyped_field_is_detected() {
    use serde_json::json;
    let promised = json!({"a": [{"b": DECIMAL}], "c": ANY, "d": NUMBER, "e": []});
    let fine = json!({"a": [{"b": "7"}], "c": null, "d": 1.5, "e": [1], "f": 0});
    assert_eq!(fits(&fine, &promised), Ok(()));
    for (broken, why) in [
        (json!({"a": [], "c": 1, "d": 1, "e": []}), "a: [] is not"),
        (json!({"a": [{"b": 7}], "c": 1, "d": 1, "e": []}), "a: b: 7 is not"),
        (json!({"a": [{"b": "7"}], "d": 1, "e": []}), "c is missing"),
        (json!({"a": [{"b": "7"}], "c": 1, "d": "1", "e": []}), "d: \"1\" is not"),
    ] {
        let found = fits(&broken, &promised).expect_err("broken");
        assert!(found.starts_with(why), "{found}");
    }
}
