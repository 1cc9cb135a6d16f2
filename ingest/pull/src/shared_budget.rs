//! The budget of a credential, which all sources that use it share through a checkpoint.
//!
//! Before a request, a process adds a *claim* by compare-and-set. It is dated as late as the
//! provider could see the request, and has the size of the largest acceptable response. Afterwards
//! the process replaces it with the actual use. The claim of a killed process stays spent.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use platbook_client::Client;
use platbook_client::internal::{CheckpointError, CheckpointVersion, Checkpoints};
use serde::{Deserialize, Serialize};

use crate::budget::{BLOCKED_MS_MAX, Ledger, Limit, Use, longest_window_ms};
use crate::settings::Fatal;

const FORMAT: u32 = 1;
const PREFIX: &str = "pull-budget.";
/// The number of uses in the checkpoint, which is written twice for each request.
const USES_MAX: usize = 192;
/// A claim that is this far from the present was abandoned, or dated by a wrong clock.
const CLAIM_MS_MAX: u64 = 120_000;
/// How soon a waiting process looks whether a claim has been settled.
const RECHECK: Duration = Duration::from_millis(200);
const CONFLICTS_MAX: u32 = 50;

/// What all processes have spent with one credential.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Account {
    format: u32,
    /// The longest window of any process, for which uses are kept.
    window_ms: u64,
    ledger: Ledger,
    /// The requests that are under way, each with a random number.
    claims: Vec<(u32, Use)>,
}

impl Account {
    /// Returns the earliest time for a request by a process with this ledger of its `own`.
    pub(crate) fn ready_at(&self, own: &Ledger, limits: &[Limit], percent: u64) -> u64 {
        let mut ledger = self.ledger.clone();
        ledger.largest_bytes = own.largest_bytes;
        self.claims.iter().for_each(|(_, claim)| ledger.insert(self.window_ms, *claim));
        ledger.ready_at(limits, percent)
    }

    /// Returns how much of `wait` to sleep. Settling a claim can end the wait early.
    pub(crate) fn sleep_for(&self, wait: Duration) -> Duration {
        if self.claims.is_empty() { wait } else { wait.min(RECHECK.max(wait / 10)) }
    }

    pub(crate) fn claim(&mut self, limits: &[Limit], number: u32, claim: Use) {
        self.window_ms = self.window_ms.max(longest_window_ms(limits));
        self.claims.push((number, claim));
    }

    pub(crate) fn settle(&mut self, number: u32, uses: &[Use]) {
        self.claims.retain(|(known, _)| *known != number);
        uses.iter().for_each(|used| self.ledger.insert(self.window_ms, *used));
    }

    pub(crate) fn pause_until(&mut self, until: u64) {
        self.ledger.blocked_until = self.ledger.blocked_until.max(until);
    }

    /// Counts abandoned claims as spent, and corrects the times of a wrong clock. Returns whether
    /// anything has changed.
    fn tidy(&mut self, now: u64) -> bool {
        let before = self.clone();
        for (_, claim) in self.claims.extract_if(.., |(_, c)| c.at.abs_diff(now) > CLAIM_MS_MAX) {
            self.ledger.insert(self.window_ms, claim);
        }
        self.ledger.clamp(now + CLAIM_MS_MAX, now + BLOCKED_MS_MAX);
        *self != before
    }

    fn is_expired(&self, now: u64) -> bool {
        let claimed = self.claims.iter().map(|(_, claim)| claim.at);
        let last = claimed.fold(self.ledger.last_at(), u64::max);
        last + self.window_ms + CLAIM_MS_MAX < now
    }
}

/// The checkpoint of one [`Account`].
#[derive(Clone)]
pub(crate) struct SharedBudget {
    checkpoints: Checkpoints,
    name: String,
}

impl SharedBudget {
    /// `credential` is a hash. Photos have an account of their own if they have their own quota.
    pub(crate) fn new(client: &Client, credential: &str, is_for_photos: bool) -> SharedBudget {
        let suffix = if is_for_photos { ".photos" } else { "" };
        let name = format!("{PREFIX}{credential}{suffix}");
        SharedBudget { checkpoints: Checkpoints::new(client), name }
    }

