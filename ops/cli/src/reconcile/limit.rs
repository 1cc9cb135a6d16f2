//! Requires confirmation before a repair deletes many listings.

use std::io::{IsTerminal, Write};

use anyhow::{Context, ensure};
use platbook_program::max_deletes::{MaxDeletes, is_allowed};

use super::compare::Comparison;
use super::run::ReconcileArgs;

/// A copy that leaves out whole groups may delete one in this many of the other listings.
const FRAGMENT_PARTS: u64 = 5;

/// The listings that a copy would remove, and the signs that it is incomplete.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Removal {
    pub(crate) count: u64,
    /// The stored listings that the copy covers, including those.
    pub(crate) stored: u64,
    /// The size of a page or file that could be missing unnoticed.
    pub(crate) unverified_part: Option<u64>,
    /// Whether the copy leaves out whole groups of its source's listings.
    pub(crate) has_uncovered: bool,
}

impl Removal {
    /// Returns `Some` if the removal needs a confirmation. The text continues a sentence about its
    /// size, and may be empty.
    pub(crate) fn doubt(&self, limit: Option<MaxDeletes>, is_complete: bool) -> Option<String> {
        let Removal { count, stored, unverified_part, has_uncovered } = *self;
        // Opaque links do not reveal a missing page, but its listings do. A tenth may be new.
        let is_a_page = |size: &u64| *size > 1 && count * 10 >= size * 9;
        let page = unverified_part.filter(is_a_page).filter(|_| limit.is_none() && !is_complete);
        // In a fragment of a copy, groups are absent by chance and would hide how short it is.
        let is_fragment = has_uncovered && count * FRAGMENT_PARTS > stored;
        let is_doubtful = page.is_some() || is_fragment && limit.is_none();
        let hint = page.map(|size| format!(", as if a page or file of {size} were missing"));
        (is_doubtful || !is_allowed(count, stored, limit)).then(|| hint.unwrap_or_default())
    }
}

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
