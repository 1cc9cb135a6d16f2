//! Consumer groups, which divide the change stream among the processes of a service.
//!
//! # Design
//!
//! The store assigns each shard to one member and keeps the group's acknowledged offsets. Create a
//! [`Group`] with [`GroupOptions`] and run it with a [`Handler`]. The member loop (`run`) passes
//! each [`Batch`] to the handler, acknowledges it and reconnects when the assignment changes. It
//! renews the member's session while the handler is busy. An [`AckGuard`] defers acknowledgement so
//! that several batches can be committed together, and `progress` waits for a group to catch up.
//!
//! # Invariants
//!
//! - Each change is delivered at least once, in shard order.
//! - A batch is acknowledged only after its handler has succeeded and all holds on it and on
//!   earlier batches are released. A failed batch is retried, never skipped.
//! - When a member leaves, another resumes after the last acknowledged change.

mod handler;
mod hold;
mod options;
mod progress;
mod run;

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use platbook_protocol::group::owner::PREFERENCE;
use platbook_protocol::status::{GroupStatus, Renewal};
use rand::RngExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use self::handler::{Batch, Handler};
pub use self::hold::AckGuard;
pub use self::options::GroupOptions;
use crate::client::{Client, JSON, is_not_found};
use crate::error::{Error, WriteError};
use crate::transport::{Call, escape};

/// The default session timeout.
const SESSION: Duration = Duration::from_secs(15);

/// A handle to a consumer group, returned by [`Client::group`]. Cheap to clone.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use platbook_client::group::{Batch, GroupOptions};
///
/// let alerts = client.group("alerts");
/// alerts.create(&GroupOptions::new().from_now()).await?; // idempotent
/// alerts
///     .run(|batch: Batch| async move {
///         for change in batch.changes() {
///             println!("{} {:?}", change.id, change.what);
///         }
///         Ok::<_, std::io::Error>(()) // returning acknowledges the batch
///     })
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    name: String,
    member: String,
    session: Duration,
    has_bodies: bool,
    wants_ownership: bool,
    wants_late: bool,
}

impl Client {
    /// Returns a handle to the consumer group `name`.
    pub fn group(&self, name: impl Into<String>) -> Group {
        Group::new(self.clone(), name.into())
    }
}

impl Group {
    fn new(client: Client, name: String) -> Group {
        let member = format!("member-{:016x}", rand::rng().random::<u64>());
        Group {
            client,
            name,
            member,
            session: SESSION,
            has_bodies: true,
            wants_ownership: false,
            wants_late: false,
        }
    }

    /// Sets the member name, which must be unique within the group and is random by default. A
    /// process that restarts with the same name regains its shards immediately.
    #[must_use]
    pub fn member(self, name: impl Into<String>) -> Group {
        Group { member: name.into(), ..self }
    }

    /// Sets the time without a heartbeat after which this member's shards are reassigned. The
    /// default is 15 seconds and the minimum is 3.
    #[must_use]
    pub fn session(self, session: Duration) -> Group {
        Group { session, ..self }
    }

    /// Omits listing bodies and delivers only their summaries.
    #[must_use]
    pub fn without_bodies(self) -> Group {
        Group { has_bodies: false, ..self }
    }

    /// Also delivers late messages, and the origins of changes. The group must have no filter.
    #[doc(hidden)]
    #[must_use]
    pub fn with_late(self) -> Group {
        Group { wants_late: true, ..self }
    }

    /// Asks to own the group whenever this handle creates, joins or seeks it. Other identities
    /// cannot join or acknowledge an owned group, and its owner may seek and delete it.
    ///
    /// An existing group keeps its position. Adopting one requires the `write` or `operate`
    /// permission. The calls also succeed if the group cannot get an owner, as on a cluster that
    /// has no authentication or has not finished its upgrade; see `owner` in [`Group::show`].
    #[must_use]
    pub fn owned(self) -> Group {
        Group { wants_ownership: true, ..self }
    }

    /// Creates the group and returns its status. Succeeds if it exists with the same options.
    pub async fn ensure_exists(&self, options: &GroupOptions) -> Result<GroupStatus, WriteError> {
        let call = self.post_call("", &options.document()?);
        self.client.write_json(&call).await.inspect(log_warning)
    }

