//! Prints the result of a reconciliation, and derives the exit status from it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use platbook_program::output;
use platbook_program::output::Format;
use platbook_program::screen::counted;
use serde::Serialize;

use super::compare::Comparison;
use super::run::ReconcileArgs;
use super::sides::CopyCounts;
use crate::load::Loaded;

/// The result of `--apply`.
pub(super) struct Repaired {
    pub(super) loaded: Loaded,
    /// The undo file, if there was anything to change.
    pub(super) undo: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    equal: u64,
    missing: u64,
    extra: u64,
    different: u64,
    unreadable: u64,
    /// The counts that appear only if they are not zero.
    #[serde(flatten)]
    others: BTreeMap<&'static str, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repaired: Option<Outcomes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    undo: Option<String>,
}

#[derive(Serialize)]
struct Outcomes {
    applied: u64,
    unchanged: u64,
    stale: u64,
    duplicate: u64,
    suspect: u64,
    rejected: usize,
}

/// Explains which listings are left alone, and how to change that.
pub(super) fn notes(comparison: &Comparison) -> Vec<String> {
    let Comparison { outside, conflicts, partial, narrower, stored_twice, findings, .. } =
        comparison;
    let mut notes = Vec::from_iter(findings.gap.iter().map(|gap| format!("warning: {gap}")));
    for (facet, listings) in outside {
        let (count, examples, name) = (listings.count, listings.examples(), facet.name());
        notes.push(if facet.is_source() {
            format!("{count} listings with another {name} {examples} are not compared")
        } else {
            format!(
                "{count} listings {examples} are kept because the copy does not cover their \
                 {name}; if the provider has removed them, pass --complete"
            )
        });
    }
    if conflicts.count > 0 {
        notes.push(format!(
            "warning: {} records {} have the key of another home and are not written; give each \
             MLS its own id_prefix in a --mapping file, or pass --overwrite",
            conflicts.count,
            conflicts.examples()
        ));
    }
    if partial.count > 0 {
        notes.push(format!(
            "warning: {} records {} lack fields that the stored listings have and are not \
             written; use complete records, or pass --overwrite to discard those fields",
            partial.count,
            partial.examples()
        ));
    }
    if narrower.count > 0 {
        notes.push(format!(
            "warning: {} records {} lack columns that the stored listings have; a repair discards \
             those values",
            narrower.count,
            narrower.examples()
        ));
    }
    if stored_twice.count > 0 {
        notes.push(format!(
            "warning: {} listings {} were read in several ZIPs; unless they have just moved, run \
             `platbook cluster verify`, and then reconcile with --apply, which sends them again",
            stored_twice.count,
            stored_twice.examples()
        ));
    }
    notes
}

/// Writes the counts to standard output.
pub(super) fn print(
    format: Format,
    copy: &CopyCounts,
    comparison: &Comparison,
    repaired: Option<&Repaired>,
) -> anyhow::Result<()> {
    let outside: u64 = comparison.outside.values().map(|listings| listings.count).sum();
    let mut others = copy.warnings.clone();
    others.extend([
        ("keys_only", copy.keys),
        ("other_sources", comparison.unprefixed + outside - comparison.not_covered()),
        ("not_covered", comparison.not_covered()),
        ("conflicts", comparison.conflicts.count),
        ("partial", comparison.partial.count),
    ]);
    others.retain(|_, count| *count > 0);
    let report = serde_json::to_value(Report {
        equal: comparison.equal,
        missing: comparison.missing,
        extra: comparison.extra.count,
        different: comparison.different,
        unreadable: comparison.unreadable,
        others,
        repaired: repaired.map(|Repaired { loaded: Loaded { counts, rejected, .. }, .. }| {
            Outcomes {
                applied: counts.applied,
                unchanged: counts.unchanged,
                stale: counts.stale,
                duplicate: counts.duplicate,
                suspect: counts.suspect,
                rejected: rejected.len(),
            }
        }),
        undo: repaired.and_then(|repaired| Some(repaired.undo.as_ref()?.display().to_string())),
    })?;
    match format {
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?),
        Format::Ndjson => output::line(&report.to_string()),
        Format::Table => {
            let mut rows = report.as_object().into_iter().flatten();
            rows.try_for_each(|(name, value)| output::line(&format!("{name:12} {value}")))
        }
    }
}

/// Fails if the store may still differ from the copy.
pub(super) fn verdict(
    args: &ReconcileArgs,
    comparison: &Comparison,
    repaired: Option<&Repaired>,
) -> anyhow::Result<()> {
    let Comparison { unreadable, lost, .. } = *comparison;
    let untouched = if args.apply && repaired.is_none() { ", so nothing was repaired" } else { "" };
    let lines = counted(unreadable, "line", "lines");
    ensure!(unreadable == 0, "{lines} could not be read{untouched}; the reasons are above");
    let Some(Repaired { loaded, .. }) = repaired else {
        let differences = comparison.missing + comparison.deletes(args) + comparison.different;
        ensure!(differences == 0, counted(differences, "listing differs", "listings differ"));
        return Ok(());
    };
    ensure!(lost == 0, "cannot restore {lost} missing listings: the copy contains only their keys");
    // A partial record with the stored listing's time confirms that the listing is up to date.
    let withheld =
        comparison.conflicts.count + comparison.partial.count - comparison.partial_but_current;
    ensure!(
        withheld == 0,
        "{withheld} listings were not repaired: their records are partial or describe other homes"
    );
    let failed = loaded.counts.suspect + loaded.rejected.len() as u64;
    ensure!(failed == 0, "{failed} repairs failed: see `platbook suspects`");
    Ok(())
}
