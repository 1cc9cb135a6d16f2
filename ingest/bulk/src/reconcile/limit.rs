//! Requires confirmation before a repair deletes many listings.

use std::io::{IsTerminal, Write};

use anyhow::{Context, ensure};

use super::compare::Comparison;
use super::run::ReconcileArgs;
use crate::removal::Removal;

/// Describes the deletes of a repair if they need a confirmation.
pub(super) fn excess(args: &ReconcileArgs, comparison: &Comparison) -> Option<String> {
    let deletes = comparison.deletes(args);
    let stored = comparison.equal + comparison.different + comparison.extra.count;
    let removal = Removal {
        count: deletes,
        stored,
        unverified_part: comparison.findings.unverified_part,
        has_uncovered: comparison.not_covered() > 0,
    };
    let hint = removal.doubt(args.max_deletes, args.complete)?;
    Some(format!(
        "the copy lacks {deletes} of its source's {stored} listings {}{hint}, and --apply would \
         delete them",
        comparison.extra.examples()
    ))
}

/// Asks for confirmation on a terminal, and fails elsewhere, if a repair would delete too much.
pub(super) fn check(args: &ReconcileArgs, comparison: &Comparison) -> anyhow::Result<()> {
    let Some(summary) = excess(args, comparison) else { return Ok(()) };
    let deletes = comparison.deletes(args);
    let mut stderr = std::io::stderr();
    if std::io::stdin().is_terminal() && stderr.is_terminal() {
        write!(stderr, "{summary}. If the copy is complete, type {deletes} to delete them: ")?;
        stderr.flush()?;
        let mut response = String::new();
        std::io::stdin().read_line(&mut response).context("reading the confirmation")?;
        ensure!(
            response.trim() == deletes.to_string(),
            "nothing was changed: the deletes were not confirmed"
        );
        return Ok(());
    }
    anyhow::bail!(
        "nothing was changed: {summary}. If the copy is complete, pass --max-deletes {deletes}"
    )
}
