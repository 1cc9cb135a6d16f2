//! `platbook warehouse repair`: corrects two kinds of damage that release `2d7497f` could cause,
//! and adds the [null counts](crate::null_counts) that releases before 0.5.0 did not write.
//!
//! **False deletions.** When that release resynchronized a shard that had been split, it recorded
//! the listings that the split had moved to the new shard as deleted. Its deletions can be
//! recognized: they have the reason `resync`, a shard and no sequence number. One is false if
//!
//! - the store has a version of the listing that predates the deletion, or
//! - a newer shard reported such a version, and the table has a later row that takes over from it.
//!
//! A deletion that is a listing's last row therefore stays unless the store has the listing. A
//! repair never revives a listing that was really deleted afterwards.
//!
//! **Wrong statistics.** Compacting files that another engine had reordered recorded ZIP bounds
//! that were too narrow, so readers skipped matching files.
//!
//! Each affected file is replaced in one commit, and the evidence above is never removed. An
//! interrupted repair can therefore be run again.

use std::collections::{BTreeSet, HashMap};

use platbook_client::changes::Event;
use platbook_client::{Client, ClientFlags};
use platbook_delta::action::Add;
use platbook_program::output;
use platbook_protocol::{Revision, TimeMs};
use platbook_server::Clock;
use platbook_storage::Location;
use serde::Serialize;
use serde_json::Value;

use crate::changes::{self, Op, Reason, Row};
use crate::derive::{Mode, derive};
use crate::error::WarehouseError;
use crate::month::Month;
use crate::null_counts;
use crate::rewrite::remove_rows;
use crate::stored::{StoredRow, key, visit, visit_file};
use crate::table::{Committed, Table};

/// A pass stops adding files once it holds this many listings, which bounds its memory use.
const PASS_LISTINGS: usize = 2_000_000;
/// How long the store may be unreachable before the repair fails.
const STORE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Arguments of `platbook warehouse repair`.
#[derive(Debug, clap::Args)]
pub struct RepairArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Report the damage without changing the tables
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Default, Serialize)]
struct Report {
    dry_run: bool,
    false_deletions: usize,
    wrong_statistics: usize,
    /// The files that were rewritten for those two reasons.
    files: usize,
    /// The files whose statistics lacked a `nullCount`.
    missing_null_counts: usize,
}

/// Repairs `listing_changes`, rebuilds the affected ZIPs of the derived tables and prints a
/// report.
///
/// # Errors
///
/// Fails if the tables or the store are unavailable. Files that were already repaired stay so.
pub async fn run(args: RepairArgs) -> anyhow::Result<()> {
    let storage = args.at.open()?;
    let clock = Clock::system();
    let client = args.client.connect()?;
    let mut table = Table::open(storage.clone(), changes::TABLE, clock.clone()).await?;
    let mut report = Report { dry_run: args.dry_run, ..Report::default() };
    let mut inspected = BTreeSet::new();
    // Concurrent compaction can move damaged rows into new files, which the next pass inspects.
    loop {
        let mut pass = Pass::collect(&table, &mut inspected).await?;
        if pass.files.is_empty() {
            break;
        }
        if !pass.suspects.is_empty() {
            visit(&table, |row| pass.observe_row(&row)).await?;
            pass.read_store(&client).await?;
        }
        pass.apply(&mut table, &mut report).await?;
    }
    if !args.dry_run {
        // This also completes an earlier repair that was interrupted after its last commit.
        derive(storage, &clock, Mode::Incremental).await?;
    }
    // This comes last, because the counts make other engines trust the bounds.
    report.missing_null_counts = null_counts::add_all(&table, args.dry_run).await?;
    output::line(&serde_json::to_string(&report)?)
}

/// A deletion that may be false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Suspect {
    shard: u32,
    revision: u64,
    recorded_at: TimeMs,
}

