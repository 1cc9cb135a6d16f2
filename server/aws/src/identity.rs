//! Resolves and caches the credentials of the process.

use std::time::{Duration, SystemTime};

use aws_config::SdkConfig;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
pub use aws_credential_types::Credentials;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use crate::connector::load_config;

/// Credentials are refreshed this long before they expire.
const EXPIRY_MARGIN: Duration = Duration::from_secs(300);
/// Timeout for one pass through the provider chain.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a refresh while the cached credentials are valid, since it delays one request.
const EARLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time from the start of one such refresh to the next.
const EARLY_INTERVAL: Duration = Duration::from_secs(20);

/// A failure to obtain credentials or to sign a request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No provider returned credentials.
    #[error(
        "cannot load AWS credentials; set AWS_PROFILE, or AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY, or give the process a role"
    )]
    Credentials(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The request is not valid input for Signature Version 4.
    #[error("cannot sign the request for AWS")]
    Signing(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The AWS identity of the process. Nothing is loaded before the first use.
#[derive(Debug, Default)]
pub struct Identity {
    config: OnceCell<SdkConfig>,
    /// Replaces the default provider chain.
    provider: Option<SharedCredentialsProvider>,
    /// Never locked during a refresh.
    cached: Mutex<Option<Cached>>,
    /// Held by the caller that replaces missing or expired credentials.
    renewal: Mutex<()>,
}

#[derive(Debug)]
struct Cached {
    credentials: Credentials,
    /// When a caller last began to refresh credentials that were about to expire.
    attempted: Option<Instant>,
}

/// What the cache can do for a caller.
enum Lookup {
    Usable(Credentials),
    /// The credentials are valid, and it is this caller's turn to refresh them.
    Expiring(Credentials),
    Missing,
}

impl Identity {
    /// Returns the identity that the environment and the AWS configuration files describe.
    pub fn from_environment() -> Identity {
        Identity::default()
    }

    /// Returns an identity with a fixed access key.
    pub fn with_key(key_id: &str, secret: &str) -> Identity {
        let credentials = Credentials::new(key_id, secret, None, None, "fixed");
        let provider = SharedCredentialsProvider::new(credentials.clone());
        let cached = Mutex::new(Some(Cached { credentials, attempted: None }));
        Identity { cached, ..Identity::with_provider(provider) }
    }

    /// Returns an identity whose credentials come only from `provider`.
    pub fn with_provider(provider: SharedCredentialsProvider) -> Identity {
        Identity { provider: Some(provider), ..Identity::default() }
    }

    /// Discards the cached credentials after a service has rejected them.
    pub async fn invalidate(&self) {
        *self.cached.lock().await = None;
    }

    /// Returns the region of the environment or the profile, if there is one.
    pub async fn region(&self) -> Option<String> {
        self.config().await.region().map(ToString::to_string)
    }

    /// Returns valid credentials. Shortly before they expire, one caller at a time tries to refresh
    /// them while the others keep using them. Once they have expired, all wait for one refresh.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Credentials`] if no provider supplies credentials within 30 seconds.
    pub async fn credentials(&self) -> Result<Credentials, Error> {
        match self.lookup().await {
            Lookup::Usable(credentials) => Ok(credentials),
            Lookup::Expiring(old) => match self.refresh(EARLY_TIMEOUT).await {
                Err(_) if valid_at(&old, now()) => Ok(old),
                refreshed => refreshed,
            },
            Lookup::Missing => {
                let _renewal = self.renewal.lock().await;
                // The previous holder of the lock has usually filled the cache.
                match self.lookup().await {
                    Lookup::Usable(credentials) | Lookup::Expiring(credentials) => Ok(credentials),
                    Lookup::Missing => self.refresh(RESOLVE_TIMEOUT).await,
                }
            }
        }
    }

    async fn lookup(&self) -> Lookup {
        let mut cached = self.cached.lock().await;
        let Some(cached) = cached.as_mut().filter(|c| valid_at(&c.credentials, now())) else {
            return Lookup::Missing;
        };
        let credentials = cached.credentials.clone();
        let is_recent = cached.attempted.is_some_and(|time| time.elapsed() < EARLY_INTERVAL);
        if is_recent || valid_at(&credentials, now() + EXPIRY_MARGIN) {
            return Lookup::Usable(credentials);
        }
        cached.attempted = Some(Instant::now());
        Lookup::Expiring(credentials)
    }

    async fn refresh(&self, timeout: Duration) -> Result<Credentials, Error> {
        let credentials = self.resolve(timeout).await?;
        // A provider may return the same credentials until they have almost expired.
        let attempted = Some(Instant::now());
        *self.cached.lock().await = Some(Cached { credentials: credentials.clone(), attempted });
        Ok(credentials)
    }

    async fn resolve(&self, timeout: Duration) -> Result<Credentials, Error> {
        // Loading the configuration may query instance metadata for the region, which an access key
        // in the environment makes unnecessary.
        if self.provider.is_none()
            && let Ok(key) =
                EnvironmentVariableCredentialsProvider::new().provide_credentials().await
        {
            return Ok(key);
        }
        let resolve = async {
            let provider = match &self.provider {
                Some(provider) => Some(provider.clone()),
                None => self.config().await.credentials_provider(),
            };
            let provider = provider.ok_or_else(|| Error::Credentials("no provider".into()))?;
            provider.provide_credentials().await.map_err(|error| Error::Credentials(error.into()))
        };
        let resolved = tokio::time::timeout(timeout, resolve).await;
        resolved.map_err(|elapsed| Error::Credentials(elapsed.into()))?
    }

    async fn config(&self) -> &SdkConfig {
        self.config.get_or_init(load_config).await
    }
}

/// The connection settings in the environment and the selected profile.
#[derive(Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The region, which on EC2 defaults to that of the instance.
    pub region: Option<String>,
    /// The endpoint URL that replaces those of all services.
    pub endpoint: Option<String>,
}

impl Settings {
    /// Loads the settings on a temporary thread, so that synchronous code can call this at startup.
    ///
    /// # Errors
    ///
    /// Fails if the thread or its runtime cannot be started.
    pub fn load() -> std::io::Result<Settings> {
        let load = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let identity = Identity::from_environment();
            let config = runtime.block_on(identity.config());
            let region = config.region().map(ToString::to_string);
            Ok(Settings { region, endpoint: config.endpoint_url().map(str::to_string) })
        };
        let thread = std::thread::Builder::new().spawn(load)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn valid_at(credentials: &Credentials, time: SystemTime) -> bool {
    credentials.expiry().is_none_or(|expiry| expiry > time)
}

#[expect(clippy::disallowed_methods, reason = "AWS checks signatures against the wall clock")]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use aws_credential_types::credential_fn::provide_credentials_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_provider_that_hangs_delays_one_request_per_interval() {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = calls.clone();
        let provider = provide_credentials_fn(move || {
            let call = counted.fetch_add(1, Ordering::Relaxed);
            async move {
                if call == 1 {
                    std::future::pending::<()>().await;
                }
                let expiry = Some(now() + EXPIRY_MARGIN / 2);
                Ok(Credentials::new(format!("key-{call}"), "secret", None, expiry, "test"))
            }
        });
        let identity = Identity::with_provider(SharedCredentialsProvider::new(provider));
        let timed = async || {
            let start = Instant::now();
            let key = identity.credentials().await.unwrap().access_key_id().to_string();
            (key, start.elapsed())
        };
        let at_once = |key: &str| (key.to_string(), Duration::ZERO);
        assert_eq!([timed().await, timed().await], [at_once("key-0"), at_once("key-0")]);

        tokio::time::advance(EARLY_INTERVAL).await;
        let (refreshing, other) = tokio::join!(timed(), timed());
        assert_eq!(refreshing, ("key-0".to_string(), EARLY_TIMEOUT));
        assert_eq!([other, timed().await], [at_once("key-0"), at_once("key-0")]);
        assert_eq!(calls.load(Ordering::Relaxed), 2);

        tokio::time::advance(EARLY_INTERVAL).await;
        assert_eq!(timed().await, at_once("key-2"));
    }
}
