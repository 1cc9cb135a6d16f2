//! Retries or drops many quarantined messages, and clears many suspects.
//!
//! The selection is complete before anything changes, so a run ends even while new entries arrive.
//! Each entry is a request of its own, and an interrupted run can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use platbook_client::admin::Admin;
use platbook_client::{ListingId, WriteError};
use serde::{Deserialize, Serialize};

use super::PAGE_SIZE;
use super::retry::Retrier;
use crate::output::{self, Format};
use crate::screen::Screen;

const CONCURRENT_REQUESTS: usize = 16;
/// Further failures are only counted.
const FAILURES_SHOWN_MAX: u64 = 10;
/// These suspects stand for missing data, and clear themselves when it arrives.
const HALF_WRITTEN: &str = "half_written";

/// What to do with each selected entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Retry,
    Drop,
    Clear,
}

/// Selects entries by ID, or else by code, or else all of them.
pub(super) struct Bulk {
    pub(super) action: Action,
    pub(super) ids: BTreeSet<String>,
    pub(super) codes: Vec<String>,
    /// Whether to act on entries that were not named by ID.
    pub(super) is_confirmed: bool,
    /// Present if the action is a retry.
    pub(super) retrier: Option<Retrier>,
}

/// An entry of either list.
#[derive(Deserialize)]
struct Entry {
    #[serde(alias = "message_id")]
    id: String,
    #[serde(alias = "reason")]
    code: String,
}

/// Counts by outcome or code.
#[derive(Default, Serialize)]
struct Counts(BTreeMap<String, u64>);

#[derive(Default, Serialize)]
struct Summary {
    selected: u64,
    done: Counts,
    failed: Counts,
}

impl Bulk {
    /// Prints a summary, and fails unless the action succeeded for every selected entry.
    pub(super) async fn run(&self, admin: &Admin, format: Format) -> anyhow::Result<()> {
        let mut screen = Screen::with_unit(self.action.noun());
        let entries = self.select(admin, &mut screen).await?;
        let mut codes = Counts::default();
        entries.values().for_each(|code| codes.add(code));
        ensure!(
            self.is_confirmed || !self.ids.is_empty() || entries.is_empty(),
            "nothing was changed; add --yes to remove these {} permanently: {}",
            self.action.noun(),
            codes.text()
        );
        let selected = entries.len().max(self.ids.len()) as u64;
        let mut summary = Summary { selected, ..Summary::default() };
        for id in self.ids.iter().filter(|id| !entries.contains_key(*id)) {
            summary.fail(&mut screen, id, "not_found", "it is not on the list");
        }
        let finished = self.apply(admin, &entries, &mut summary, &mut screen).await;
        screen.end();
        let printed = match format {
            Format::Table => output::line(&summary.text()),
            Format::Ndjson | Format::Json => output::line(&serde_json::to_string(&summary)?),
        };
        finished.context("stopped early; repeat the command to continue")?;
        let failed = summary.failed.total();
        ensure!(failed == 0, "failed for {failed} of {selected} {}", self.action.noun());
        printed
    }

