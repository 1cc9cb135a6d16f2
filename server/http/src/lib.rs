//! The HTTP/1.1 client for calls to other services: search engines, object stores, token issuers
//! and trace collectors. Use `platbook-client` to call the store itself.
//!
//! The API enforces three rules:
//!
//! - **Every call has a deadline.** [`Client::send`] requires [`Limits`], which bound the duration
//!   of the whole call and the size of the response.
//! - **Credentials are never printed.** An [`Endpoint`] moves the user name and password out of its
//!   URL when it is parsed. [`SecretUrl`] and [`redact`] protect URLs that have not been parsed.
//! - **Errors explain themselves.** An [`Error`] displays the request and its chain of causes.
//!
//! The client neither follows redirects nor retries failures, because only the caller knows whether
//! a request is safe to repeat.
//!
//! ```
//! use std::time::Duration;
//! use platbook_http::{Client, Endpoint, Limits};
//!
//! # async fn example() -> Result<(), platbook_http::Error> {
//! let endpoint = Endpoint::parse("http://admin:secret@127.0.0.1:9200")?;
//! let limits = Limits { timeout: Duration::from_secs(10), response_bytes: 1 << 20 };
//! let request = endpoint.request(http::Method::GET, "/_cluster/health");
//! let response = Client::new().send(request, "", limits).await?;
//! assert!(response.status().is_success());
//! # Ok(()) }
//! ```

mod client;
mod endpoint;
mod error;
mod proxy;
mod secret;

pub use client::{Client, Limits, StreamingBody};
pub use endpoint::{Endpoint, encode};
pub use error::{Error, ErrorKind};
pub use secret::{SecretUrl, redact};
