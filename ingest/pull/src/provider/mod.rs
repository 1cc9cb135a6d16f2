//! Requests pages and photos, with authentication, redirects and retries.
//!
//! Credentials go only to the configured origins. Any text that a server controls is masked before
//! it leaves this module, in case it repeats them.

mod credentials;
mod exchange;
mod feed;
mod scan;
mod url;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use http::{HeaderValue, Request, StatusCode, header};
use platbook_http::{Client, redact};
use platbook_protocol::backoff::Backoff;

use self::credentials::Credentials;
pub(crate) use self::credentials::{CredentialArgs, refuse_visible_secrets};
use self::exchange::{Outcome, Reply, exchange};
pub(crate) use self::feed::FeedReplaced;
pub(crate) use self::scan::Scan;
pub(crate) use self::url::service_url;
use self::url::{Origin, resolve};
use crate::cursor::{Cursor, Paging, Query};
use crate::journal::{Journal, Priority};
use crate::record::{Collection, Page, Record, field, with_field};
use crate::settings::Settings;
use crate::status::Status;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The pause after a 429 without `Retry-After`. Providers suspend clients that keep trying.
const THROTTLED: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(900));
const ATTEMPTS_MAX: u32 = 8;
const PHOTO_ATTEMPTS_MAX: u32 = 3;
const REDIRECTS_MAX: u32 = 4;
/// A large page is halved after this many timeouts.
const TIMEOUTS_MAX: u32 = 2;
const TIMED_OUT: &str = "no complete response within --response-timeout";
const DETAIL_CHARS_MAX: usize = 300;
const USER_AGENT: &str = concat!("platbook/", env!("CARGO_PKG_VERSION"));

/// A request that would fail again if it were repeated.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Rejected {
    /// `None` if it was refused on this side.
    pub(crate) status: Option<StatusCode>,
    message: String,
}

/// A request whose attempts have all failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unavailable(String);

#[derive(Debug, thiserror::Error)]
#[error("a response exceeds 128 MiB or half of the --budget for bytes")]
pub(crate) struct TooLarge;

#[derive(Debug, thiserror::Error)]
#[error("the provider cannot produce a page of this size in time")]
struct TooSlow;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Json,
    /// JSON of which the caller can request less.
    LargePage,
    Photo,
}

pub(crate) struct Provider {
    http: Client,
    settings: Arc<Settings>,
    status: Arc<Status>,
    credentials: Credentials,
    origin: Origin,
    /// The origin that expects the token as the `User-Agent` of a download.
    photo_origin: Option<Origin>,
    throttled: Backoff,
    /// The paging at the resource's own URL, if the replication path rejects filters by time.
    diversion: Option<Paging>,
    /// Whether the provider has accepted a request of this process.
    pub(crate) has_responded: bool,
}

impl Provider {
    pub(crate) fn new(
        settings: Arc<Settings>,
        credentials: &CredentialArgs,
        status: Arc<Status>,
    ) -> Result<Provider> {
        let origin = Origin::of(&settings.url).context("invalid --url")?;
        // With another URL, the token is not the one that the preset's host may see.
        let is_preset = settings.preset.url.and_then(Origin::of).as_ref() == Some(&origin);
        let photo_origin = settings.preset.photo_origin;
        Ok(Provider {
            http: Client::with_system_proxy(),
            credentials: Credentials::new(credentials, &settings)?,
            photo_origin: photo_origin
                .and_then(|url| if is_preset { Origin::of(url) } else { Some(origin.clone()) }),
            origin,
            settings,
            status,
            throttled: THROTTLED,
            diversion: None,
            has_responded: false,
        })
    }

    /// Returns a cursor that may be saved. Other identities can read the position.
    pub(crate) fn savable(&self, cursor: &Cursor) -> Cursor {
        let mut cursor = cursor.clone();
        if cursor.link.as_ref().is_some_and(|link| self.credentials.occur_in(link)) {
            cursor.drop_link();
        }
        cursor
    }

    /// Requests a collection.
    pub(crate) async fn page(
        &mut self,
        journal: &mut Journal,
        url: &str,
        query: &Query,
        priority: Priority,
    ) -> Result<Page> {
        self.check_feed(journal).await?;
        self.collection(journal, url, query, Kind::Json, priority).await
    }

    async fn collection(
        &mut self,
        journal: &mut Journal,
        url: &str,
        query: &Query,
        kind: Kind,
        priority: Priority,
    ) -> Result<Page> {
        let parse = |provider: &Provider, reply: &Reply, url: &str| {
            let text = decode(&reply.body);
            let Collection { records, link, count } = Collection::parse(&text)?;
            let has_secret = provider.credentials.occur_in(&text);
            let records = records.into_iter().map(|json| {
                let json = if has_secret { provider.credentials.mask(json) } else { json.into() };
                Record::read(json, &query.key_field, query.stamp_field.as_deref())
            });
            let link = link.or_else(|| reply.next_link()).map(|link| resolve(url, &link));
            Some(Page { records: records.collect(), link, count, timing: reply.timing })
        };
        self.fetch(journal, url, kind, priority, parse).await
    }

