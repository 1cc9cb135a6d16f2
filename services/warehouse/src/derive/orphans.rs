//! Finds the listings of the deletes that found nothing in the store, which knows no ZIP for them.
//!
//! The history can have such a listing from an import, or from before a restore. It then has an
//! inferred deletion, which the replay replaces with the true one.
//!
//! A delete from before the [cutover](crate::cutover) is kept under the unknown ZIP, because the
//! import can come later. Any other is looked up once, and dropped if nothing has its ID.

use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_protocol::{SlotRange, TimeMs, Zip};

use super::{fetch, returns};
use crate::changes::{self, Reason};
use crate::cutover::{self, complete_since, imports_assumed_until};
use crate::error::WarehouseError;
use crate::late::{Ledger, Record, Records, Report};
use crate::month::Month;
use crate::progress::cluster_number;
use crate::ranges::{self, Layout, has_zip};
use crate::scan::ZipRange;
use crate::stored;
use crate::table::Table;

/// Domain key of the ledger for what the last search has covered: the number of deletes, and the
/// [assumptions](cutover::assumptions).
const SEARCHED: &str = "platbook.orphans-searched";

/// Gives the deletes from after the cutover their ZIPs, and removes those that have none.
pub(super) async fn locate(
    header: &Table,
    ledger: &Ledger,
    reports: &mut Vec<Report>,
) -> Result<(), WarehouseError> {
    let changes = header.snapshot();
    let Some(cutover) = complete_since(changes) else { return Ok(()) };
    let is_wanted = |Report { messages, .. }: &Report| {
        messages.is_orphan() && messages.withheld.iter().all(|one| one.sent >= cutover)
    };
    let ids =
        reports.iter().filter(|it| is_wanted(it)).map(|it| (it.id.clone(), Record::default()));
    let wanted: Records = ids.collect();
    let has_inferred = cutover::may_assume(changes) || cluster_number(changes) > 1;
    let found = match has_inferred && !wanted.is_empty() {
        true => returns::deleted(header, wanted).await?,
        false => Records::new(),
    };
    reports.retain_mut(|report| {
        if !is_wanted(report) {
            return true;
        }
        // The inferred deletion may still be on its way.
        let Some(record) = found.get(&report.id) else {
            return Some(report.read_at) > ledger.caught_up_at();
        };
        report.messages.zips = record.zips.iter().filter_map(|zip| Zip::try_parse(zip)).collect();
        true
    });
    Ok(())
}

/// Links the records without a ZIP, if they belong to `slots` and anything has changed.
pub(super) async fn link(
    header: &Table,
    ledger: &mut Ledger,
    slots: SlotRange,
) -> Result<(), WarehouseError> {
    let unknown = Zip::Unknown.as_str();
    if !has_zip(slots, unknown) || !cutover::may_assume(header.snapshot()) {
        return Ok(());
    }
    let mut orphans = Records::new();
    let add = |_: &str, id: &str, one: Record| orphans.entry(id.into()).or_default().merge(one);
    ledger.visit(slots, ZipRange::around([unknown].into_iter()).as_ref(), add).await?;
    let count: usize = orphans.values().map(|record| record.deletes().count()).sum();
    orphans.retain(|_, record| record.zips.len() == 1 && record.deletes().next().is_some());
    if orphans.is_empty() {
        return Ok(());
    }
    let header = header.sibling(changes::TABLE, Scope::files(|_| false)).await?;
    let searched = format!("{count}:{}", cutover::assumptions(header.snapshot()));
    let is_new = ledger.table.snapshot().domains.get(SEARCHED) != Some(&searched);
    let Some(at) = imports_assumed_until(header.snapshot()).filter(|_| is_new) else {
        return Ok(());
    };
    let linked = find(&header, at, orphans).await?;
    let files = ledger.write_records(&linked, &Layout::of(&header), true).await?;
    let actions = files.into_iter().map(Action::Add);
    let actions = actions.chain([cutover::domain(SEARCHED, Some(searched))]);
    ledger.commit(&[], actions.collect()).await.map(drop)
}

/// Returns the `orphans` whose deletion was assumed at the time `at`, with their ZIPs.
async fn find(header: &Table, at: TimeMs, mut orphans: Records) -> Result<Records, WarehouseError> {
    let month = format!("month={}/", Month::of(at));
    let scope = Scope::files(move |path| path.starts_with(&month));
    let table = header.sibling(changes::TABLE, scope).await?;
    let mut found = Records::new();
    for (_, file) in table.files().filter(|(_, file)| changes::may_span(file, at, at)) {
        let note = |row: stored::StoredRow<'_>| {
            if row.changed_at == at
                && row.reason == Reason::Resync.name()
                && orphans.contains_key(row.id)
            {
                found.entry(row.id.to_string()).or_default().zips.insert(row.zip.to_string());
            }
        };
        stored::visit_file(&table, file, note).await?;
    }
    let slots = fetch::slots(header, &found);
    let table = header.sibling(changes::TABLE, ranges::scope(&slots)).await?;
    fetch::locate(&table, &mut found).await?;
    for (id, record) in &mut found {
        // The index lacks an import until its range has had a round.
        record.since.get_or_insert(TimeMs(0));
        record.merge(orphans.remove(id).unwrap_or_default());
    }
    Ok(found)
}
