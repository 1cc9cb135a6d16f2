//! The HTTP server shared by all Platbook processes, with TLS, access control, health probes,
//! metrics and tracing.
//!
//! A service supplies a [`tower::Service`], such as an axum `Router`, and a [`Status`]:
//!
//! ```
//! use axum::{Router, routing::get};
//! use platbook_server::metrics::Page;
//! use platbook_server::{FullResponse, Limits, Security, Server, Status, WithStatus};
//! use tokio_util::sync::CancellationToken;
//!
//! #[derive(Clone)]
//! struct Search;
//! impl Status for Search {
//!     fn unready(&self) -> Option<String> { None }
//!     fn metrics(&self) -> FullResponse { Page::default().into_response() }
//! }
//!
//! # async fn f(stop: CancellationToken) -> Result<(), platbook_server::ListenError> {
//! let routes = Router::new().route("/v1/search", get(|| async { "found" }));
//! let (address, security) = (([127, 0, 0, 1], 0).into(), Security::default());
//! let server = Server::bind(address, security, Limits::default()).await?;
//! server.serve(WithStatus::new(Search, routes), stop).await;
//! # Ok(()) }
//! ```
//!
//! The server enforces its [`Limits`] and [`Security`] settings before it calls the service. See
//! [`access`] for authentication and authorization.

pub mod access;
pub mod blocking;
mod browser;
mod capacity;
mod clock;
pub mod cluster_clock;
mod connection;
mod drained_body;
pub mod durable;
mod error;
pub mod fuzz;
pub mod last_error;
mod limits;
pub mod local_calls;
pub mod metrics;
pub mod net;
pub mod panics;
pub mod relay;
mod renewal;
mod request_body;
mod security;
mod server;
mod status;
mod tasks;
mod timed_stream;
pub mod trace;

pub use access::admission::{Admission, Denial};
pub use access::audit::{Administrative, Messages};
pub use access::caller::Caller;
pub use access::permission::{Grant, Permission, RequiredAccess};
pub use access::reach::Reach;
pub use access::view::{FullAccess, VIEW_HEADER, View};
pub use capacity::{Capacity, table_files};
pub use clock::Clock;
pub use cluster_clock::ClusterClock;
pub use connection::Peer;
pub use drained_body::DrainedBody;
pub use error::{AccessError, ListenError};
pub use limits::{Http2Limits, Limits};
pub use request_body::{BodyDeadline, RequestBody};
pub use security::{Security, SecurityFlags};
pub use server::Server;
pub use status::{BUILD, FullResponse, Status, WithStatus, text};
pub use timed_stream::TimedStream;
