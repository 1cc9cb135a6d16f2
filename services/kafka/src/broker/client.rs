//! Creates librdkafka clients and serves their callbacks.

use std::error::Error;
use std::ffi::CString;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rdkafka::bindings::rd_kafka_oauthbearer_set_token;
use rdkafka::client::{ClientContext, NativeClient, OAuthToken};
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::oauth::Issuer;
use super::{BrokerError, Properties, TopicArgs};

/// The time after which an error of the same kind is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The callbacks of a client.
pub(super) struct Context {
    args: TopicArgs,
    /// The token with which the client was created. It answers the first callback.
    first_token: Mutex<Option<OAuthToken>>,
}

impl ClientContext for Context {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code();
        if code != Some(RDKafkaErrorCode::PartitionEOF) && is_news(code, Instant::now()) {
            tracing::warn!(reason, "the Kafka client reported an error");
        }
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        use RDKafkaLogLevel::{Debug, Info, Notice};
        // A failed connection also reaches `error`.
        if facility == "FAIL" || matches!(level, Debug | Info | Notice) {
            tracing::debug!(target: "librdkafka", facility, "{message}");
        } else {
            tracing::warn!(target: "librdkafka", facility, "{message}");
        }
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let first = self.first_token.lock().unwrap_or_else(PoisonError::into_inner).take();
        first.map_or_else(|| self.refresh(), Ok).map_err(|error| format!("{error:#}").into())
    }
}

impl ConsumerContext for Context {}

/// Returns whether an error of this kind should be logged. While the brokers are down, each client
/// reports several errors per second.
fn is_news(code: Option<RDKafkaErrorCode>, now: Instant) -> bool {
    static LOGGED: Mutex<Vec<(Option<RDKafkaErrorCode>, Instant)>> = Mutex::new(Vec::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    logged.retain(|(_, time)| now.duration_since(*time) < REPEAT_INTERVAL);
    let is_news = logged.iter().all(|(known, _)| *known != code);
    if is_news {
        logged.push((code, now));
    }
    is_news
}

impl Context {
    /// Reads the properties again, so that a rotated secret needs no restart.
    fn refresh(&self) -> anyhow::Result<OAuthToken> {
        Properties::load(&self.args)?.issuer.context("no token issuer is configured")?.fetch()
    }
}

/// Creates a client that is ready to authenticate. This function blocks.
pub(super) fn create<T: FromClientConfigAndContext<Context>>(
    args: &TopicArgs,
    properties: &Properties,
    native: fn(&T) -> &NativeClient,
) -> Result<T, BrokerError> {
    let failed = |error| args.failed()(KafkaError::ClientCreation(format!("{error:#}")));
    let token = properties.issuer.as_ref().map(Issuer::fetch).transpose().map_err(failed)?;
    let copy = token.as_ref().map(|token| OAuthToken {
        token: token.token.clone(),
        principal_name: token.principal_name.clone(),
        lifetime_ms: token.lifetime_ms,
    });
    let context = Context { args: args.clone(), first_token: Mutex::new(copy) };
    let client = properties.config().create_with_context(context);
    let client = client.map_err(|error| BrokerError::Settings(without_value(error)))?;
    if let Some(token) = token {
        set_token(native(&client), token).map_err(failed)?;
    }
    Ok(client)
}

/// Supplies the first token directly. The admin client never invokes the token callback, and a
/// consumer does not invoke it while it waits for metadata.
#[expect(unsafe_code, reason = "the bindings have no safe wrapper for this function")]
fn set_token(client: &NativeClient, token: OAuthToken) -> anyhow::Result<()> {
    let value = CString::new(token.token)?;
    let principal = CString::new(token.principal_name)?;
    let mut reason = [0; 256];
    // SAFETY: The client is alive, both strings end with NUL and are copied, no extensions are
    // read, and the length passed for `reason` is its size.
    let code = unsafe {
        rd_kafka_oauthbearer_set_token(
            client.ptr(),
            value.as_ptr(),
            token.lifetime_ms,
            principal.as_ptr(),
            std::ptr::null_mut(),
            0,
            reason.as_mut_ptr(),
            reason.len(),
        )
    };
    let is_accepted = RDKafkaErrorCode::from(code) == RDKafkaErrorCode::NoError;
    ensure!(is_accepted, "the token has already expired; check the system clock");
    Ok(())
}

/// Removes the rejected value from an error. It may be a password, as in `sasl.jaas.config`.
fn without_value(error: KafkaError) -> KafkaError {
    match error {
        KafkaError::ClientConfig(code, reason, name, _) => {
            KafkaError::ClientConfig(code, reason, name, String::new())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Isolation, Reader};
    use super::*;

    #[test]
    fn each_kind_of_error_is_logged_once_per_interval() {
        let start = Instant::now();
        let logs = |code, seconds| is_news(Some(code), start + Duration::from_secs(seconds));
        let down = RDKafkaErrorCode::AllBrokersDown;
        assert!(logs(down, 0) && !logs(down, 9) && logs(RDKafkaErrorCode::SSL, 9));
        assert!(logs(down, 10));
    }

    #[test]
    fn a_rejected_property_does_not_reveal_its_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args =
            TopicArgs { brokers: None, topic: "t".into(), properties: Some(file.path().into()) };
        for line in
            ["sasl.pasword=hunter2", "sasl.jaas.config=x hunter2", "sasl.password: hunter2="]
        {
            std::fs::write(file.path(), line).unwrap();
            let error =
                anyhow::Error::new(Reader::open(&args, Isolation::Committed).err().unwrap());
            assert!(!format!("{error:#} {error:#?}").contains("hunter2"), "{error:#}");
        }
    }
}
