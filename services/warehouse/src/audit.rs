//! Detects commits of `listing_changes` that another writer has overwritten.
//!
//! Some engines check that a version is free and then write it unconditionally. Every Platbook
//! commit therefore counts itself, and a lost one leaves a jump in the count. The commits are read
//! again until one of Platbook's checkpoints includes them, after which losing one loses no rows.

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use platbook_delta::action::{Action, Domain, Transaction};
use platbook_delta::error::LogError;
use platbook_delta::snapshot::Snapshot;

use crate::error::WarehouseError;
use crate::table::Table;

/// Transaction key for the number of Platbook's commits.
const COMMITS: &str = "platbook.commits";
/// Transaction key for the latest version that has added or removed rows.
const CHANGED: &str = "platbook.changed";
/// Domain key for the version that revealed the latest loss.
const OVERWRITTEN: &str = "platbook.overwritten";
/// The operation that announces a loss.
pub(crate) const RECOVER: &str = "RECOVER";
/// The file with the version up to which the log needs no further audit, and the count there.
const AUDITED: &str = "listing_changes/_platbook_audited";

pub(crate) fn count(table: &Snapshot) -> i64 {
    table.transactions.get(COMMITS).map_or(0, |commits| commits.version)
}

pub(crate) fn last_change(table: &Snapshot) -> u64 {
    table.transactions.get(CHANGED).map_or(0, |changed| changed.version as u64)
}

pub(crate) fn last_loss(table: &Snapshot) -> Option<u64> {
    table.domains.get(OVERWRITTEN)?.parse().ok()
}

/// Returns the actions that accompany `actions` in the commit that follows `table`.
pub(crate) fn stamps(table: &Snapshot, actions: &[Action]) -> Vec<Action> {
    let stamp = |key: &str, version| {
        Action::Txn(Transaction { app_id: key.to_string(), version, last_updated: None })
    };
    let changes_rows = actions.iter().any(|action| match action {
        Action::Add(file) => file.data_change,
        Action::Remove(file) => file.data_change,
        _ => false,
    });
    let mut stamps = vec![stamp(COMMITS, count(table) + 1)];
    stamps.extend(changes_rows.then(|| stamp(CHANGED, table.version as i64 + 1)));
    stamps
}

/// Moves `count` past a commit. Returns `false` if a commit before this one is missing.
pub(crate) fn continues(count: &mut Option<i64>, actions: &[Action]) -> bool {
    let found = actions.iter().find_map(|action| match action {
        Action::Txn(commits) if commits.app_id == COMMITS => Some(commits.version),
        _ => None,
    });
    found.is_none_or(|found| count.replace(found).is_none_or(|before| found <= before + 1))
}

/// Returns the first version after a lost commit, unless [`record`] has dealt with it.
/// `checkpoint` is the version of a checkpoint that was written before this call.
pub(crate) async fn find_loss(
    changes: &Table,
    checkpoint: Option<u64>,
) -> Result<Option<u64>, WarehouseError> {
    let path = Path::from(AUDITED);
    let saved: Option<(u64, Option<i64>)> = match changes.storage().get(&path).await {
        Err(object_store::Error::NotFound { .. }) => None,
        file => serde_json::from_slice(&file?.bytes().await?).ok(),
    };
    // A later position is the remainder of a log that was rolled back.
    let (from, mut count) = match saved.filter(|saved| saved.0 <= changes.snapshot().version) {
        Some(saved) => saved,
        None => start(changes).await?,
    };
    let mut audited = (from, count);
    let mut loss = None;
    let failed = |error| changes.log_error(error);
    let mut commits = changes.log().commits_from(from + 1).await.map_err(failed)?;
    loop {
        let (version, actions) = match commits.try_next().await {
            Ok(Some(commit)) => commit,
            Ok(None) => break,
            // Expired commits cannot be checked.
            Err(LogError::Gap { .. }) => {
                audited = start(changes).await?;
                break;
            }
            Err(error) => return Err(failed(error)),
        };
        if !continues(&mut count, &actions) && Some(version) > last_loss(changes.snapshot()) {
            loss = Some(version);
        }
        if loss.is_none() && Some(version) == checkpoint {
            audited = (version, count);
        }
    }
    if saved != Some(audited) {
        changes.storage().put(&path, serde_json::json!(audited).to_string().into()).await?;
    }
    Ok(loss)
}

/// Returns the position of a first audit, which is the latest checkpoint.
async fn start(changes: &Table) -> Result<(u64, Option<i64>), WarehouseError> {
    let version = changes.last_checkpoint().await?.unwrap_or(0);
    let mut count = None;
    continues(&mut count, &changes.commit_actions(version).await?.unwrap_or_default());
    Ok((version, count))
}

/// Describes a loss for an operator.
pub(crate) fn describe(version: u64) -> String {
    format!(
        "another engine has overwritten a commit of listing_changes before version {version}; stop \
         its maintenance, or make it use conditional writes"
    )
}

/// Makes every process read the log again, and invalidates the derived tables and their index.
pub(crate) async fn announce(changes: &mut Table) -> Result<(), WarehouseError> {
    changes.commit(RECOVER, &[], |_| true).await.map(drop)
}

/// Records that a loss has been dealt with.
pub(crate) async fn record(changes: &mut Table, version: u64) -> Result<(), WarehouseError> {
    let domain =
        Domain { domain: OVERWRITTEN.into(), configuration: version.to_string(), removed: false };
    changes.commit("SET OVERWRITTEN", &[Action::DomainMetadata(domain)], |_| true).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::Reason;
    use crate::fixtures::{append, row, table};

    async fn overwrite(table: &Table, version: u64) {
        let path = format!("listing_changes/_delta_log/{version:020}.json");
        let commit = r#"{"commitInfo":{"timestamp":1,"operation":"VACUUM START"}}"#;
        table.storage().put(&path.into(), commit.into()).await.unwrap();
    }

    #[tokio::test]
    async fn a_loss_is_found_at_any_depth_and_behind_a_checkpoint() {
        for depth in [1, 2, 150] {
            let mut table = table().await;
            assert_eq!(find_loss(&table, table.checkpoint().await.unwrap()).await.unwrap(), None);
            append(&mut table, vec![row("a", 1, Reason::Feed, None)]).await;
            let lost = table.snapshot().version;
            // A foreign commit that takes a free version is no loss, and does not hide one.
            overwrite(&table, lost + 1).await;
            for _ in 0..depth {
                table.commit("WRITE", &[], |_| true).await.unwrap();
            }
            assert_eq!(find_loss(&table, None).await.unwrap(), None);
            overwrite(&table, lost).await;
            for checkpoint in [table.checkpoint().await.unwrap(), None] {
                assert_eq!(find_loss(&table, checkpoint).await.unwrap(), Some(lost + 2));
            }
            announce(&mut table.clone()).await.unwrap();
            record(&mut table.clone(), lost + 2).await.unwrap();
            table.refresh().await.unwrap();
            assert_eq!(table.files().count(), 0);
            assert_eq!(find_loss(&table, None).await.unwrap(), None);
        }
    }
}
