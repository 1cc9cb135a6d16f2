//! A console for members only.
//!
//! The settings' [`Admission`] and the `roster` decide who is a member, and which keys are valid.
//! The alerts service stores the roster as one document, of which each replica's `store` keeps a
//! recent copy. The [`guard`] surrounds all routes, and requires a member unless the `policy` names
//! an exception. Administrators change the roster through the [`handlers`], and the first of them
//! gets a link from [`invite`].

pub(crate) mod guard;
pub(crate) mod handlers;
pub(crate) mod invite;
mod policy;
mod roster;
mod store;

use std::collections::BTreeSet;
use std::time::Duration;

use http::HeaderMap;
use platbook_api::ApiError;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use platbook_runtime::membership::{Admission, Role, Rule, normalize};
use platbook_server::View;

use self::roster::{Claim, Key, Roster};
use self::store::{Account, Store};
use crate::app::App;
use crate::auth::{self, Session};
use crate::reply::ApiResult;
use crate::service::Service;
use crate::settings::SiteSettings;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// How long the copy is trusted while the alerts service is unavailable. It covers a restart, and
/// bounds the time for which an isolated replica can miss a removal.
const COPY_AGE_MAX: Duration = Duration::from_secs(300);
/// A request that was under way at a removal may still save a search, so the deletion is repeated
/// after this time.
const ERASURE_DELAY_MS: u64 = 30_000;

/// Marks a request whose key allows its method and path.
#[derive(Clone)]
pub(crate) struct KeyHolder {
    pub(crate) name: String,
    /// The most that a response may contain.
    pub(crate) view: View,
}

pub(crate) struct Members {
    settings: Admission,
    store: Store,
}

impl Members {
    pub(crate) fn new(rules: Vec<Rule>, administrators: &[String], alerts: Service) -> Members {
        let administrators = administrators.iter().map(|address| normalize(address)).collect();
        Members { settings: Admission { rules, administrators }, store: Store::new(alerts) }
    }

    /// Looks in the copy, and then in the current roster, to which another replica may have added.
    async fn find<T>(&self, look: impl Fn(&Roster) -> Option<T>) -> ApiResult<Option<T>> {
        let copy = self.store.snapshot();
        if let Some(found) = look(&copy.roster).filter(|_| copy.is_within(COPY_AGE_MAX)) {
            return Ok(Some(found));
        }
        Ok(look(&*self.store.read().await?))
    }

    /// Returns whether a verified address is that of a member.
    pub(crate) async fn includes(&self, address: Option<&str>) -> ApiResult<bool> {
        let Some(address) = address.map(normalize) else { return Ok(false) };
        Ok(self.find(|roster| roster.role(&self.settings, &address)).await?.is_some())
    }

