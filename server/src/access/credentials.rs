//! Authenticates bearer tokens and client certificates.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use platbook_tls::{Identity, PeerCertificate};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;
use tracing::{info, warn};

use super::caller::Caller;
use super::credential::Credential;
use super::crypto;
use super::keys::Keys;
use super::rate::Rate;
use super::refusal::{Reason, Refusal};
use super::revocation::RevocationId;
use super::rules::Rules;
use super::token::{self, Verified};
use super::token_cache::{self, TokenCache};
use crate::clock::Clock;
use crate::error::AccessError;
use crate::last_error::LastError;
use crate::metrics::{Counter, Page};

/// The interval between reloads of the access file.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The authentication state: access rules, issuer keys and the cache of verified tokens.
#[derive(Debug)]
pub(crate) struct Access {
    file: Option<PathBuf>,
    identity: Option<Arc<Identity>>,
    clock: Clock,
    rules: ArcSwap<Rules>,
    last_reload: Mutex<LastReload>,
    reloads: Notify,
    tokens: Mutex<TokenCache>,
    /// Limits the CPU time spent on signature verification.
    new_tokens: Rate,
    failures: Counter,
    /// Why the file on disk is not in use.
    rejection: LastError,
}

/// The state of the most recent reload of the access file.
#[derive(Debug)]
struct LastReload {
    at: Instant,
    text: String,
    /// The last error, kept so that it is logged only once.
    error: String,
}

impl Access {
    /// Loads the access file, if one is configured.
    pub(crate) fn open(
        file: Option<&Path>,
        identity: Option<Arc<Identity>>,
        clock: Clock,
    ) -> Result<Arc<Access>, AccessError> {
        crypto::install();
        let text = file.map_or(Ok(String::new()), read)?;
        let rules = Rules::parse(&text, identity.as_ref(), &Rules::default());
        let rules = rules.map_err(|reason| {
            let path = file.unwrap_or(Path::new("")).to_owned();
            AccessError::File { path, reason }
        })?;
        if let Some(identity) = &identity {
            identity.set_roles(rules.roles());
        }
        let last_reload = LastReload { at: Instant::now(), text, error: String::new() };
        Ok(Arc::new(Access {
            file: file.map(Path::to_owned),
            identity,
            clock,
            rules: ArcSwap::from_pointee(rules),
            last_reload: Mutex::new(last_reload),
            reloads: Notify::new(),
            tokens: Mutex::default(),
            new_tokens: Rate::of_one_core(),
            failures: Counter::default(),
            rejection: LastError::default(),
        }))
    }

    /// Returns the current rules. If a reload fails, the previous rules remain in effect.
    pub(crate) fn rules(&self) -> Arc<Rules> {
        // One request reloads the file while the others continue with the current rules.
        if let (Some(file), Ok(mut last_reload)) = (&self.file, self.last_reload.try_lock())
            && last_reload.at.elapsed() >= CHECK_INTERVAL
        {
            last_reload.at = Instant::now();
            self.reload(file, &mut last_reload);
        }
        self.rules.load_full()
    }

