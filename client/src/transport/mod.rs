//! The HTTP transport and the client's only retry layer.
//!
//! A [`call`] is a request that can be resent. An [`attempt`] sends it to one of the [`endpoints`]
//! with the current [`credentials`], over a pooled connection from [`connect`]. [`retry`] decides
//! whether and when to try again.

mod attempt;
mod call;
mod connect;
mod credentials;
mod endpoints;
mod retry;
mod timed;

use std::sync::Arc;
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use tracing::Instrument;

pub(crate) use self::attempt::{Attempts, RawResponse};
pub(crate) use self::call::{Call, escape};
use self::connect::Connections;
pub(crate) use self::connect::{Protocol, Tls};
pub(crate) use self::credentials::Credentials;
pub(crate) use self::endpoints::Endpoints;
pub(crate) use self::retry::{Failure, Retry, Stopped};
use crate::error::{ArgumentError, Error, WriteError};

/// The connections and credentials that all clones of a client share, and a deadline.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    attempts: Arc<Attempts>,
    deadline: Duration,
}

impl Transport {
    pub(crate) fn try_new(
        endpoints: Endpoints,
        protocol: Protocol,
        tls: &Tls,
        credentials: Credentials,
        deadline: Duration,
    ) -> Result<Transport, ArgumentError> {
        let connections = Connections::try_new(protocol, tls, endpoints.has_https())?;
        let attempts = Arc::new(Attempts::new(connections, endpoints, credentials));
        Ok(Transport { attempts, deadline })
    }

    pub(crate) fn with_deadline(&self, deadline: Duration) -> Transport {
        Transport { attempts: self.attempts.clone(), deadline }
    }

    /// Returns a transport with its own connection pool.
    pub(crate) fn apart(&self) -> Transport {
        Transport { attempts: Arc::new(self.attempts.apart()), deadline: self.deadline }
    }

    /// How long a call may take.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Single attempts, for callers that repeat only a part of a request.
    pub(crate) fn attempts(&self) -> &Attempts {
        &self.attempts
    }

    /// Sends a read with retries and buffers the response.
    pub(crate) async fn read(&self, call: &Call) -> Result<RawResponse, Error> {
        self.whole(call).await.map_err(Stopped::of_read)
    }

    /// Sends a write with retries. Every attempt has the same content and timestamp, so the store
    /// can deduplicate them.
    pub(crate) async fn write(&self, call: &Call) -> Result<RawResponse, WriteError> {
        self.whole(call).await.map_err(Stopped::of_write)
    }

    /// Sends a read with retries until response headers arrive. The caller reads the body.
    pub(crate) async fn open(&self, call: &Call) -> Result<Response<Incoming>, Error> {
        let opening = async {
            let mut retry = Retry::new(self.deadline);
            loop {
                match self.attempts.open(call, retry.until()).await {
                    Ok(response) => return Ok(response),
                    Err(failure) => retry.pause(failure).await.map_err(Stopped::of_read)?,
                }
            }
        };
        opening.instrument(span(call)).await
    }

    async fn whole(&self, call: &Call) -> Result<RawResponse, Stopped> {
        let sending = async {
            let mut retry = Retry::new(self.deadline);
            loop {
                match self.attempts.whole(call, retry.until()).await {
                    Ok(response) => return Ok(response),
                    Err(failure) => retry.pause(failure).await?,
                }
            }
        };
        sending.instrument(span(call)).await
    }
}

/// Creates the tracing span that covers all attempts of a call.
pub(crate) fn span(call: &Call) -> tracing::Span {
    tracing::debug_span!("platbook", method = %call.method, path = %call.path)
}
