//! Reads and changes the roster in the alerts service, and keeps this replica's copy of it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use platbook_api::ApiError;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::roster::Roster;
use crate::reply::ApiResult;
use crate::service::Service;

const ATTEMPTS_MAX: usize = 20;
/// How long a change whose outcome is unknown waits for the roster.
const REREAD_TIMEOUT: Duration = Duration::from_secs(2);

/// What a change must have reached before it is reported as done.
#[derive(Clone, Copy, PartialEq)]
enum Durability {
    Database,
    Backup,
}

#[derive(Deserialize)]
struct Stored {
    version: String,
    text: String,
}

#[derive(Deserialize)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) email: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Accounts {
    pub(super) accounts: Vec<Account>,
    pub(super) more: bool,
}

#[derive(Clone, Default)]
pub(super) struct Snapshot {
    pub(super) roster: Arc<Roster>,
    /// When the roster was last known to be current. Before the first read, it is empty.
    confirmed: Option<Instant>,
}

impl Snapshot {
    pub(super) fn is_within(&self, age: Duration) -> bool {
        self.confirmed.is_some_and(|at| at.elapsed() < age)
    }
}

pub(super) struct Store {
    pub(super) alerts: Service,
    /// Notifies only when the roster has changed.
    pub(super) latest: watch::Sender<Snapshot>,
}

impl Store {
    pub(super) fn new(alerts: Service) -> Store {
        Store { alerts, latest: watch::Sender::default() }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        self.latest.borrow().clone()
    }

    pub(super) fn publish(&self, roster: Arc<Roster>, at: Instant) {
        self.latest.send_if_modified(|latest| {
            // A slow read must not undo a removal that has overtaken it.
            if latest.confirmed > Some(at) {
                return false;
            }
            let has_changed = latest.roster != roster;
            *latest = Snapshot { roster, confirmed: Some(at) };
            has_changed
        });
    }

    async fn fetch(&self) -> ApiResult<(String, Arc<Roster>)> {
        // Whatever the cause, it must not look like a refusal of the visitor.
        let unavailable = |cause: &str| {
            ApiError::new(Code::NotReady, format!("cannot read the list of members: {cause}"))
        };
        let started = Instant::now();
        let Stored { version, text } =
            self.alerts.get("/v1/roster").await.map_err(|error| match error.code() {
                Code::NotFound => unavailable("upgrade the alerts service"),
                _ => unavailable(error.detail()),
            })?;
        let roster = serde_json::from_str::<Roster>(if text.is_empty() { "{}" } else { &text });
        let roster = Arc::new(roster.map_err(|_| unavailable("its format is unknown"))?);
        self.publish(roster.clone(), started);
        Ok((version, roster))
    }

    pub(super) async fn read(&self) -> ApiResult<Arc<Roster>> {
        Ok(self.fetch().await?.1)
    }

    /// Applies `change` to the current roster, and again if another change comes first.
    pub(super) async fn update<T>(
        &self,
        change: impl Fn(&mut Roster) -> ApiResult<T>,
    ) -> ApiResult<T> {
        self.replace(Durability::Database, change).await
    }

    /// Like [`Store::update`], for a change that takes access away, which a restore must not undo.
    /// The alerts service recognizes such a change, and responds once it has reached the backup.
    pub(super) async fn withdraw<T>(
        &self,
        change: impl Fn(&mut Roster) -> ApiResult<T>,
    ) -> ApiResult<T> {
        self.replace(Durability::Backup, change).await
    }

    async fn replace<T>(
        &self,
        durability: Durability,
        change: impl Fn(&mut Roster) -> ApiResult<T>,
    ) -> ApiResult<T> {
        for _ in 0..ATTEMPTS_MAX {
            let (version, old) = self.fetch().await?;
            let mut new = Roster::clone(&old);
            let result = change(&mut new)?;
            // An earlier attempt may have made this change without reaching the backup.
            if new == *old && durability == Durability::Database {
                return Ok(result);
            }
            let text = serde_json::to_string(&new).expect("the keys of its maps are strings");
            let request = json!({"replaces": version, "text": text});
            match self.alerts.submit(Method::PUT, "/v1/roster", &request).await {
                Ok(_) => {
                    // Only a later read is ordered after concurrent changes too.
                    let written = Instant::now();
                    if self.fetch().await.is_err() {
                        self.publish(Arc::new(new), written);
                    }
                    return Ok(result);
                }
                Err(error) if error.code() == Code::PreconditionFailed => {}
                Err(error) if error.code() == Code::OutcomeUnknown => {
                    // If the change was saved, it must apply here before the caller hears of it.
                    let _ = timeout(REREAD_TIMEOUT, self.fetch()).await;
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        }
        Err(ApiError::new(Code::Overloaded, "too many changes of members at once: try again"))
    }

    pub(super) async fn accounts(&self) -> ApiResult<Accounts> {
        self.alerts.get("/v1/accounts").await
    }

    /// Email links and single sign-on each give an address an account of its own.
    pub(super) async fn users_of(&self, address: &str) -> ApiResult<Vec<String>> {
        let path = format!("/v1/accounts?email={}", encode(address));
        let Accounts { mut accounts, .. } = self.alerts.get(&path).await?;
        // The caller deletes these, and an empty address would select every account.
        accounts.retain(|it| it.email.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(address)));
        Ok(accounts.into_iter().map(|account| account.user).collect())
    }

    /// If the removal of `address` is unfinished, deletes its accounts with their sessions,
    /// searches, queued emails and shared links.
    pub(super) async fn erase(&self, address: &str) -> ApiResult<()> {
        let mut users = self.users_of(address).await?;
        // This read comes last, because another replica may have invited the address again.
        let roster = self.read().await?;
        let Some(erasure) = roster.erasures.get(address) else { return Ok(()) };
        users.retain(|user| !erasure.users.contains(user));
        let delete = async |user: &String| {
            let path = format!("/v1/users/{}", encode(user));
            self.alerts.submit(Method::DELETE, &path, &Value::Null).await.map(drop)
        };
        // While the backup fails, each deletion takes effect but waits and returns an error.
        let deletions: Vec<_> = users.iter().chain(&erasure.users).map(delete).collect();
        join_all(deletions).await.into_iter().collect()
    }
}