    /// Returns the code of each selected entry, by ID.
    async fn select(
        &self,
        admin: &Admin,
        screen: &mut Screen,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let mut selected = BTreeMap::new();
        let mut others = Counts::default();
        let mut cursor: Option<String> = None;
        loop {
            let after = cursor.as_deref();
            let page = match self.action {
                Action::Retry | Action::Drop => admin.quarantine_list(PAGE_SIZE, after).await?,
                Action::Clear => admin.suspects(PAGE_SIZE, after).await?,
            };
            for item in page.items {
                let entry: Entry = serde_json::from_value(item).context("invalid list entry")?;
                if self.selects(&entry) {
                    selected.insert(entry.id, entry.code);
                } else {
                    others.add(&entry.code);
                }
            }
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        // This also reveals a misspelled code.
        if self.ids.is_empty() && others.total() > 0 {
            screen.say(&format!("not selected: {}", others.text()));
        }
        Ok(selected)
    }

    fn selects(&self, entry: &Entry) -> bool {
        if !self.ids.is_empty() {
            self.ids.contains(&entry.id)
        } else if !self.codes.is_empty() {
            self.codes.contains(&entry.code)
        } else {
            self.action != Action::Clear || entry.code != HALF_WRITTEN
        }
    }

    /// Continues after a rejected entry, but stops at a failure that would affect the others too.
    async fn apply(
        &self,
        admin: &Admin,
        entries: &BTreeMap<String, String>,
        summary: &mut Summary,
        screen: &mut Screen,
    ) -> anyhow::Result<()> {
        let requests = entries
            .keys()
            .map(|id| async move { (id, self.action.on(admin, id, self.retrier.as_ref()).await) });
        let mut results = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some((id, result)) = results.next().await {
            match result {
                Ok(outcome) => summary.done.add(&outcome),
                Err(error) => match error.downcast_ref().and_then(WriteError::problem) {
                    Some(problem) if matches!(problem.status, 400 | 404 | 409 | 413 | 422) => {
                        summary.fail(screen, id, &problem.code, &problem.detail);
                    }
                    _ => return Err(error),
                },
            }
            let failed = summary.failed.total();
            let note = format!("{failed} failed");
            screen.progress(summary.done.total() + failed, summary.selected, &note);
        }
        Ok(())
    }
}

impl Action {
    fn noun(self) -> &'static str {
        if self == Action::Clear { "suspects" } else { "messages" }
    }

    /// Acts on one entry and returns the outcome.
    async fn on(
        self,
        admin: &Admin,
        id: &str,
        retrier: Option<&Retrier>,
    ) -> anyhow::Result<String> {
        #[derive(Deserialize)]
        struct Retried {
            outcome: String,
        }
        match self {
            Action::Retry => {
                let response =
                    retrier.expect("a retry has a retrier").retry(admin, id, None).await?;
                Ok(serde_json::from_value::<Retried>(response)?.outcome)
            }
            Action::Drop => {
                admin.quarantine_drop(id).await?;
                Ok("dropped".into())
            }
            Action::Clear => {
                admin.suspect_clear(&ListingId::try_new(id)?).await?;
                Ok("cleared".into())
            }
        }
    }
}

impl Counts {
    fn add(&mut self, name: &str) {
        *self.0.entry(name.to_string()).or_default() += 1;
    }

    fn total(&self) -> u64 {
        self.0.values().sum()
    }

    fn text(&self) -> String {
        let parts: Vec<_> = self.0.iter().map(|(name, count)| format!("{count} {name}")).collect();
        if parts.is_empty() { "0".into() } else { parts.join(", ").replace(char::is_control, " ") }
    }
}

impl Summary {
    fn fail(&mut self, screen: &mut Screen, id: &str, code: &str, detail: &str) {
        self.failed.add(code);
        if self.failed.total() <= FAILURES_SHOWN_MAX {
            screen.say(&format!("{id}: {code}: {detail}").replace(char::is_control, " "));
        }
    }

    fn text(&self) -> String {
        let Summary { selected, done, failed } = self;
        format!("selected  {selected}\ndone      {}\nfailed    {}", done.text(), failed.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_written_suspects_are_cleared_only_by_id_or_reason() {
        let entry = Entry { id: "A".into(), code: HALF_WRITTEN.into() };
        let all = || Bulk {
            action: Action::Clear,
            ids: [].into(),
            codes: vec![],
            is_confirmed: true,
            retrier: None,
        };
        assert!(!all().selects(&entry));
        assert!(Bulk { ids: ["A".to_string()].into(), ..all() }.selects(&entry));
        assert!(Bulk { codes: vec![HALF_WRITTEN.into()], ..all() }.selects(&entry));
    }
}
