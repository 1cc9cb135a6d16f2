//! Resolves and caches the credentials of the process.

use std::time::{Duration, SystemTime};

use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::{BehaviorVersion, SdkConfig};
pub use aws_credential_types::Credentials;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider};
use aws_smithy_http_client::tls::Provider;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use tokio::sync::{Mutex, OnceCell};

/// Credentials are refreshed this long before they expire.
const EXPIRY_MARGIN: Duration = Duration::from_secs(300);
/// Timeout for one pass through the provider chain.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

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
    cached: Mutex<Option<Credentials>>,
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
        Identity { cached: Mutex::new(Some(credentials)), ..Identity::with_provider(provider) }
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

    /// Returns valid credentials. Concurrent callers share one refresh, and a failed refresh falls
    /// back to the cached credentials until they expire.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Credentials`] if no provider supplies credentials within 30 seconds.
    pub async fn credentials(&self) -> Result<Credentials, Error> {
        let mut cached = self.cached.lock().await;
        if let Some(fresh) = cached.as_ref().filter(|c| valid_at(c, now() + EXPIRY_MARGIN)) {
            return Ok(fresh.clone());
        }
        match self.resolve().await {
            Ok(credentials) => Ok(cached.insert(credentials).clone()),
            Err(error) => cached.clone().filter(|c| valid_at(c, now())).ok_or(error),
        }
    }

    async fn resolve(&self) -> Result<Credentials, Error> {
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
        let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, resolve).await;
        resolved.map_err(|elapsed| Error::Credentials(elapsed.into()))?
    }

    async fn config(&self) -> &SdkConfig {
        let load = || {
            let tls = Provider::Rustls(CryptoMode::Ring);
            let http = aws_smithy_http_client::Builder::new().tls_provider(tls).build_https();
            aws_config::defaults(BehaviorVersion::latest()).http_client(http).load()
        };
        self.config.get_or_init(load).await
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
