//! Keeps a member in its group for as long as it reads, and ends its stream when its shards are
//! assigned to others.

use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::group::owner::{GroupAction, Requester};
use platbook_protocol::group::{ConsumerGroup, GroupChange};
use platbook_protocol::problem::Code;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

use super::splits::{Needs, until_acknowledged};
use crate::app::App;
use crate::problem::ApiError;

/// A member of a group.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) group: String,
    pub(crate) name: String,
    pub(crate) session_ms: u32,
    pub(crate) requester: Requester,
}

impl Member {
    /// Adds the member or renews its session. A member that asks for ownership therefore adopts
    /// its group as soon as the format level allows it, without reconnecting.
    pub(crate) async fn join(
        &self,
        app: &App,
        deadline: Instant,
    ) -> Result<ConsumerGroup, ApiError> {
        let change = GroupChange::Attend { member: self.name.clone(), session_ms: self.session_ms };
        let action = GroupAction::Change(change);
        app.groups.change_present(&self.group, &self.requester, action, deadline).await
    }
}

/// The additional state of a member's stream. Once it is dropped, the session expires.
pub(crate) struct Membership {
    /// The generation in which its shards were claimed.
    pub(crate) generation: u64,
    /// Seals the tokens of the stream.
    pub(crate) secret: [u8; 32],
    /// The task that renews the session. It runs separately because backpressure can block the
    /// stream for longer than the session timeout.
    renewal: JoinHandle<()>,
}

impl Membership {
    /// Starts renewing the session of a member that has claimed its shards. The membership also
    /// ends once `needs` is acknowledged, so that the member reconnects for its withheld shards.
    pub(crate) fn new(
        app: Arc<App>,
        member: Member,
        group: &ConsumerGroup,
        needs: Needs,
    ) -> Membership {
        let generation = group.generation;
        let (name, own) = (member.group.clone(), group.clone());
        let renewal = tokio::spawn(async move {
            tokio::select! {
                () = until_reassigned(app.clone(), member, generation) => {}
                () = until_acknowledged(app, name, own, needs) => {}
            }
        });
        Membership { generation, secret: group.secret, renewal }
    }

    /// Returns once the member must reconnect to claim its shards again. Call it only once.
    pub(crate) async fn over(&mut self) {
        // A join error also means that the session is no longer being renewed.
        drop((&mut self.renewal).await);
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// Renews the session until the generation changes or the group is deleted. Even if the assignment
/// is unchanged, a short-lived member may have claimed some of the shards, so they must be claimed
/// again.
async fn until_reassigned(app: Arc<App>, member: Member, generation: u64) {
    // Two renewals may fail before the session expires.
    let interval = Duration::from_millis(u64::from(member.session_ms / 3));
    loop {
        tokio::time::sleep(interval).await;
        let deadline = Instant::now() + interval;
        match member.join(&app, deadline).await {
            Ok(group) if group.generation == generation => {}
            Ok(_) => return,
            Err(error) if matches!(error.code(), Code::GroupNotFound | Code::Forbidden) => return,
            Err(error) => debug!(?member, detail = error.detail(), "renewing a session failed"),
        }
    }
}
