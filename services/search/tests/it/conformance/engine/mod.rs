//! An external engine whose responses a test can override.
//!
//! Other requests go to OpenSearch if `SEARCH_ENGINE` is set, and to an in-memory [`model`]
//! otherwise. The tests are the same in both cases, so `make engines` also validates the model.

mod auth;
mod faults;
mod model;
mod refusals;
mod replicas;
mod scale;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::{Json, Router};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use platbook_http::{Client, Endpoint, Limits};
use platbook_server::{Security, Server};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

const LIMITS: Limits = Limits { timeout: Duration::from_secs(120), response_bytes: 64 << 20 };

type Reply = (u16, Value);
type Script = Box<dyn FnMut(&Call) -> Option<Reply> + Send>;

struct Call {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
}

struct Backend {
    upstream: Option<(Client, Endpoint)>,
    model: Mutex<model::Model>,
    script: Mutex<Script>,
    /// The index to delete when the next bulk request arrives.
    doomed: Mutex<Option<String>>,
}

impl Backend {
    async fn execute(&self, method: Method, uri: &str, body: String) -> Reply {
        let Some((client, endpoint)) = &self.upstream else {
            return self.model.lock().unwrap().execute(method.as_str(), uri, &body);
        };
        let request =
            endpoint.request(method, uri).header(header::CONTENT_TYPE, "application/json");
        let response = client.send(request, body, LIMITS).await.unwrap();
        (response.status().as_u16(), serde_json::from_slice(response.body()).unwrap())
    }
}

async fn respond(
    State(backend): State<Arc<Backend>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, Json<Value>) {
    let call = Call { method, uri, headers, body };
    let doomed = backend.doomed.lock().unwrap().take_if(|_| call.uri.path().ends_with("_bulk"));
    if let Some(index) = doomed {
        backend.execute(Method::DELETE, &format!("/{index}"), String::new()).await;
    }
    let scripted = backend.script.lock().unwrap()(&call);
    let (status, body) = match scripted {
        // A gateway timeout loses the response, but the engine still executes the request.
        Some(reply @ (504, _)) => {
            backend.execute(call.method, &call.uri.to_string(), call.body).await;
            reply
        }
        Some(reply) => reply,
        None => backend.execute(call.method, &call.uri.to_string(), call.body).await,
    };
    (StatusCode::from_u16(status).unwrap(), Json(body))
}

/// An engine on a loopback port. In arguments and results, `NAME` stands for the test's index name.
pub(crate) struct TestEngine {
    pub(crate) address: String,
    name: String,
    backend: Arc<Backend>,
    _stop: DropGuard,
}

impl TestEngine {
    pub(crate) async fn start() -> TestEngine {
        let upstream = std::env::var("SEARCH_ENGINE").ok();
        let backend = Arc::new(Backend {
            upstream: upstream.map(|url| (Client::new(), Endpoint::parse(&url).unwrap())),
            model: Mutex::default(),
            doomed: Mutex::default(),
            script: Mutex::new(Box::new(|_| None)),
        });
        let loopback = ([127, 0, 0, 1], 0).into();
        let server = Server::bind(loopback, Security::default(), Default::default()).await.unwrap();
        let address = server.address().to_string();
        let stop = CancellationToken::new();
        let routes: Router = Router::new().fallback(respond).with_state(backend.clone());
        tokio::spawn(server.serve(routes, stop.clone()));
        let name = format!("homes{:x}", rand::random::<u64>());
        TestEngine { address, name, backend, _stop: stop.drop_guard() }
    }

    /// Returns the flags of a service that reaches this engine through `authority`.
    pub(crate) fn flags(&self, authority: &str) -> Vec<String> {
        vec![format!("--engine-url=http://{authority}"), format!("--engine-index={}", self.name)]
    }

    /// Returns the flags of a service that bypasses the scripted proxy if the engine is real.
    fn direct_flags(&self) -> Vec<String> {
        let url = std::env::var("SEARCH_ENGINE").unwrap_or_else(|_| self.address.clone());
        self.flags(url.trim_start_matches("http://"))
    }

    pub(crate) async fn snapshot(&self, index: &str) {
        self.call("PUT /_snapshot/NAME", json!({"type": "fs", "settings": {"location": "NAME"}}))
            .await;
        let request = "PUT /_snapshot/NAME/saved?wait_for_completion=true";
        self.call(request, json!({"indices": index})).await;
    }

    pub(crate) async fn restore(&self, index: &str) {
        self.call(&format!("POST /{index}/_close"), Value::Null).await;
        let request = "POST /_snapshot/NAME/saved/_restore?wait_for_completion=true";
        self.call(request, json!({"indices": index})).await;
    }

    /// Overrides the response to each request for which `script` returns one.
    fn script(&self, script: impl FnMut(&Call) -> Option<Reply> + Send + 'static) {
        *self.backend.script.lock().unwrap() = Box::new(script);
    }

    fn delete_before_next_bulk(&self, index: &str) {
        *self.backend.doomed.lock().unwrap() = Some(index.replace("NAME", &self.name));
    }

    /// Sends an administrator's request, which is not scripted and must succeed.
    async fn call(&self, request: &str, body: Value) -> Value {
        let request = request.replace("NAME", &self.name);
        let (method, uri) = request.split_once(' ').unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let body = body.replace("NAME", &self.name);
        let (status, reply) = self.backend.execute(method.parse().unwrap(), uri, body).await;
        assert!(status < 300, "{request}: {status} {reply}");
        reply.to_string().replace(&self.name, "NAME").parse().unwrap()
    }

    /// Returns the sorted names of all indexes without the `NAME-` prefix.
    async fn indexes(&self) -> String {
        let indexes = self.call("GET /NAME-*", Value::Null).await;
        let mut names: Vec<_> = indexes.as_object().unwrap().keys().cloned().collect();
        names.sort();
        names.join(" ").replace("NAME-", "")
    }
}