    pub(crate) async fn includes_user(&self, user: &str) -> ApiResult<bool> {
        match self.store.alerts.get(&format!("/v1/users/{}/account", encode(user))).await {
            Ok(Account { email, .. }) => self.includes(email.as_deref()).await,
            Err(error) if error.code() == Code::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Answers from the copy, however old it is.
    pub(crate) fn is_administrator(&self, address: &str) -> bool {
        let role = self.store.snapshot().roster.role(&self.settings, &normalize(address));
        role == Some(Role::Administrator)
    }

    /// Answers from the copy, however old it is.
    pub(crate) fn site_settings(&self) -> SiteSettings {
        self.store.snapshot().roster.site.clone().unwrap_or_default()
    }

    /// Answers from the copy, however old it is.
    pub(crate) fn rent_table(&self) -> String {
        self.store.snapshot().roster.rent_table.clone()
    }

    async fn key(&self, secret: &str) -> ApiResult<Key> {
        let key = self.find(|roster| roster.key(&self.settings, secret).cloned()).await?;
        key.ok_or_else(|| ApiError::new(Code::Unauthorized, "the key is unknown or was revoked"))
    }

    /// Refreshes the copy, and publishes the settings.
    async fn refresh(&self, claim: &mut Option<Claim>, now: u64) -> ApiResult<()> {
        let roster = self.store.read().await?;
        match *claim {
            None => {
                let publish = |it: &mut Roster| Ok(it.claim_admission(Some(&self.settings), now));
                *claim = Some(self.store.update(publish).await?);
            }
            Some(claim) if roster.has_lost(claim) => {
                let renew = |roster: &mut Roster| {
                    roster.renew_admission(&self.settings, claim);
                    Ok(())
                };
                self.store.update(renew).await?;
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Finishes removals, including those of a replica that has died.
    async fn finish_removals(&self, now: u64) -> ApiResult<()> {
        let roster = self.store.snapshot().roster;
        for (address, erasure) in &roster.erasures {
            if now.abs_diff(erasure.since) < ERASURE_DELAY_MS {
                continue;
            }
            self.store.erase(address).await?;
            let finish = |roster: &mut Roster| {
                roster.erasures.retain(|other, pending| other != address || pending != erasure);
                Ok(())
            };
            self.store.update(finish).await?;
        }
        Ok(())
    }
}

/// Keeps the roster current for as long as the console runs.
pub(crate) async fn run(app: &App) {
    let Some(members) = &app.members else {
        declare_public(app).await;
        return std::future::pending().await;
    };
    let refresh = async {
        let mut claim = None;
        let mut was_failing = false;
        loop {
            let result = members.refresh(&mut claim, app.clock.wall().0).await;
            was_failing = pause(result, was_failing, "cannot refresh the members").await;
        }
    };
    // A deletion can wait for the backup, which must not delay the news of other removals.
    let finish = async {
        let mut was_failing = false;
        loop {
            let result = members.finish_removals(app.clock.wall().0).await;
            was_failing = pause(result, was_failing, "cannot finish a removal").await;
        }
    };
    tokio::select! {
        () = refresh => {}
        () = finish => {}
    }
}

/// Waits between two rounds, and returns whether the last has failed. It logs only a new failure.
async fn pause(result: ApiResult<()>, was_failing: bool, message: &str) -> bool {
    if let (Err(error), false) = (&result, was_failing) {
        tracing::warn!(error = error.detail(), "{message}");
    }
    tokio::time::sleep(REFRESH_INTERVAL).await;
    result.is_err()
}

/// If a public site was private before, lets the alerts service email all of its users again.
async fn declare_public(app: &App) {
    let Some(alerts) = app.alerts.clone().filter(|_| app.sign_in.is_some()) else { return };
    let store = Store::new(alerts);
    let publish = |roster: &mut Roster| Ok(roster.claim_admission(None, app.clock.wall().0));
    while store.update(publish).await.is_err() {
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Returns the addresses of all administrators, as last known.
pub(crate) fn administrators(app: &App) -> Vec<String> {
    let listed = app.sign_in.iter().flat_map(|sign_in| &sign_in.administrators);
    let mut all: BTreeSet<String> = listed.map(|address| normalize(address)).collect();
    if let Some(members) = &app.members {
        all.extend(members.store.snapshot().roster.administrators().cloned());
    }
    all.into_iter().collect()
}

/// Like [`auth::viewer`], but a stranger counts as signed out. An administrator is recognized
/// throughout an outage of the alerts service, in order to see it on the operations page.
pub(crate) async fn viewer(app: &App, headers: &HeaderMap) -> ApiResult<Option<Session>> {
    let Ok(session) = auth::viewer(app, headers).await else { return Ok(None) };
    let is_admitted =
        app.is_administrator(&session) || app.admits(session.email.as_deref()).await?;
    Ok(is_admitted.then_some(session))
}

/// Returns 256 random bits after a prefix that tells the kinds of secret apart.
fn new_secret(prefix: &str) -> String {
    format!("{prefix}{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;

    use platbook_http::{Client, Endpoint};
    use tokio::time::{Instant, advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn without_a_recent_roster_nobody_is_admitted_and_a_late_read_changes_nothing() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint =
            Endpoint::parse(&format!("http://{}", silent.local_addr().unwrap())).unwrap();
        let alerts =
            Service { name: "alerts".into(), endpoint, http: Client::new(), bearer_file: None };
        let members = Members::new(vec!["@firm".parse().unwrap()], &[], alerts);
        let includes = async |address| members.includes(Some(address)).await.map_err(|e| e.code());
        let earlier = Instant::now();
        assert_eq!(includes("a@firm").await, Err(Code::NotReady));
        let mut roster = Roster::default();
        roster.removed.insert("b@firm".into());
        members.store.publish(Arc::new(roster), Instant::now());
        members.store.publish(Arc::default(), earlier);
        assert_eq!(includes("A@Firm").await, Ok(true));
        assert_ne!(includes("b@firm").await, Ok(true));
        advance(COPY_AGE_MAX).await;
        assert_eq!(includes("a@firm").await, Err(Code::NotReady));
    }
}
