//! Reports up to when the history would survive the loss of every host.
//!
//! The tables have no second copy, so they survive only if they are stored off the host. The member
//! with the first slot then checks regularly that a new process could open them, that their files
//! have the sizes in the log, and that they have what the group has acknowledged. It checks only
//! the two tables from which the others can be rebuilt.

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use platbook_delta::error::LogError;
use platbook_delta::scope::Scope;
use platbook_protocol::TimeMs;
use platbook_runtime::{Restorable, check_pause};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::error::WarehouseError;
use crate::late::Ledger;
use crate::position::TablePosition;
use crate::source::{Offset, Share, Source};
use crate::table::Table;
use crate::{changes, late, ranges};

/// Allows for listing millions of files.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Default)]
pub(crate) struct Survival {
    is_off_host: bool,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    is_responsible: bool,
    offsets: BTreeMap<u32, Option<Offset>>,
    /// The group has committed every change before this time.
    until: Option<TimeMs>,
    /// The result of the last check.
    checked: Option<Result<(), Restorable>>,
}

impl Survival {
    pub(crate) fn new(is_off_host: bool) -> Survival {
        Survival { is_off_host, ..Survival::default() }
    }

    /// Takes the status of the group, which maintenance reads anyway.
    pub(crate) fn observe(&self, share: &Share, asked_at: TimeMs) {
        self.state.send_modify(|state| {
            // While the store is down, the last known time matters most.
            if share.has_peers || !share.slots.is_empty() {
                state.is_responsible = ranges::any_contains(&share.slots, ranges::ALL.first);
            }
            if share.offsets.values().flatten().any(|offset| offset.is_in_snapshot) {
                state.until = None;
            } else if let Some(lag) = share.lag_seconds {
                state.until = Some(TimeMs(asked_at.0.saturating_sub((lag + 1) * 1_000)));
            }
            state.offsets.clone_from(&share.offsets);
        });
    }

    pub(crate) fn restorable(&self) -> Restorable {
        let state = self.state.borrow();
        match (&state.checked, state.until) {
            _ if !self.is_off_host => Restorable::Absent,
            _ if !state.is_responsible => Restorable::Delegated,
            (Some(Err(fault)), _) => fault.clone(),
            (Some(Ok(())), Some(until)) => Restorable::Until(until),
            _ => Restorable::Unconfirmed(None),
        }
    }

    /// Checks the tables until the future is dropped. `every` is the commit interval.
    pub(crate) async fn run(
        &self,
        changes: &Table,
        source: &Source,
        every: Duration,
    ) -> Infallible {
        let mut state = self.state.subscribe();
        loop {
            if !state.borrow().is_responsible {
                // A result that is no longer renewed must not be reported after a later handover.
                self.state.send_modify(|state| state.checked = None);
            }
            // The sender outlives this loop.
            let _ = state.wait_for(|state| self.is_off_host && state.is_responsible).await;
            let result = timeout(CHECK_TIMEOUT, self.check(changes, source)).await;
            let result = result.map_err(unconfirmed).flatten();
            if let Err(fault) = &result {
                tracing::error!(?fault, "the history may not be restorable");
            }
            let pause = check_pause(every, result.clone().unwrap_or_default());
            self.state.send_modify(|state| state.checked = Some(result.map(drop)));
            sleep(pause).await;
        }
    }

    /// Returns the number of listed files of each table.
    async fn check(&self, changes: &Table, source: &Source) -> Result<[usize; 2], Restorable> {
        // Members commit before they acknowledge, so the table is read after the offsets.
        let offsets = self.state.borrow().offsets.clone();
        let (table, files) = open_complete(changes, changes::TABLE).await?;
        let position = TablePosition::of(table.snapshot()).map_err(unconfirmed)?;
        if source.is_ahead(&offsets, &position).await.map_err(unconfirmed)? {
            return Err(Restorable::Broken(format!("{} lacks its last commits", changes::TABLE)));
        }
        if self.state.borrow().checked.is_none() {
            // The other loops of a new warehouse may not have created the ledger yet.
            Ledger::open(changes).await.map_err(classify)?;
        }
        let (_, ledger_files) = open_complete(changes, late::TABLE).await?;
        Ok([files, ledger_files])
    }
}