impl Suspect {
    fn of(row: &StoredRow<'_>) -> Option<Suspect> {
        let is_suspect = row.reason == Reason::Resync.name() && row.seq.is_none();
        let shard = row.shard.filter(|_| is_suspect)?;
        Some(Suspect { shard, revision: row.revision, recorded_at: row.changed_at })
    }

    /// Returns whether `revision` is the deleted version, or a later one from before the deletion.
    fn is_contradicted_by(&self, revision: u64) -> bool {
        revision + 1 == self.revision
            || (revision >= self.revision && Revision(revision).time() <= self.recorded_at)
    }
}

/// The evidence against a [`Suspect`].
#[derive(Clone, Copy, Debug, Default)]
struct Evidence {
    in_store: bool,
    in_newer_shard: bool,
    has_successor: bool,
}

/// A file that contains suspects or has wrong statistics.
struct Candidate {
    month: Option<Month>,
    file: Add,
    has_wrong_statistics: bool,
}

/// The files that are checked with one scan of the table and the store.
#[derive(Default)]
struct Pass {
    files: Vec<Candidate>,
    suspects: HashMap<u128, Vec<(Suspect, Evidence)>>,
}

impl Pass {
    async fn collect(
        table: &Table,
        inspected: &mut BTreeSet<String>,
    ) -> Result<Pass, WarehouseError> {
        let mut pass = Pass::default();
        for (month, file) in table.files() {
            if pass.suspects.len() >= PASS_LISTINGS {
                break;
            }
            if !inspected.insert(file.path.clone()) {
                continue;
            }
            let stats = file.stats.as_deref().unwrap_or_default();
            let stats: Value = serde_json::from_str(stats).unwrap_or_default();
            let bounds = stats["minValues"]["zip"].as_str().zip(stats["maxValues"]["zip"].as_str());
            let mut has_wrong_statistics = false;
            let mut has_suspects = false;
            visit_file(table, file, |row| {
                has_wrong_statistics |=
                    bounds.is_some_and(|(min, max)| row.zip < min || row.zip > max);
                if let Some(suspect) = Suspect::of(&row) {
                    has_suspects = true;
                    let suspects = pass.suspects.entry(key(row.zip, row.id)).or_default();
                    suspects.push((suspect, Evidence::default()));
                }
            })
            .await?;
            if has_suspects || has_wrong_statistics {
                pass.files.push(Candidate { month, file: file.clone(), has_wrong_statistics });
            }
        }
        Ok(pass)
    }

    fn observe_row(&mut self, row: &StoredRow<'_>) {
        let Some(shard) = row.shard else { return };
        let Some(suspects) = self.suspects.get_mut(&key(row.zip, row.id)) else { return };
        let is_resync = row.reason == Reason::Resync.name();
        for (suspect, evidence) in suspects {
            // A split gives the new shard a higher id than its parent.
            let is_newer_shard = shard > suspect.shard;
            evidence.in_newer_shard |=
                is_newer_shard && !is_resync && suspect.is_contradicted_by(row.revision);
            evidence.has_successor |= (row.revision, shard) > (suspect.revision, suspect.shard);
        }
    }

    fn observe_listing(&mut self, key: u128, revision: u64) {
        for (suspect, evidence) in self.suspects.get_mut(&key).into_iter().flatten() {
            evidence.in_store |= suspect.is_contradicted_by(revision);
        }
    }

    async fn read_store(&mut self, client: &Client) -> anyhow::Result<()> {
        let changes = client.changes().without_bodies().until_now();
        let mut changes = changes.give_up_after(STORE_TIMEOUT).follow()?;
        while let Some(event) = changes.try_next().await? {
            let Event::Change(change) = event else { continue };
            if let Row { zip, id, revision, op: Op::Upsert(_), .. } = Row::of(&change) {
                self.observe_listing(key(zip, id), revision);
            }
        }
        Ok(())
    }

