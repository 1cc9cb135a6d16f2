//! A client for another Platbook service.

use std::path::PathBuf;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header, request};
use platbook_api::ApiError;
use platbook_http::{Client, Endpoint, ErrorKind, Limits};
use platbook_protocol::problem::{Code, Problem};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::reply::ApiResult;

/// The size limit admits a page of 100 large listings.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), response_bytes: 128 << 20 };
const METRICS_LIMITS: Limits = Limits { response_bytes: 4 << 20, ..LIMITS };

/// A service that the console calls with its own credentials. If no complete response arrives in
/// time, a `PUT` or `DELETE` fails with `outcome_unknown`, and any other call with `not_ready`.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) endpoint: Endpoint,
    pub(crate) http: Client,
    pub(crate) bearer_file: Option<PathBuf>,
}

/// The part of a service's error response that the console reads.
#[derive(Deserialize)]
pub(crate) struct Refusal {
    pub(crate) detail: String,
}

impl Service {
    /// Adds the console's token, if it has one for this service.
    pub(crate) async fn authorize(
        &self,
        mut request: request::Builder,
    ) -> anyhow::Result<request::Builder> {
        if let Some(file) = &self.bearer_file
            && request.headers_ref().is_some_and(|set| !set.contains_key(header::AUTHORIZATION))
        {
            let token = tokio::fs::read_to_string(file).await?;
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        Ok(request)
    }

    async fn call(&self, request: request::Builder, body: Bytes) -> ApiResult<(StatusCode, Bytes)> {
        let request = request.header(header::CONTENT_TYPE, "application/json");
        let is_change = matches!(request.method_ref(), Some(&Method::PUT | &Method::DELETE));
        let request = self.authorize(request).await;
        let request = request.map_err(|error| self.unavailable(Code::NotReady, &error))?;
        match self.http.send(request, body, LIMITS).await {
            Err(error) if is_change && error.kind() != ErrorKind::Connect => {
                Err(self.unconfirmed(&error))
            }
            Err(error) => Err(self.unavailable(Code::NotReady, &error)),
            // A proxy's error page does not say whether the service has received the request.
            Ok(response)
                if is_change
                    && response.status().is_server_error()
                    && serde_json::from_slice::<Refusal>(response.body()).is_err() =>
            {
                Err(self.unconfirmed(&response.status()))
            }
            Ok(response) => Ok((response.status(), response.into_body())),
        }
    }

    fn unconfirmed(&self, error: &dyn std::fmt::Display) -> ApiError {
        tracing::warn!(service = self.name, %error, "request has an unknown outcome");
        let detail = "the change was not confirmed, but may have been saved: check, or repeat it";
        ApiError::new(Code::OutcomeUnknown, detail)
    }

    /// Gets a small diagnostic page, such as the metrics.
    pub(crate) async fn probe(&self, path: &str) -> anyhow::Result<http::Response<Bytes>> {
        let request = self.authorize(self.endpoint.request(Method::GET, path)).await?;
        Ok(self.http.send(request, Bytes::new(), METRICS_LIMITS).await?)
    }

    /// Gets a JSON object, or the service's own error.
    pub(crate) async fn json(&self, path: &str) -> ApiResult<Value> {
        self.parse(self.call(self.endpoint.request(Method::GET, path), Bytes::new()).await?)
    }

    /// Like [`Service::json`], for a response with a type.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> ApiResult<T> {
        self.decode(self.call(self.endpoint.request(Method::GET, path), Bytes::new()).await?)
    }

    /// Like [`Service::get`], for a question that has a JSON body.
    pub(crate) async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> ApiResult<T> {
        let request = self.endpoint.request(Method::POST, path);
        self.decode(self.call(request, body.to_string().into()).await?)
    }

    fn decode<T: DeserializeOwned>(&self, (status, body): (StatusCode, Bytes)) -> ApiResult<T> {
        let parsed = if status == StatusCode::OK {
            serde_json::from_slice(&body)
        } else {
            serde_json::from_value(self.parse((status, body))?)
        };
        parsed.map_err(|error| self.unavailable(Code::NotReady, &error))
    }

    /// Logs a cause that may contain internal addresses, and returns an error for visitors.
    pub(crate) fn unavailable(&self, code: Code, error: &dyn std::fmt::Display) -> ApiError {
        tracing::warn!(service = self.name, %error, "request failed");
        let name = if self.name == "comps" { "valuation" } else { &self.name };
        ApiError::new(code, format!("the {name} service is unavailable: try again later"))
    }

    /// Sends a JSON object and returns the response as [`Service::json`] does, or `null` for 204.
    pub(crate) async fn submit(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> ApiResult<Value> {
        self.parse(self.call(self.endpoint.request(method, path), body.to_string().into()).await?)
    }

    fn parse(&self, (status, body): (StatusCode, Bytes)) -> ApiResult<Value> {
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::NO_CONTENT || (status.is_success() && body.is_object()) {
            return Ok(body);
        }
        let code = body["code"].as_str().and_then(Code::try_parse).unwrap_or(Code::NotReady);
        let unexpected = format!("unexpected response from the {} service ({status})", self.name);
        let detail = body["detail"].as_str().unwrap_or(&unexpected);
        if status.is_server_error() && code != Code::OutcomeUnknown {
            return Err(self.unavailable(code, &detail));
        }
        Err(ApiError::new(code, detail))
    }

    /// Sends a request with the precondition in `headers`, and relays any response.
    pub(crate) async fn forward(
        &self,
        method: Method,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> ApiResult<Response> {
        let mut request = self.endpoint.request(method, path);
        for condition in headers.get_all(header::IF_NONE_MATCH) {
            request = request.header(header::IF_NONE_MATCH, condition);
        }
        let (status, body) = self.call(request, body).await?;
        let media_type = if status.is_success() { "application/json" } else { Problem::MEDIA_TYPE };
        Ok((status, [(header::CONTENT_TYPE, media_type)], body).into_response())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// Calls a server that reads one request, writes `response` and disconnects.
    async fn failure(method: Method, response: &'static str) -> Code {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint::parse(&format!("http://{}", listener.local_addr().unwrap()));
        std::thread::spawn(move || {
            let mut connection = listener.accept().unwrap().0;
            assert!(connection.read(&mut [0; 1_024]).unwrap() > 0);
            connection.write_all(response.as_bytes()).unwrap();
        });
        let (name, http) = ("alerts".into(), Client::new());
        let service = Service { name, endpoint: endpoint.unwrap(), http, bearer_file: None };
        service.submit(method, "/", &Value::Null).await.unwrap_err().code()
    }

    #[tokio::test]
    async fn a_change_without_the_services_own_response_has_an_unknown_outcome() {
        for response in ["", "HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n"] {
            assert_eq!(failure(Method::DELETE, response).await, Code::OutcomeUnknown);
            assert_eq!(failure(Method::GET, response).await, Code::NotReady);
        }
    }
}
