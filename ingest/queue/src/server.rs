//! The feed over HTTP: AWS JSON 1.0 on `POST /`, and metrics and health.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use platbook_server::{
    Clock, FullResponse, Limits, ListenError, RequestBody, Security, Status, WithStatus, text,
};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info};

use super::config::ServeConfig;
use super::faults::Faults;
use super::policy::Policy;
use super::service::Service;
use super::service_error::{Code, ServiceError};
use super::settings::RawAttributes;
use super::store::{Store, StoreConfig, StoreError};

/// Largest request: a batch of 1 MiB in which every character is escaped, and the JSON around it.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// The memory for all request bodies together, with one permit per byte.
static REQUEST_MEMORY: Semaphore = Semaphore::const_new(256 << 20);

/// How long the store may take to end after its last handle was dropped.
const STORE_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// Why a feed server stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A fault probability is out of range.
    #[error("{name} is {value}, which is not between 0 and 1")]
    NotAProbability {
        /// The flag.
        name: &'static str,
        /// The configured value.
        value: f64,
    },
    /// The listen address could not be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The message store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A configured or recovered queue is invalid.
    #[error("cannot open queue {name}: {reason}")]
    Queue {
        /// The queue name.
        name: String,
        /// The service's error message.
        reason: String,
    },
}

/// A feed server that is bound but not yet serving.
#[derive(Debug)]
pub struct Server {
    server: platbook_server::Server,
    service: Service,
    /// Why the store stopped.
    failure: oneshot::Receiver<StoreError>,
}

/// Serves a feed until `shutdown`, or until its store fails.
pub async fn serve(config: ServeConfig, shutdown: CancellationToken) -> Result<(), ServeError> {
    Server::bind(config).await?.run(shutdown).await
}

impl Server {
    /// Opens the store, creates the configured queues, and listens.
    pub async fn bind(config: ServeConfig) -> Result<Server, ServeError> {
        Server::bind_with(config, Clock::system()).await
    }

    /// As [`Server::bind`], with another clock.
    pub async fn bind_with(config: ServeConfig, clock: Clock) -> Result<Server, ServeError> {
        let faults = faults_of(&config)?;
        let (listen, insecure) = (config.listen, config.insecure);
        let server = platbook_server::Server::bind(
            listen,
            Security::plain(insecure),
            Limits::for_known_clients(),
        )
        .await?;
        let store = StoreConfig {
            data: config.data,
            journal: config.journal,
            memory_bytes_max: config.memory_bytes_max,
        };
        let opened = tokio::task::spawn_blocking(move || Store::try_open(&store)).await;
        let (store, recovered, failure) = opened.map_err(|_| StoreError::Stopped)??;
        let service = Service::try_new(store, recovered, clock, faults, config.in_flight_max)
            .map_err(|error| refused("on disk", error))?;
        for name in config.queues {
            let known = service.by_name(&name).is_ok();
            if !known {
                let made = service.create_queue("", name.clone(), RawAttributes::new()).await;
                made.map_err(|error| refused(&name, error))?;
            }
        }
        Ok(Server { server, service, failure })
    }

    /// Refuses the requests that `policy` does not allow.
    #[must_use]
    pub fn with_policy(mut self, policy: Policy) -> Server {
        self.service.policy = policy;
        self
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.address()
    }

    /// Serves until `shutdown` or until the store fails.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), ServeError> {
        let Server { server, service, mut failure } = self;
        let service = Arc::new(service);
        let address = server.address();
        info!(%address, queues = service.all().len(), "feed is serving");
        let stopping = service.stopping.clone();
        let queues = Arc::clone(&service);
        let responses = tower::service_fn(move |request| respond(queues.clone(), address, request));
        let serving = server.serve(WithStatus::new(service, responses), stopping.clone());
        let ending = async {
            let ended = tokio::select! {
                () = shutdown.cancelled() => None,
                ended = &mut failure => Some(ended),
            };
            stopping.cancel();
            ended
        };
        let ((), ended) = tokio::join!(serving, ending);
        // Wait for the store to shut down, so that another process can open its directory.
        let failed = match ended {
            Some(ended) => ended.ok(),
            None => {
                tokio::time::timeout(STORE_ENDS_WITHIN, failure).await.ok().and_then(Result::ok)
            }
        };
        match failed {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}

fn faults_of(config: &ServeConfig) -> Result<Faults, ServeError> {
    let probabilities = [
        ("--duplicate", config.duplicate),
        ("--resurrect", config.resurrect),
        ("--ghost", config.ghost),
        ("--fail-delete", config.fail_delete),
    ];
    for (name, value) in probabilities {
        if !(0.0..=1.0).contains(&value) {
            return Err(ServeError::NotAProbability { name, value });
        }
    }
    Ok(Faults {
        seed: config.seed,
        shuffle: config.shuffle,
        duplicate: config.duplicate,
        resurrect: config.resurrect,
        ghost: config.ghost,
        fail_delete: config.fail_delete,
    })
}

fn refused(name: &str, error: ServiceError) -> ServeError {
    ServeError::Queue { name: name.to_string(), reason: error.message }
}

impl Status for Service {
    fn unready(&self) -> Option<String> {
        self.stopping.is_cancelled().then(|| "stopping".to_string())
    }