    pub(crate) async fn read(&self, now: u64) -> Result<(Account, Option<CheckpointVersion>)> {
        let saved = self.checkpoints.get::<Account>(&self.name).await;
        let Some(mut saved) = saved.context("cannot read the budget")? else {
            // Each renewed token leaves an account behind.
            self.remove_expired(now).await.context("cannot delete unused budgets")?;
            return Ok((Account { format: FORMAT, ..Account::default() }, None));
        };
        ensure!(
            saved.value.format == FORMAT,
            Fatal(format!("cannot read the checkpoint {}; upgrade this program", self.name))
        );
        // Unless it is saved, a corrected time would stay in the future at every read.
        if saved.value.tidy(now) {
            self.replace(saved.value.clone(), Some(saved.version)).await?;
        }
        Ok((saved.value, Some(saved.version)))
    }

    /// Saves the account. Returns `false` if it has changed since `version`.
    pub(crate) async fn replace(
        &self,
        mut account: Account,
        version: Option<CheckpointVersion>,
    ) -> Result<bool> {
        account.ledger.compact(USES_MAX);
        match self.checkpoints.put(&self.name, version, &account).await {
            Err(CheckpointError::Conflict) => Ok(false),
            saved => saved.map(|_| true).context("cannot save the budget"),
        }
    }

    /// Applies a change to the latest version.
    pub(crate) async fn update(&self, now: u64, change: impl Fn(&mut Account)) -> Result<()> {
        for _ in 0..CONFLICTS_MAX {
            let (mut account, version) = self.read(now).await?;
            change(&mut account);
            if self.replace(account, version).await? {
                return Ok(());
            }
        }
        bail!("cannot save the budget: other processes keep changing it")
    }

    async fn remove_expired(&self, now: u64) -> Result<(), CheckpointError> {
        for name in self.checkpoints.names(PREFIX).await? {
            let removed = match self.checkpoints.get::<Account>(&name).await {
                Ok(Some(saved)) if saved.value.format == FORMAT && saved.value.is_expired(now) => {
                    self.checkpoints.delete(&name, saved.version).await
                }
                other => other.map(drop),
            };
            // It is in use again, or belongs to a later release.
            if !matches!(removed, Err(CheckpointError::Conflict | CheckpointError::Json(_))) {
                removed?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(at: u64) -> Use {
        Use { at, requests: 1, bytes: 0 }
    }

    #[test]
    fn the_first_format_is_read_and_written_unchanged() {
        let golden = include_str!("../tests/budget-1.json").trim_end();
        let account: Account = serde_json::from_str(golden).unwrap();
        assert_eq!(account.claims, [(7, request(5_000))]);
        assert_eq!(serde_json::to_string(&account).unwrap(), golden);
    }

    #[test]
    fn a_claim_counts_until_it_is_settled_and_stays_spent_if_it_never_is() {
        let limits = ["1/h".parse().unwrap()];
        let ready_at = |account: &Account| account.ready_at(&Ledger::default(), &limits, 100);
        let mut account = Account::default();
        account.claim(&limits, 7, request(5_000));
        assert_eq!(ready_at(&account), 3_605_001);

        let mut abandoned = account.clone();
        assert!(abandoned.tidy(1_000_000) && abandoned.claims.is_empty());
        assert_eq!(ready_at(&abandoned), 3_605_001);

        account.settle(7, &[request(1_000)]);
        assert_eq!(ready_at(&account), 3_601_001);
        assert!(!account.is_expired(3_600_000) && account.is_expired(4_000_000));
    }

    #[test]
    fn a_source_with_short_windows_keeps_the_uses_that_another_needs() {
        let daily = ["3/d".parse().unwrap()];
        let fast = ["9/s".parse().unwrap()];
        let mut account = Account::default();
        for (limits, at) in [(&daily, 0), (&fast, 9_000_000), (&fast, 9_000_001)] {
            account.claim(limits, 1, request(at));
            account.settle(1, &[request(at)]);
        }
        assert_eq!(account.ready_at(&Ledger::default(), &daily, 100), 86_400_001);
    }
}
