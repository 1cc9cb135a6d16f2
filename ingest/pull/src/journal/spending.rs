//! Admits each request within the budget.
//!
//! A request must fit two ledgers. That of the source is part of the position, so it outlasts a
//! renewed token and works on every cluster. That of the credential adds the other sources.

use std::time::Duration;

use anyhow::{Result, ensure};
use platbook_protocol::TimeMs;
use tokio::time::Instant;

use super::Journal;
use crate::budget::{BLOCKED_MS_MAX, Limit, Use};
use crate::shared_budget::{Account, SharedBudget};

/// How long a reservation is valid. The time doubles while saving it takes longer.
const RESERVATION_MS: u64 = 3_000;
pub(super) const RESERVATION_MS_MAX: u64 = 60_000;
/// The time that a request may take to reach the provider.
pub(super) const TRANSIT_MS: u64 = 1_000;
/// Without a random delay, the process that is nearest to the store would win every claim.
const JITTER: Duration = Duration::from_millis(30);

/// A request of low priority would have had to wait beyond its deadline.
#[derive(Debug, thiserror::Error)]
#[error("the budget has no room for photos at the moment")]
pub(crate) struct Deferred;

/// How much of the budget a request may use, and until when it may wait for that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Priority {
    pub(crate) percent: u64,
    pub(crate) deadline: Option<Instant>,
    /// Whether the request is for an image, which may have its own quota.
    pub(crate) is_download: bool,
}

impl Priority {
    pub(crate) const LISTINGS: Priority =
        Priority { percent: 100, deadline: None, is_download: false };
}

/// The permission for one request.
pub(crate) struct Grant {
    /// The size that the response may have.
    pub(crate) headroom: u64,
    /// Whether it is charged to `--photo-budget` instead of `--budget`.
    is_separate: bool,
    claim: Option<(SharedBudget, u32)>,
}

impl Journal {
    /// Waits until the budget allows a request.
    pub(crate) async fn acquire(&mut self, priority: Priority) -> Result<Grant> {
        let is_separate = priority.is_download && self.settings.photo_budget.is_some();
        let limits = self.limits(is_separate).to_vec();
        let own_limits = if is_separate { &[][..] } else { &limits };
        let shared = self.shared_budget(is_separate);
        let mut valid_ms = RESERVATION_MS;
        loop {
            let now = self.now().0;
            self.ledger.clamp(now + RESERVATION_MS_MAX, now + BLOCKED_MS_MAX);
            let mut ready_at = self.ledger.ready_at(own_limits, priority.percent);
            if priority.deadline.is_some() {
                ready_at = ready_at.max(self.ledger.photos_blocked_until);
            }
            let (mut account, version) = match shared.as_ref().filter(|_| ready_at <= now) {
                Some(shared) => shared.read(now).await?,
                None => (Account::default(), None),
            };
            let shared_at = account.ready_at(&self.ledger, &limits, priority.percent);
            let wait = Duration::from_millis(ready_at.max(shared_at).saturating_sub(now));
            ensure!(priority.deadline.is_none_or(|end| Instant::now() + wait < end), Deferred);
            if !wait.is_zero() {
                let jitter = JITTER.mul_f64(if shared_at > now { rand::random() } else { 0.0 });
                let wait = account.sleep_for(wait) + jitter;
                self.status.note_wait(wait);
                tokio::time::sleep(wait).await;
                continue;
            }
            let headroom = self.ledger.headroom(&limits);
            let is_covered =
                |rest: Use| now < rest.at && rest.requests > 0 && rest.bytes >= headroom;
            if !own_limits.is_empty() && !self.reserved.is_some_and(is_covered) {
                self.reserved = Some(self.ledger.reservation(own_limits, now + valid_ms));
                self.save().await.inspect_err(|_| self.reserved = None)?;
            } else if let Some(shared) = &shared {
                let number = rand::random();
                let claim = Use { at: now + valid_ms + TRANSIT_MS, requests: 1, bytes: headroom };
                account.claim(&limits, number, claim);
                if shared.replace(account, version).await? && self.now().0 < now + valid_ms {
                    let claim = Some((shared.clone(), number));
                    return Ok(Grant { headroom, is_separate, claim });
                }
            } else {
                return Ok(Grant { headroom, is_separate, claim: None });
            }
            if self.now().0 >= now + valid_ms / 2 {
                valid_ms = (2 * valid_ms).min(RESERVATION_MS_MAX);
            }
        }
    }

    /// Returns the size that the next response of the same kind may have.
    pub(crate) fn headroom(&self, grant: &Grant) -> u64 {
        self.ledger.headroom(self.limits(grant.is_separate))
    }

    /// Records a request that [`Journal::acquire`] allowed. The provider may have seen it at any
    /// time until its response began.
    pub(crate) async fn spend(&mut self, grant: &Grant, responded: TimeMs, bytes: u64) {
        self.status.requests.add(1);
        self.status.bytes.add(bytes);
        self.ledger.largest_bytes = self.ledger.largest_bytes.max(bytes);
        let now = self.now().0;
        let uses =
            [Use { at: responded.0, requests: 1, bytes: 0 }, Use { at: now, requests: 0, bytes }];
        if let Some(rest) = self.reserved.as_mut().filter(|_| !grant.is_separate) {
            rest.requests -= 1;
            rest.bytes = rest.bytes.saturating_sub(bytes);
            uses.iter().for_each(|used| self.ledger.add(&self.settings.budget, *used));
        }
        // The claim covers the request, so a failure need not cost the response.
        if let Some((shared, number)) = &grant.claim
            && let Err(error) = shared.update(now, |account| account.settle(*number, &uses)).await
        {
            tracing::warn!("{error:#}");
        }
    }

    /// Saves a pause that the API or a photo host has asked for.
    pub(crate) async fn pause(&mut self, pause_ms: u64, is_api: bool) -> Result<()> {
        let now = self.now().0;
        let until = now + pause_ms + 1;
        if is_api {
            self.ledger.pause(now, pause_ms);
        } else {
            self.ledger.photos_blocked_until = until;
        }
        if let Some(shared) = self.shared_budget(false).filter(|_| is_api) {
            shared.update(now, |account| account.pause_until(until)).await?;
        }
        self.settle().await
    }

    pub(crate) fn has_reservation(&self) -> bool {
        self.reserved.is_some()
    }

    /// Counts the reservation as spent, because a request may have been interrupted.
    pub(crate) fn forfeit(&mut self) {
        if let Some(rest) = self.reserved.take() {
            self.ledger.add(&self.settings.budget, Use { at: rest.at + TRANSIT_MS, ..rest });
        }
    }

    fn limits(&self, is_separate: bool) -> &[Limit] {
        self.settings.photo_budget.as_ref().filter(|_| is_separate).unwrap_or(&self.settings.budget)
    }

    fn shared_budget(&self, is_separate: bool) -> Option<SharedBudget> {
        (!self.limits(is_separate).is_empty())
            .then(|| SharedBudget::new(&self.client, &self.credential, is_separate))
    }
}