    fn is_false_deletion(&self, row: &StoredRow<'_>) -> bool {
        let Some(deletion) = Suspect::of(row) else { return false };
        let mut suspects = self.suspects.get(&key(row.zip, row.id)).into_iter().flatten();
        suspects.any(|(suspect, evidence)| {
            *suspect == deletion
                && (evidence.in_store || (evidence.in_newer_shard && evidence.has_successor))
        })
    }

    async fn apply(&self, table: &mut Table, report: &mut Report) -> Result<(), WarehouseError> {
        for Candidate { month, file, has_wrong_statistics } in &self.files {
            let is_false = |row: &StoredRow<'_>| self.is_false_deletion(row);
            let mut deletions = 0;
            visit_file(table, file, |row| deletions += usize::from(is_false(&row))).await?;
            if deletions == 0 && !has_wrong_statistics {
                continue;
            }
            if report.dry_run
                || remove_rows(table, *month, file, is_false).await? == Committed::Done
            {
                report.false_deletions += deletions;
                report.wrong_statistics += usize::from(*has_wrong_statistics);
                report.files += 1;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use platbook_delta::action::Action;

    use super::*;
    use crate::fixtures::{append, row, rows, table};

    /// Repairs the table against a store that has the first version of the listing `live`.
    async fn repair(table: &mut Table, dry_run: bool) -> Report {
        let mut report = Report { dry_run, ..Report::default() };
        let mut pass = Pass::collect(table, &mut BTreeSet::new()).await.unwrap();
        visit(table, |row| pass.observe_row(&row)).await.unwrap();
        pass.observe_listing(key("98103", "live"), Revision::at(TimeMs(10)).0);
        pass.apply(table, &mut report).await.unwrap();
        report
    }

    fn deletion(id: &str, shard: u32) -> Row<'_> {
        let revision = Revision::at(TimeMs(10)).0 + 1;
        Row { op: Op::Delete, revision, ..row(id, 50, Reason::Resync, Some(shard)) }
    }

    #[tokio::test]
    async fn only_deletions_that_are_provably_false_are_removed() {
        let mut table = table().await;
        for id in ["live", "updated", "deleted", "relisted", "deleted-later", "twice"] {
            append(&mut table, vec![row(id, 10, Reason::Feed, Some(1)), deletion(id, 1)]).await;
        }
        let of_new_shard = vec![
            row("updated", 20, Reason::Feed, Some(2)),
            row("relisted", 60, Reason::Feed, Some(2)),
            row("deleted-later", 10, Reason::State, Some(2)),
            row("twice", 10, Reason::State, Some(2)),
            deletion("twice", 2),
        ];
        append(&mut table, of_new_shard).await;
        let version = table.snapshot().version;
        assert_eq!(repair(&mut table, true).await.false_deletions, 3);
        assert_eq!(table.snapshot().version, version);
        assert_eq!(repair(&mut table, false).await.false_deletions, 3);
        let rows = rows(&table).await;
        let kept: Vec<&str> = rows.iter().filter_map(|row| row.strip_suffix(" resync")).collect();
        assert_eq!(kept, ["deleted", "deleted-later", "relisted", "twice"]);
        assert_eq!(repair(&mut table, false).await.files, 0);
    }

    #[tokio::test]
    async fn zip_bounds_that_exclude_a_row_are_corrected() {
        let mut table = table().await;
        append(&mut table, vec![row("a", 10, Reason::Feed, Some(1))]).await;
        let mut file = table.files().next().unwrap().1.clone();
        file.stats = file.stats.map(|stats| stats.replace("98103", "10001"));
        table.commit("WRITE", &[Action::Add(file)], |_| true).await.unwrap();
        assert_eq!(repair(&mut table, false).await.wrong_statistics, 1);
        assert_eq!(repair(&mut table, false).await.files, 0);
        assert_eq!(rows(&table).await, ["a feed"]);
    }
}