    /// Requests one record by its own URL. The page is empty if it does not exist.
    pub(crate) async fn entity(
        &mut self,
        journal: &mut Journal,
        url: &str,
        query: &Query,
        priority: Priority,
    ) -> Result<Page> {
        self.check_feed(journal).await?;
        let parse = |provider: &Provider, reply: &Reply, _: &str| {
            let text = provider.credentials.mask(&decode(&reply.body));
            field(&text, &query.key_field)?;
            platbook_listing::json::fields(&text, |_, _| {})?;
            let json = with_field(&text, "@odata.context", None);
            let record = Record::read(json, &query.key_field, query.stamp_field.as_deref());
            Some(Page { records: vec![record], timing: reply.timing, ..Page::default() })
        };
        match self.fetch(journal, url, Kind::Json, priority, parse).await {
            Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(Page::default()),
            page => page,
        }
    }

    pub(crate) async fn photo(
        &mut self,
        journal: &mut Journal,
        url: &str,
        priority: Priority,
    ) -> Result<Vec<u8>> {
        let url = resolve(&self.settings.listings_url(), url);
        self.fetch(journal, &url, Kind::Photo, priority, |_, reply, _| Some(reply.body.clone()))
            .await
    }

    /// Repeats a request until `parse` accepts a successful response.
    async fn fetch<T>(
        &mut self,
        journal: &mut Journal,
        url: &str,
        kind: Kind,
        priority: Priority,
        parse: impl Fn(&Provider, &Reply, &str) -> Option<T>,
    ) -> Result<T> {
        let attempts_max = if kind == Kind::Photo { PHOTO_ATTEMPTS_MAX } else { ATTEMPTS_MAX };
        let mut url = url.to_string();
        let mut backoff = BACKOFF;
        let mut attempts = 0;
        let mut redirects = 0;
        let mut renewals = 0;
        let mut timeouts = 0;
        loop {
            let request = self.request(journal, &url, kind, priority).await?;
            let is_own = request.headers().contains_key(header::AUTHORIZATION);
            let timeout = self.settings.response_timeout;
            let priority = Priority { is_download: kind == Kind::Photo, ..priority };
            let failure = match exchange(&self.http, journal, priority, request, timeout).await? {
                Outcome::TooLarge => bail!(TooLarge),
                Outcome::Broken(failure) => self.credentials.mask_message(&failure),
                Outcome::TimedOut => {
                    timeouts += 1;
                    format!("{}: {TIMED_OUT}", self.shown(&url))
                }
                Outcome::Reply(reply) if reply.status.is_success() => {
                    self.throttled.reset();
                    if let Some(parsed) = parse(self, &reply, &url) {
                        self.has_responded = true;
                        return Ok(parsed);
                    }
                    format!("the response of {} is {}", self.shown(&url), describe(&reply.body))
                }
                Outcome::Reply(reply) => {
                    if let Some(target) = reply.location().filter(|_| redirects < REDIRECTS_MAX) {
                        redirects += 1;
                        url = resolve(&url, target);
                        continue;
                    }
                    let is_expired = reply.status == StatusCode::UNAUTHORIZED && is_own;
                    if is_expired && self.credentials.is_renewable() && renewals < 3 {
                        renewals += 1;
                        self.credentials.discard_token();
                        continue;
                    }
                    timeouts += u32::from(reply.status == StatusCode::GATEWAY_TIMEOUT);
                    // An exhausted quota for photos must not pause the polls.
                    let is_api = Origin::of(&url).as_ref() == Some(&self.origin)
                        && !(priority.is_download && self.settings.photo_budget.is_some());
                    self.judge(journal, &url, &reply, is_api).await?
                }
            };
            attempts += 1;
            ensure!(timeouts < TIMEOUTS_MAX || kind != Kind::LargePage, TooSlow);
            ensure!(attempts < attempts_max, Unavailable(failure));
            tracing::warn!(error = %failure, "a request failed; retrying");
            tokio::time::sleep(backoff.next_delay(rand::random())).await;
        }
    }

    async fn request(
        &mut self,
        journal: &mut Journal,
        url: &str,
        kind: Kind,
        priority: Priority,
    ) -> Result<Request<String>> {
        let origin = Origin::of(url);
        let is_own = origin.as_ref() == Some(&self.origin);
        let is_photo = kind == Kind::Photo;
        let is_host_of_photos = origin.as_ref().is_some_and(|to| self.origin.may_refer_to(to));
        if !(is_own || is_photo && is_host_of_photos) {
            let rule =
                if is_photo { "an https URL with a host name" } else { "on the origin of --url" };
            let message =
                format!("the provider refers to {}, which is not {rule}", self.shown(url));
            bail!(Rejected { status: None, message });
        }
        let is_token_agent = is_photo && origin == self.photo_origin;
        if !is_own && !is_token_agent && self.credentials.occur_in(url) {
            let message = format!("the URL {} would reveal the credentials", self.shown(url));
            bail!(Rejected { status: None, message });
        }
        let mut token = self.credentials.token();
        if token.is_none() && self.credentials.is_renewable() && (is_own || is_token_agent) {
            token = Some(self.renew(journal, priority).await?);
        }
        let sensitive = |text: &str| {
            let mut value = HeaderValue::try_from(text).context("the token is not ASCII")?;
            value.set_sensitive(true);
            anyhow::Ok(value)
        };
        let agent = token.as_deref().filter(|_| is_token_agent).unwrap_or(USER_AGENT);
        let mut request = Request::get(url)
            .header(header::USER_AGENT, sensitive(agent)?)
            .header(header::ACCEPT, if is_photo { "image/*" } else { "application/json" })
            .header(header::ACCEPT_ENCODING, "gzip");
        if let Some(token) = token.filter(|_| is_own) {
            request = request.header(header::AUTHORIZATION, sensitive(&format!("Bearer {token}"))?);
        }
        Ok(request.body(String::new())?)
    }