    /// Like [`Group::ensure_exists`], but returns untyped JSON.
    pub async fn create(&self, options: &GroupOptions) -> Result<Value, WriteError> {
        let response = self.post("", &options.document()?).await?;
        if let Ok(status) = GroupStatus::deserialize(&response) {
            log_warning(&status);
        }
        Ok(response)
    }

    /// Returns the group's members, offsets and lag, or `None` if it does not exist.
    pub async fn status(&self) -> Result<Option<GroupStatus>, Error> {
        self.read().await
    }

    /// Like [`Group::status`], but returns untyped JSON.
    pub async fn show(&self) -> Result<Option<Value>, Error> {
        self.read().await
    }

    /// Joins the group or renews this member's session, and returns its assignment.
    /// [`Group::run`] does this by itself.
    pub async fn renew(&self) -> Result<Renewal, WriteError> {
        let path = format!("{}?session={}", self.member_path(), self.session.as_secs());
        let headers = [(CONTENT_TYPE, JSON)].into_iter().collect();
        let call = Call { method: Method::POST, path, headers, body: "null".into() };
        self.client.write_json(&call).await
    }

    async fn read<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        match self.client.read_json(self.path("")).await {
            Err(error) if is_not_found(&error) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Moves the group to `beginning`, `now`, a time such as `2026-12-17T09:00:00Z` or a resume
    /// token, and returns how many changes will be redelivered or skipped. With `is_dry_run`, the
    /// group is not moved.
    pub async fn seek(&self, to: &str, is_dry_run: bool) -> Result<Value, WriteError> {
        self.post("/seek", &json!({"to": to, "dry_run": is_dry_run})).await
    }

    /// Pauses or resumes delivery, and returns the group's status.
    pub async fn set_paused(&self, is_paused: bool) -> Result<GroupStatus, WriteError> {
        let path = if is_paused { "/pause" } else { "/resume" };
        self.client.write_json(&self.post_call(path, &json!({}))).await
    }

    /// Pauses delivery. Members remain in the group.
    pub async fn pause(&self) -> Result<Value, WriteError> {
        self.post("/pause", &json!({})).await
    }

    /// Resumes delivery after [`Group::pause`].
    pub async fn resume(&self) -> Result<Value, WriteError> {
        self.post("/resume", &json!({})).await
    }

    /// Hands the group to `owner`, which is `cert:ID` or `token:ISSUER#SUBJECT`, and returns its
    /// status. `None` opens the group to all identities and prevents its adoption. The group keeps
    /// its position. Requires the `operate` permission.
    pub async fn hand_over(&self, owner: Option<&str>) -> Result<GroupStatus, WriteError> {
        self.client.write_json(&self.post_call("/owner", &json!({"owner": owner}))).await
    }

    /// Like [`Group::hand_over`], but returns untyped JSON.
    pub async fn set_owner(&self, owner: Option<&str>) -> Result<Value, WriteError> {
        self.post("/owner", &json!({"owner": owner})).await
    }

    /// Deletes the group with its offsets.
    pub async fn delete(&self) -> Result<(), WriteError> {
        self.client.admin().remove(self.path("")).await
    }

    async fn post(&self, path: &str, document: &Value) -> Result<Value, WriteError> {
        self.client.write_json(&self.post_call(path, document)).await
    }

    fn post_call(&self, path: &str, document: &Value) -> Call {
        let mut headers: HeaderMap = [(CONTENT_TYPE, JSON)].into_iter().collect();
        if self.wants_ownership {
            headers.insert(PREFERENCE.0, HeaderValue::from_static(PREFERENCE.1));
        }
        let body = document.to_string().into();
        Call { method: Method::POST, path: self.path(path), headers, body }
    }

    fn path(&self, rest: &str) -> String {
        format!("/v1/groups/{}{rest}", escape(&self.name))
    }

    fn member_path(&self) -> String {
        self.path(&format!("/members/{}", escape(&self.member)))
    }
}

fn log_warning(status: &GroupStatus) {
    if let Some(warning) = &status.warning {
        tracing::warn!("{warning}");
    }
}
