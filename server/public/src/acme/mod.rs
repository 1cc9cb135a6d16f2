//! Obtains and renews the certificate with ACME (RFC 8555).
//!
//! The authority validates the domain with a TLS handshake on the public port, so no second port is
//! needed. Authorities limit how often they issue, so the certificate is kept across restarts. It
//! shares one file with its key, which a crash therefore cannot separate from it.
//!
//! The [`schedule`] decides when to renew and when to retry. It follows the authority's
//! [`renewal_info`], and the `Retry-After` headers that the [`transport`] has seen.

mod renewal_info;
mod schedule;
mod transport;

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Identifier, LetsEncrypt,
    NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use platbook_http::Client;
use platbook_server::{Clock, durable};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::crypto::ring::sign;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use tokio::fs;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use self::schedule::{Failure, Renewal, Retries};
use self::transport::Transport;
use crate::certificates::Certificates;

const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// The wall clock is read again after this time, in case it was set or the host was suspended.
const SLEEP_MAX: Duration = Duration::from_secs(600);
const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Authority {
    /// ACME directory of the certificate authority [default: that of Let's Encrypt]
    #[arg(long, value_name = "URL", env = "PLATBOOK_CONSOLE_ACME_DIRECTORY")]
    acme_directory: Option<String>,
    /// PEM file with the CAs that verify --acme-directory [default: those of the system]
    #[arg(long, value_name = "FILE", env = "PLATBOOK_CONSOLE_ACME_CA")]
    acme_ca: Option<PathBuf>,
    /// Contact address for a new account at the certificate authority
    #[arg(long, value_name = "EMAIL", env = "PLATBOOK_CONSOLE_ACME_EMAIL")]
    acme_email: Option<String>,
}

pub(crate) struct Acme {
    directory: String,
    contact: Option<String>,
    http: Client,
    host: String,
    account_file: PathBuf,
    certificate_file: PathBuf,
    /// `None` until there is a certificate.
    renewal: Option<Renewal>,
    /// The authority's name for the certificate in use.
    identifier: Option<CertificateIdentifier<'static>>,
    /// When to ask for renewal information again.
    asks_at: Instant,
    /// A certificate that is in use, but not yet on disk. A full disk must not cause more orders.
    unsaved: Option<String>,
}

/// Marks an error that counts against the authority's limit of failed validations.
#[derive(Debug)]
struct NotValidated {
    host: String,
}

impl std::fmt::Display for NotValidated {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the authority cannot validate {}", self.host)
    }
}

/// Returns the time in Unix seconds.
fn now() -> u64 {
    Clock::system().wall().0 / 1_000
}