/// Opens a table from its files alone, and fails if a live one is missing or differs in size from
/// the log's record. Also returns the number of listed files.
async fn open_complete(changes: &Table, name: &'static str) -> Result<(Table, usize), Restorable> {
    // A table can have millions of files, so only the hashes of their paths and sizes are kept.
    let hash = |path: &str, size: u64| xxh3_64_with_seed(path.as_bytes(), size);
    let listed = changes.storage().list(Some(&Path::from(name)));
    let listed = listed.map_ok(|file| hash(file.location.as_ref(), file.size));
    let listed: HashSet<u64> = listed.try_collect().await.map_err(classify)?;
    let count = listed.len();
    let unlisted = Scope::files_by_size(move |path, size| {
        !listed.contains(&hash(&format!("{name}/{path}"), size.cast_unsigned()))
    });
    let table = changes.sibling(name, unlisted).await.map_err(classify)?;
    // These may have been committed after the listing.
    for file in table.snapshot().files.values() {
        let path = table.path_of(file);
        let size = table.storage().head(&path).await.map_err(classify)?.size;
        if size.cast_signed() != file.size {
            let fault = format!("{path} has {size} bytes instead of {}", file.size);
            return Err(Restorable::Broken(fault));
        }
    }
    Ok((table, count))
}

fn unconfirmed(error: impl Into<anyhow::Error>) -> Restorable {
    Restorable::Unconfirmed(Some(format!("cannot check the tables: {:#}", error.into())))
}

/// Tells damage from storage that is unavailable.
fn classify(error: impl Into<WarehouseError>) -> Restorable {
    let error = error.into();
    match error {
        WarehouseError::Storage(object_store::Error::NotFound { path, .. }) => {
            Restorable::Broken(format!("{path} is missing"))
        }
        WarehouseError::Missing { table } => Restorable::Broken(format!("{table} is missing")),
        WarehouseError::Log {
            source: LogError::Gap { .. } | LogError::Malformed { .. }, ..
        } => Restorable::Broken(error.to_string()),
        error => unconfirmed(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::Reason;
    use crate::fixtures;

    #[tokio::test]
    async fn a_missing_or_truncated_data_file_or_commit_is_damage_until_it_is_put_back() {
        let mut table = fixtures::table().await;
        fixtures::append(&mut table, vec![fixtures::row("A", 1, Reason::Resync, None)]).await;
        let data = table.path_of(table.files().next().unwrap().1);
        let commit = Path::from(format!("{}/_delta_log/{:020}.json", changes::TABLE, 0));
        for path in [data, commit] {
            table.storage().rename(&path, &"aside".into()).await.unwrap();
            let fault = open_complete(&table, changes::TABLE).await.unwrap_err();
            assert!(matches!(fault, Restorable::Broken(_)), "{fault:?}");
            let whole = table.storage().get(&"aside".into()).await.unwrap().bytes().await.unwrap();
            for length in [0, 1, whole.len() - 2] {
                table.storage().put(&path, whole.slice(..length).into()).await.unwrap();
                let fault = open_complete(&table, changes::TABLE).await.unwrap_err();
                assert!(matches!(fault, Restorable::Broken(_)), "{fault:?}");
            }
            table.storage().rename(&"aside".into(), &path).await.unwrap();
            let (opened, _) = open_complete(&table, changes::TABLE).await.unwrap();
            assert_eq!(opened.files().count(), 0, "listed files need no request of their own");
        }
    }

    #[test]
    fn only_checked_tables_off_the_host_have_a_time_and_it_outlasts_the_store() {
        assert_eq!(Survival::new(false).restorable(), Restorable::Absent);
        let survival = Survival::new(true);
        let share = Share { slots: vec![ranges::ALL], lag_seconds: Some(2), ..Share::default() };
        survival.observe(&share, TimeMs(10_000));
        assert_eq!(survival.restorable(), Restorable::Unconfirmed(None));
        survival.state.send_modify(|state| state.checked = Some(Ok(())));
        survival.observe(&Share::default(), TimeMs(20_000));
        assert_eq!(survival.restorable(), Restorable::Until(TimeMs(7_000)));
        survival.observe(&Share { has_peers: true, ..Share::default() }, TimeMs(30_000));
        assert_eq!(survival.restorable(), Restorable::Delegated);
    }
}
