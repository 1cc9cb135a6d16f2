//! Command-line settings for a client, and their defaults.

#[cfg(feature = "clap")]
use std::time::Duration;

pub use crate::limits::{DEADLINE, ROUTER};

/// Client settings, read from flags, environment variables and the configuration file. Durations
/// are in milliseconds.
#[cfg(feature = "clap")]
#[derive(clap::Args, Clone, Debug, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientConfig {
    /// Router URL, or a comma-separated list of URLs for failover
    #[arg(long, env = "PLATBOOK_ROUTER", default_value = ROUTER)]
    pub router: String,
    /// Deadline for each call, including retries, in milliseconds
    #[arg(long, env = "PLATBOOK_DEADLINE_MS", default_value_t = ClientConfig::DEADLINE_MS)]
    pub deadline_ms: u64,
    /// Use HTTP/1.1, for proxies that do not support cleartext HTTP/2
    #[arg(long, env = "PLATBOOK_HTTP1")]
    pub http1: bool,
}

#[cfg(feature = "clap")]
impl ClientConfig {
    const DEADLINE_MS: u64 = DEADLINE.as_millis() as u64;

    /// Builds a client with these settings.
    pub fn connect(&self) -> Result<crate::Client, crate::ArgumentError> {
        self.builder().build()
    }

    fn builder(&self) -> crate::ClientBuilder {
        let mut builder = crate::ClientBuilder::from_list(&self.router);
        builder = builder.deadline(Duration::from_millis(self.deadline_ms));
        if self.http1 {
            builder = builder.http1();
        }
        builder
    }
}

/// The flags of [`ClientConfig`], plus TLS and authentication flags.
#[cfg(feature = "clap")]
#[derive(clap::Args, Clone, Debug, Default)]
pub struct ClientFlags {
    /// Router address and deadline
    #[command(flatten)]
    pub config: ClientConfig,
    /// Directory containing `ca.crt` to verify the router, and optionally `tls.crt` and `tls.key`
    /// to authenticate this client
    #[cfg(feature = "tls")]
    #[arg(long, env = "PLATBOOK_TLS", value_name = "DIR")]
    pub tls: Option<crate::builder::TlsSource>,
    /// File containing the bearer token; reloaded when it is renewed
    #[arg(long, env = "PLATBOOK_BEARER_FILE", value_name = "FILE")]
    pub bearer_file: Option<std::path::PathBuf>,
}

#[cfg(feature = "clap")]
impl ClientFlags {
    /// Returns these settings as environment variables for a child process.
    pub fn env(&self) -> Vec<(&'static str, std::ffi::OsString)> {
        let ClientConfig { router, deadline_ms, http1 } = &self.config;
        let mut env = vec![
            ("PLATBOOK_ROUTER", router.into()),
            ("PLATBOOK_DEADLINE_MS", deadline_ms.to_string().into()),
            ("PLATBOOK_HTTP1", http1.to_string().into()),
        ];
        #[cfg(feature = "tls")]
        if let Some(directory) = self.tls.as_ref().and_then(crate::builder::TlsSource::path) {
            env.push(("PLATBOOK_TLS", directory.into()));
        }
        env.extend(self.bearer_file.iter().map(|file| ("PLATBOOK_BEARER_FILE", file.into())));
        env
    }

    /// Builds a client with these settings.
    pub fn connect(&self) -> Result<crate::Client, crate::ArgumentError> {
        let mut builder = self.config.builder();
        #[cfg(feature = "tls")]
        if let Some(files) = &self.tls {
            builder = builder.tls_files(files.clone());
        }
        if let Some(file) = &self.bearer_file {
            builder = builder.bearer_token_file(file);
        }
        builder.build()
    }
}

#[cfg(feature = "clap")]
impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            router: ROUTER.to_string(),
            deadline_ms: ClientConfig::DEADLINE_MS,
            http1: false,
        }
    }
}