    /// Completes when the rules are next replaced, even if that precedes the first poll.
    pub(crate) fn reloaded(&self) -> Notified<'_> {
        self.reloads.notified()
    }

    fn reload(&self, file: &Path, last_reload: &mut LastReload) {
        let text = read(file).map_err(|error| error.to_string());
        if text.as_ref().is_ok_and(|text| *text == last_reload.text) {
            self.rejection.clear();
            return last_reload.error.clear();
        }
        let parsed = text.and_then(|text| {
            Ok((Rules::parse(&text, self.identity.as_ref(), &self.rules.load())?, text))
        });
        match parsed {
            Ok((rules, text)) => {
                if let Some(identity) = &self.identity {
                    identity.set_roles(rules.roles());
                }
                self.rules.store(Arc::new(rules));
                self.reloads.notify_waiters();
                // Cached tokens were checked against the previous audiences and providers.
                *self.tokens.lock().expect("never poisoned") = TokenCache::default();
                last_reload.text = text;
                last_reload.error.clear();
                self.rejection.clear();
                info!(file = %file.display(), "reloaded the access file");
            }
            Err(error) => {
                self.failures.add(1);
                // The rest of a syntax error quotes the file.
                self.rejection.set(&error.lines().next().unwrap_or_default());
                if last_reload.error != error {
                    warn!(file = %file.display(), error, "reload failed; keeping old access rules");
                    last_reload.error = error;
                }
            }
        }
    }

    /// Returns the current time in Unix seconds.
    pub(crate) fn now(&self) -> f64 {
        self.clock.wall().0 as f64 / 1e3
    }

    /// Authenticates a bearer token.
    pub(crate) async fn authenticate_token(
        self: &Arc<Self>,
        token: &str,
    ) -> Result<Caller, Refusal> {
        let hash = token_cache::hash(token);
        let known = self.tokens.lock().expect("never poisoned").get(&hash);
        let rules = self.rules();
        let known = known.filter(|known| self.keys_version(&rules, &known.issuer) == known.keys);
        let verified = match known {
            Some(known) if token::has_expired(known.ends, self.now()) => {
                return Err(Reason::Expired.into());
            }
            Some(known) => known,
            None => {
                let verified = self.verify(token, &rules).await?;
                self.tokens.lock().expect("never poisoned").put(hash, verified.clone());
                verified
            }
        };
        Ok(Caller::new(Credential::of_token(&verified), rules, self.clone())?)
    }

    async fn verify(&self, token: &str, rules: &Rules) -> Result<Verified, Refusal> {
        if !self.new_tokens.take() {
            return Err(Reason::Busy.into());
        }
        let unverified = token::read(token)?;
        let issuer = rules.issuers.get(&unverified.issuer).ok_or(Reason::Issuer)?;
        let version = self.keys_version(rules, &unverified.issuer);
        let id = unverified.key_id.as_deref();
        let key = match (&issuer.keys, &self.identity) {
            (Some(keys), _) => keys.find(id).await?,
            (None, Some(identity)) => {
                let keys = Keys::of_authorities(&identity.authorities());
                keys.find(id).cloned().ok_or(Reason::Key)?
            }
            (None, None) => return Err(Reason::Issuer.into()),
        };
        let started = Instant::now();
        let claims = unverified.verify(&key);
        self.new_tokens.charge(started.elapsed());
        let verified = claims?.check(self.now(), &issuer.audiences, issuer.provider)?;
        Ok(Verified { keys: version, id: RevocationId::of_token(token), ..verified })
    }

    /// Returns a counter that increases when the issuer's keys change, which invalidates its cached
    /// tokens.
    fn keys_version(&self, rules: &Rules, issuer: &str) -> u64 {
        match rules.issuers.get(issuer).and_then(|issuer| issuer.keys.as_ref()) {
            Some(keys) => keys.version(),
            None => self.identity.as_ref().map_or(0, |identity| identity.renewals()),
        }
    }

    /// Authenticates a client certificate.
    pub(crate) fn of_certificate(
        self: &Arc<Self>,
        shown: &PeerCertificate,
        key: Option<RevocationId>,
    ) -> Result<Caller, Refusal> {
        let credential = Credential::of_certificate(shown, key);
        // Only revocation leaves a certificate without an entry.
        Caller::new(credential, self.rules(), self.clone()).map_err(|_| {
            Refusal::new(Reason::Forbidden, format!("the certificate of {} is revoked", shown.id))
        })
    }

    /// Completes when the certificate is revoked. The first check is delayed so that a client that
    /// was already revoked receives an error response before it is disconnected.
    pub(crate) async fn revoked(&self, shown: &PeerCertificate, key: Option<RevocationId>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.rules().revoked.contains(&shown.id, key) {
                return;
            }
        }
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let rules = self.rules();
        page.put("platbook_access_file_failures_total", &self.failures);
        self.rejection.write(page, "platbook_access_file_rejected");
        let ages = rules.issuers.values().filter_map(|issuer| issuer.keys.as_ref()?.age());
        let oldest = ages.max().unwrap_or_default();
        page.put("platbook_access_keys_age_seconds", oldest.as_secs());
    }
}

fn read(file: &Path) -> Result<String, AccessError> {
    let failed = |source| AccessError::Read { path: file.to_owned(), source };
    std::fs::read_to_string(file).map_err(failed)
}
