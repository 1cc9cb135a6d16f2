//! Stops a load whose input is older than the store.
//!
//! The evidence may be at the end of a file, so files are compared in full before the first write,
//! and ahead of the checkpoint, whose existence thus shows that the load may proceed. A pipe can be
//! read only once, and is judged batch by batch.

use std::io::{IsTerminal, Write};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use platbook_program::output;
use platbook_program::screen::Screen;
use platbook_protocol::TimeMs;
use platbook_source::Keys;
use platbook_source::source::{OnContradiction, collect_findings};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::args::LoadArgs;
use super::guard::Guard;
use super::read::{Plan, ReadResult};
use super::run::now;
use super::stored::Stored;

const PROGRESS_RECORDS: u64 = 50_000;

pub(super) const REMEDY: &str = "to load it anyway, pass --allow-older";

/// Compares files with the store, and asks for a confirmation if they are older.
///
/// # Errors
///
/// Fails if they are older and the load is not confirmed, or if the store cannot be read.
pub(super) async fn check_ahead(
    args: &LoadArgs,
    plan: &Plan,
    stored: &Arc<Stored>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let evidence = stop.run_until_cancelled(compare(args, plan, stored)).await;
    let Some(evidence) = evidence.context("load interrupted; nothing was stored")?? else {
        return Ok(());
    };
    if args.for_console {
        // The console returns to its review, and asks for the confirmation there.
        output::line(&json!({"refused": true}).to_string())?;
        bail!("nothing was stored: {evidence}");
    }
    let Some(response) = ask(&format!("{evidence}. To load it anyway, type yes"), stop).await?
    else {
        bail!("nothing was stored: {evidence}; {REMEDY}");
    };
    ensure!(response.eq_ignore_ascii_case("yes"), "nothing was stored: the load was not confirmed");
    Ok(())
}

/// Returns the response to a question, which is empty after an interruption, or `None` without a
/// terminal.
pub(super) async fn ask(
    question: &str,
    stop: &CancellationToken,
) -> anyhow::Result<Option<String>> {
    if !(std::io::stdin().is_terminal() && std::io::stderr().is_terminal()) {
        return Ok(None);
    }
    write!(std::io::stderr(), "warning: {question}: ")?;
    // A read of the terminal cannot be cancelled, and the runtime would wait for its own threads.
    let (sender, response) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(std::io::stdin().lines().next()));
    let response = stop.run_until_cancelled(response).await.and_then(|line| line.ok()??.ok());
    Ok(Some(response.unwrap_or_default().trim().to_string()))
}

/// Starts to compare the files with the store, in a pass that neither writes nor reports.
pub(super) fn start_comparison(
    args: &LoadArgs,
    plan: &Plan,
    stored: &Arc<Stored>,
    sent: TimeMs,
) -> anyhow::Result<(Guard, ReadResult)> {
    let mut input = args.input.clone();
    // The load reads the files too, and reports on them. It stops at the same record as this.
    collect_findings(&mut input.source, OnContradiction::Stop);
    let records = input.records(&args.files, Keys::Required, Arc::default())?.quietly();
    args.start(records, plan.clone(), Some(stored.clone()), sent)
}

/// Returns the evidence that the files are older than the store, if they are.
async fn compare(
    args: &LoadArgs,
    plan: &Plan,
    stored: &Arc<Stored>,
) -> anyhow::Result<Option<String>> {
    if stored.is_empty_for(&args.files).await {
        return Ok(None);
    }
    let (mut guard, _ended) = start_comparison(args, plan, stored, now())?;
    let mut screen = Screen::new();
    let mut count = 0;
    while let Some(checked) = guard.try_next().await? {
        // An undo file is not compared, and neither is anything if the identity may not read.
        if !guard.is_comparing() {
            break;
        }
        count += (checked.batch.count() + checked.superseded) as u64;
        if count >= PROGRESS_RECORDS && !args.for_console {
            screen.progress(count, 0, &format!("{count} records compared with the store"));
        }
    }
    screen.end();
    let counts = guard.counts();
    Ok(counts.is_older().then(|| counts.evidence()))
}