    /// Gets a token with the client credentials.
    async fn renew(&mut self, journal: &mut Journal, priority: Priority) -> Result<String> {
        let mut backoff = BACKOFF;
        let mut uses_basic = false;
        let mut failure = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let request = self.credentials.token_request(uses_basic)?;
            let url = request.uri().to_string();
            let timeout = self.settings.response_timeout;
            failure = match exchange(&self.http, journal, priority, request, timeout).await? {
                Outcome::TooLarge => bail!(TooLarge),
                Outcome::Broken(failure) => self.credentials.mask_message(&failure),
                Outcome::TimedOut => TIMED_OUT.to_string(),
                Outcome::Reply(reply) if reply.status.is_success() => {
                    return self.credentials.adopt(&decode(&reply.body));
                }
                // RESO servers expect the credentials in the form, and some others in a header.
                Outcome::Reply(reply)
                    if matches!(reply.status.as_u16(), 400 | 401) && !uses_basic =>
                {
                    uses_basic = true;
                    continue;
                }
                Outcome::Reply(mut reply) => {
                    // The body may repeat the secret in an encoding that is not masked.
                    reply.body.clear();
                    let judged = self.judge(journal, &url, &reply, true).await;
                    // The status is not that of the request which needs the token.
                    judged.map_err(|error| match error.downcast::<Rejected>() {
                        Ok(Rejected { message, .. }) => anyhow!(NoToken(message)),
                        Err(error) => error,
                    })?
                }
            };
            tokio::time::sleep(backoff.next_delay(rand::random())).await;
        }
        bail!("cannot get a token: {failure}")
    }

    /// Describes an error status, or fails if a retry is pointless. It saves a requested pause.
    async fn judge(
        &mut self,
        journal: &mut Journal,
        url: &str,
        reply: &Reply,
        is_api: bool,
    ) -> Result<String> {
        let status = reply.status;
        let detail = match status {
            StatusCode::UNAUTHORIZED if is_api && self.credentials.is_missing() => {
                "set PLATBOOK_PULL_TOKEN, or pass client credentials".to_string()
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "check the credentials".to_string(),
            StatusCode::NOT_FOUND if is_api && !self.has_responded => "check --url".to_string(),
            _ => {
                let text = self.credentials.mask_message(&String::from_utf8_lossy(&reply.body));
                text.chars().take(DETAIL_CHARS_MAX).filter(|c| !c.is_control()).collect()
            }
        };
        let separator = if detail.is_empty() { "" } else { ": " };
        let message = format!("{} returned {status}{separator}{detail}", self.shown(url));
        let is_throttled = status == StatusCode::TOO_MANY_REQUESTS;
        let is_transient = is_throttled
            || status == StatusCode::REQUEST_TIMEOUT
            || status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
        ensure!(is_transient, Rejected { status: Some(status), message });
        self.status.throttled.add(u64::from(is_throttled));
        let own_pause = || is_throttled.then(|| self.throttled.next_delay(1.0).as_millis() as u64);
        if let Some(pause_ms) = reply.retry_after_ms().or_else(own_pause) {
            journal.pause(pause_ms, is_api).await?;
        }
        Ok(message)
    }

    fn shown(&self, url: &str) -> String {
        redact(&self.credentials.mask(url.split('?').next().unwrap_or_default()))
    }
}

/// The token endpoint has refused the client credentials.
#[derive(Debug, thiserror::Error)]
#[error("cannot get a token; check the client ID, the secret and --scope: {0}")]
pub(crate) struct NoToken(String);

/// Returns the status with which the provider has rejected a request.
pub(crate) fn status_of(error: &anyhow::Error) -> Option<StatusCode> {
    error.downcast_ref::<Rejected>()?.status
}

/// Says what a successful response is that could not be parsed.
fn describe(body: &[u8]) -> &'static str {
    if decode(body).trim_start().starts_with('<') {
        "HTML or XML instead of JSON; check --url and the credentials"
    } else {
        "not complete OData JSON"
    }
}

/// Decodes a body. One bad byte must not hold up every later listing.
fn decode(body: &[u8]) -> std::borrow::Cow<'_, str> {
    let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(body);
    if is_malformed {
        tracing::warn!("a response is not valid UTF-8; the invalid bytes become U+FFFD");
    }
    text
}
