//! AWS SDK configuration: credentials, region, endpoint, timeouts and TLS.

use std::time::Duration;

use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{ConfigLoader, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_sdk_sqs::config::retry::RetryConfig;
use aws_sdk_sqs::config::{Builder, Config};
use aws_types::service_config::ServiceConfigKey;

use super::POLL_WAIT_SECONDS;
use super::endpoint::{Signer, signer};
use super::receive::TakeBody;

/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a short call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a long poll, which is its wait time plus a margin.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(POLL_WAIT_SECONDS as u64 + 10);
/// The placeholder region for services that do not check it.
const ANY_REGION: &str = "us-east-1";

/// An AWS service, as identified in service-specific configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Sqs,
    S3,
}

impl Service {
    fn id(self) -> &'static str {
        match self {
            Service::Sqs => "SQS",
            Service::S3 => "S3",
        }
    }
}

/// Resolves a service's credentials, region and endpoint. An explicit `endpoint` takes precedence
/// over AWS settings such as `AWS_ENDPOINT_URL`. `queue_region` is the one in the queue's URL.
pub(super) async fn load(
    service: Service,
    endpoint: Option<String>,
    queue_region: Option<String>,
    no_sign_request: bool,
) -> SdkConfig {
    let any = Region::new(ANY_REGION);
    // With a fixed region and credentials, the SDK reads local settings without network calls.
    let known = loader(None).region(any.clone()).credentials_provider(dummy()).load().await;
    let settings = Settings { known, service };
    let endpoint = endpoint.or_else(|| settings.get("AWS_ENDPOINT_URL", "endpoint_url"));
    let loader = loader(endpoint.clone());
    let region = queue_region.map(Region::new).map(|of_queue| match service {
        Service::Sqs => of_queue,
        // A bucket may be anywhere, and S3 redirects to it.
        Service::S3 => settings.region().unwrap_or(of_queue),
    });
    match signer(no_sign_request, endpoint.as_deref()) {
        Signer::Dummy => {
            loader.region(region.unwrap_or(any)).credentials_provider(dummy()).load().await
        }
        Signer::Local => {
            let region = region.or_else(|| settings.region()).unwrap_or(any);
            let keys = settings.keys().await.unwrap_or_else(dummy);
            loader.region(region).credentials_provider(keys).load().await
        }
        Signer::Found => match region {
            Some(region) => loader.region(region).load().await,
            None => loader.load().await,
        },
    }
}

/// The environment and profile settings for one service.
struct Settings {
    known: SdkConfig,
    service: Service,
}

impl Settings {
    fn get(&self, env: &str, profile: &str) -> Option<String> {
        let key = ServiceConfigKey::builder().service_id(self.service.id());
        let key = key.env(env).profile(profile).build().expect("all required fields are set");
        self.known.service_config()?.load_config(key).filter(|value| !value.trim().is_empty())
    }

    fn region(&self) -> Option<Region> {
        let found = self.get("AWS_REGION", "region");
        found.or_else(|| self.get("AWS_DEFAULT_REGION", "region")).map(Region::new)
    }

    /// Returns static credentials from the environment or the profile, without fetching any.
    async fn keys(&self) -> Option<Credentials> {
        let of_env = EnvironmentVariableCredentialsProvider::new().provide_credentials().await;
        // An empty variable name never matches, so only the profile is read.
        let of_profile = |name| self.get("", name);
        let both =
            || Some((of_profile("aws_access_key_id")?, of_profile("aws_secret_access_key")?));
        of_env.ok().or_else(|| {
            let (id, secret) = both()?;
            let token = of_profile("aws_session_token");
            Some(Credentials::new(id, secret, token, None, "profile"))
        })
    }
}

fn loader(endpoint: Option<String>) -> ConfigLoader {
    let loader = platbook_aws::config_loader()
        // Retries are left to the caller.
        .retry_config(RetryConfig::disabled())
        // An idle long poll looks like a stalled stream.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled());
    match endpoint {
        Some(endpoint) => loader.endpoint_url(endpoint),
        None => loader,
    }
}

/// Returns dummy credentials for a service that does not verify signatures.
fn dummy() -> Credentials {
    Credentials::new("unsigned", "unsigned", None, None, "unsigned")
}

/// Settings of short calls.
pub(super) fn calls(shared: &SdkConfig) -> Config {
    with_timeout(shared, CALL_TIMEOUT).build()
}

/// Settings of long polls.
pub(super) fn polls(shared: &SdkConfig) -> Config {
    with_timeout(shared, POLL_TIMEOUT).interceptor(TakeBody).build()
}

fn with_timeout(shared: &SdkConfig, attempt: Duration) -> Builder {
    let timeouts = TimeoutConfig::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .operation_attempt_timeout(attempt)
        .build();
    Builder::from(shared).timeout_config(timeouts)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use platbook_client::error::chain;

    use super::*;

    const INNER: &str = "PLATBOOK_TEST_INNER";

    /// Runs a test of this file again in a process with no AWS settings but this profile. Returns
    /// false in that process.
    fn runs_outside(test: &str, home: &Path, profile: &str) -> bool {
        if std::env::var_os(INNER).is_some() {
            return false;
        }
        let config = home.join("config");
        std::fs::write(&config, profile).expect("writes");
        let ended = Command::new(std::env::current_exe().expect("runs"))
            .args([&format!("queue::sdk::tests::{test}"), "--exact", "--nocapture"])
            .env_clear()
            .envs([(INNER, "1"), ("PATH", "/usr/bin:/bin"), ("AWS_EC2_METADATA_DISABLED", "true")])
            .envs([("HOME", home), ("AWS_CONFIG_FILE", &config)])
            .output()
            .expect("runs");
        let said = String::from_utf8_lossy(&ended.stdout) + String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.success() && said.contains("1 passed"), "{said}");
        true
    }

    /// Resolves the credentials for an AWS queue without sending a request.
    async fn keys() -> Result<Credentials, String> {
        let shared = load(Service::Sqs, None, None, false).await;
        assert_eq!(shared.region().map(AsRef::as_ref), Some("eu-west-1"));
        let provider = shared.credentials_provider().expect("there is a chain");
        provider.provide_credentials().await.map_err(|error| chain(&error))
    }

    #[tokio::test]
    async fn a_profile_may_have_its_keys_from_a_process() {
        let home = tempfile::tempdir().expect("a directory");
        let keys_file = home.path().join("keys.json");
        let of_process = r#"{"Version":1,"AccessKeyId":"of-a-process","SecretAccessKey":"b"}"#;
        std::fs::write(&keys_file, of_process).expect("writes");
        let process = format!("cat {}", keys_file.display());
        let profile = format!("[default]\nregion = eu-west-1\ncredential_process = {process}\n");
        if runs_outside("a_profile_may_have_its_keys_from_a_process", home.path(), &profile) {
            return;
        }
        assert_eq!(keys().await.expect("the process has keys").access_key_id(), "of-a-process");
    }

    #[tokio::test]
    async fn an_sso_profile_requires_a_login() {
        let home = tempfile::tempdir().expect("a directory");
        let profile = "[default]\nregion = eu-west-1\nsso_session = s\nsso_account_id = 1\n\
                       sso_role_name = r\n[sso-session s]\nsso_region = eu-west-1\n\
                       sso_start_url = https://127.0.0.1:9/start\n";
        if runs_outside("an_sso_profile_requires_a_login", home.path(), profile) {
            return;
        }
        let error = keys().await.expect_err("there is no SSO session");
        assert!(error.contains("SSO") && !error.contains("feature"), "{error}");
    }
}