impl Acme {
    /// Installs the saved certificate, if there is one, without contacting the authority.
    pub(crate) fn open(
        authority: Authority,
        data: &Path,
        host: String,
        certificates: &Certificates,
    ) -> Result<Acme> {
        let Authority { acme_directory, acme_ca, acme_email } = authority;
        let directory = acme_directory.unwrap_or_else(|| LetsEncrypt::Production.url().into());
        ensure!(directory.starts_with("https://"), "--acme-directory must start with https://");
        let http = transport::client(acme_ca.as_deref()).context("invalid --acme-ca")?;
        // A certificate from a trial with a staging authority must not be used afterwards.
        let data = data.join(format!("{:016x}", xxh3_64(directory.as_bytes())));
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&data);
        created.with_context(|| format!("cannot create {}", data.display()))?;
        let certificate_file = data.join(format!("{host}.pem"));
        let saved = std::fs::read(&certificate_file).unwrap_or_default();
        let validity = certificates.install(&saved, &saved, &host).ok();
        if validity.is_none_or(|validity| validity.ends <= now()) {
            certificates.error.set(&"the authority has not issued a certificate yet");
        }
        Ok(Acme {
            directory,
            contact: acme_email.map(|email| format!("mailto:{email}")),
            http,
            host,
            account_file: data.join("account.json"),
            certificate_file,
            renewal: validity.map(|validity| Renewal::new(validity, rand::random())),
            identifier: validity.and_then(|_| renewal_info::identifier(&saved)),
            asks_at: Instant::now(),
            unsaved: None,
        })
    }

    /// Renews the certificate whenever it is due. A failure leaves the last one in use.
    pub(crate) async fn run(mut self, certificates: &Certificates) {
        let mut retries = Retries::default();
        loop {
            let transport = Transport::new(&self.http);
            let Err(error) = self.maintain(&transport, certificates).await else {
                certificates.error.clear();
                retries = Retries::default();
                if self.asks_at <= Instant::now() {
                    self.ask_for_renewal_info().await;
                }
                let until_asking = self.asks_at.saturating_duration_since(Instant::now());
                sleep(self.time_left().min(until_asking).min(SLEEP_MAX)).await;
                continue;
            };
            let failure =
                if error.is::<NotValidated>() { Failure::Validation } else { Failure::Other };
            let pause = transport.pause();
            let retry = retries.next(failure, pause);
            let mut error = format!("{error:#}");
            if pause.is_some_and(|pause| pause >= retry) {
                error =
                    format!("{error}; it asks for a pause, so retrying in {} s", retry.as_secs());
            }
            tracing::warn!(error, ?retry, "cannot obtain a certificate");
            certificates.error.set(&error);
            sleep(retry).await;
        }
    }

    /// Returns the time until a certificate must be ordered.
    fn time_left(&self) -> Duration {
        let due = self.renewal.as_ref().map_or(0, Renewal::due);
        Duration::from_secs(due.saturating_sub(now()))
    }

    /// Lets the authority move the renewal. A failure is no finding, because the certificate is
    /// still renewed in time.
    async fn ask_for_renewal_info(&mut self) {
        let transport = Transport::new(&self.http);
        if let (Some(renewal), Some(identifier)) = (&mut self.renewal, &self.identifier) {
            match renewal_info::fetch(&transport, &self.directory, identifier).await {
                Ok(Some(window)) => renewal.suggest(window),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot get renewal information");
                    self.asks_at = Instant::now() + schedule::asking_retry(transport.pause());
                    return;
                }
            }
        }
        self.asks_at = Instant::now() + schedule::asking_interval(transport.pause());
    }

    async fn maintain(&mut self, transport: &Transport, certificates: &Certificates) -> Result<()> {
        if self.time_left().is_zero() {
            let issued = timeout(ORDER_TIMEOUT, self.obtain(transport, certificates)).await;
            certificates.set_challenge(None);
            let pem = issued.context("the authority did not complete the order in time")??;
            let validity = certificates.install(pem.as_bytes(), pem.as_bytes(), &self.host)?;
            tracing::info!(host = self.host, expires = validity.ends, "certificate obtained");
            let renewal = Renewal::new(validity, rand::random());
            self.renewal = Some(renewal.after(self.renewal.as_ref(), now()));
            self.identifier = renewal_info::identifier(pem.as_bytes());
            self.asks_at = Instant::now();
            self.unsaved = Some(pem);
        }
        if let Some(pem) = &self.unsaved {
            save(&self.certificate_file, pem.as_bytes()).await?;
            self.unsaved = None;
            let is_fresh = !self.time_left().is_zero();
            ensure!(is_fresh, "the new certificate is already old: check the clock");
        }
        Ok(())
    }

    /// Returns a new key and its certificate chain as PEM.
    async fn obtain(&self, transport: &Transport, certificates: &Certificates) -> Result<String> {
        let mut order = self.order(transport).await?;
        if let Some(authorization) = order.authorizations().next().await {
            let mut authorization = authorization?;
            // The authority may still accept an earlier validation.
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
                let mut challenge = challenge.context("the authority offers no TLS-ALPN-01")?;
                let proof = proof(&self.host, challenge.key_authorization().digest().as_ref())?;
                certificates.set_challenge(Some(proof));
                challenge.set_ready().await?;
            }
        }
        let status = order.poll_ready(&POLLING).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            let reason = refusal(&mut order).await.or(status.err().map(|error| error.to_string()));
            let reason = anyhow!(reason.unwrap_or("no reason given".to_string()));
            return Err(reason.context(NotValidated { host: self.host.clone() }));
        }
        let key = order.finalize().await?;
        Ok(key + &order.poll_certificate(&POLLING).await?)
    }

    /// Starts an order, with a new account if the saved one is missing, damaged or forgotten.
    async fn order(&self, transport: &Transport) -> Result<Order> {
        let names = [Identifier::Dns(self.host.clone())];
        let request = NewOrder::new(&names);
        let builder = || Account::builder_with_http(Box::new(transport.clone()));
        let saved = fs::read(&self.account_file).await.unwrap_or_default();
        if let Ok(credentials) = serde_json::from_slice(&saved) {
            let account = builder().from_credentials(credentials).await?;
            if let Some(identifier) = self.identifier.clone() {
                // Naming the predecessor exempts a suggested renewal from rate limits.
                match account.new_order(&NewOrder::new(&names).replaces(identifier)).await {
                    // The authority may not support that, or regard it as already replaced.
                    Err(error) if transport.pause().is_none() => {
                        tracing::debug!(%error, "ordering without naming the predecessor");
                    }
                    order => return Ok(order?),
                }
            }
            match account.new_order(&request).await {
                Err(instant_acme::Error::Api(problem))
                    if problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT) => {}
                order => return Ok(order?),
            }
        }
        let contact = self.contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let (account, credentials) = builder().create(&new, self.directory.clone(), None).await?;
        save(&self.account_file, &serde_json::to_vec(&credentials)?).await?;
        Ok(account.new_order(&request).await?)
    }
}

/// Returns why the validation failed, which the order itself need not say.
async fn refusal(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|challenge| challenge.error.as_ref()?.detail.clone())
}

/// Makes the self-signed certificate that proves control of `host` to the authority.
fn proof(host: &str, digest: &[u8]) -> Result<CertifiedKey> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new([host.to_string()])?;
    params.custom_extensions.push(CustomExtension::new_acme_identifier(digest));
    let chain = vec![params.self_signed(&key)?.der().clone()];
    // `CertifiedKey::from_der` would reject the critical extension.
    let key = sign::any_ecdsa_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
    Ok(CertifiedKey::new(chain, key))
}

/// Replaces a secret file atomically.
async fn save(path: &Path, bytes: &[u8]) -> Result<()> {
    let (target, bytes) = (path.to_owned(), bytes.to_vec());
    let write = move || durable::replace(&target, &bytes, durable::PRIVATE);
    let written = tokio::task::spawn_blocking(write).await?;
    written.with_context(|| format!("cannot write {}", path.display()))
}