    fn metrics(&self) -> FullResponse {
        let (queues, now) = (self.all(), self.clock.steady());
        self.metrics.page(queues.iter().map(AsRef::as_ref), now).into_response()
    }
}

async fn respond(
    service: Arc<Service>,
    address: SocketAddr,
    request: Request<RequestBody>,
) -> Result<FullResponse, Infallible> {
    Ok(match request.method() {
        &Method::POST => act(&service, address, request).await,
        _ => text(404, "the queue service is at POST /\n"),
    })
}

async fn act(
    service: &Service,
    address: SocketAddr,
    request: Request<RequestBody>,
) -> FullResponse {
    let (parts, body) = request.into_parts();
    let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let target = header("x-amz-target").unwrap_or_default();
    let base = match header(HOST.as_str()) {
        Some(host) => format!("http://{host}"),
        None => format!("http://{address}"),
    };
    let outcome = match read_body(body, &REQUEST_MEMORY).await {
        Ok((body, _memory)) => {
            let authorization = header(AUTHORIZATION.as_str()).unwrap_or_default();
            match service.policy.check(target, authorization) {
                Ok(()) => service.act(target, &base, &body).await,
                Err(refusal) => Err(refusal),
            }
        }
        Err(error) => Err(error),
    };
    let response = Response::builder()
        .header(CONTENT_TYPE, "application/x-amz-json-1.0")
        .header("x-amzn-requestid", super::journal::uuid(rand::random()));
    let response = match outcome {
        Ok(body) => response.body(Full::new(Bytes::from(body))),
        Err(refusal) => {
            let (status, query_error, body) = refusal.respond();
            match status < 500 {
                true => debug!(target, code = ?refusal.code, "refused"),
                false => error!(target, error = refusal.message, "request failed"),
            }
            let response = response.status(status).header("x-amzn-query-error", query_error);
            response.body(Full::new(Bytes::from(body)))
        }
    };
    response.expect("all header values are valid")
}

/// Reads a body and reserves its memory as it arrives. It does not wait for memory, so that partly
/// read bodies cannot deadlock; clients retry the error.
async fn read_body(
    body: impl Body<Data = Bytes, Error: std::error::Error + Send + Sync + 'static> + Unpin,
    memory: &Semaphore,
) -> Result<(Bytes, SemaphorePermit<'_>), ServiceError> {
    let reserve = |bytes: usize| {
        let full = |_| ServiceError::new(Code::Unavailable, "too many bytes are in flight");
        memory.try_acquire_many(bytes as u32).map_err(full)
    };
    let mut body = Limited::new(body, REQUEST_BYTES_MAX);
    let mut whole = Vec::new();
    let mut permit = reserve(0)?;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ServiceError::new(Code::Malformed, error.to_string()))?;
        if let Some(chunk) = frame.data_ref() {
            permit.merge(reserve(chunk.len())?);
            whole.extend_from_slice(chunk);
        }
    }
    Ok((whole.into_boxed_slice().into(), permit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_bodies_share_a_memory_budget() {
        let memory = Semaphore::new(1_000);
        let read = || read_body(Full::new(Bytes::from(vec![b' '; 600])), &memory);
        let first = read().await.unwrap();
        assert_eq!(read().await.unwrap_err().code, Code::Unavailable);
        drop(first);
        assert_eq!(read().await.unwrap().0.len(), 600);
    }
}
