//! Requires confirmation before a repair deletes many listings.

use std::io::{IsTerminal, Write};

use anyhow::{Context, ensure};
use platbook_program::max_deletes::{MaxDeletes, is_allowed};

/// Asks for confirmation on a terminal, and fails elsewhere, if a repair would delete too much.
/// `examples` are some of the listings to delete.
pub(super) fn check(
    deletes: u64,
    stored: u64,
    limit: Option<MaxDeletes>,
    examples: &[String],
) -> anyhow::Result<()> {
    if is_allowed(deletes, stored, limit) {
        return Ok(());
    }
    let summary = format!(
        "the copy lacks {deletes} of the store's {stored} listings ({}, ...), and --apply would \
         delete them",
        examples.join(", ")
    );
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
