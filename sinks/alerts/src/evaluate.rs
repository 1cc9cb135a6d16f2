//! Replaces due transitions with notifications.
//!
//! A batch of transitions usually becomes notifications in one transaction. A batch that matches
//! many searches takes several: the first moves the batch from the queue into the metadata, and
//! each records how far the scan of the searches has come. Memory therefore does not depend on the
//! number of matches, and a crash neither repeats nor skips one.

use std::collections::HashMap;

use platbook_runtime::SinkError;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::keywords::Text;
use crate::matching::{Candidate, Cursor, PAGE_PAIRS, Scan};
use crate::notification::{Comparison, Versions};
use crate::profile::Profile;
use crate::state::notifications::Match;
use crate::state::transitions::{DUE_MAX, Step};
use crate::state::{Result, StateError};
use crate::transition::Transition;

/// An email waits for `--wait` divided by this, so that listings published together share an email.
pub(crate) const GROUPING_DIVISOR: u64 = 15;
/// The metadata key of a batch whose evaluation is incomplete.
const BATCH: &str = "evaluation";
/// The metadata key of the position within that batch.
const CURSOR: &str = "evaluation_cursor";

/// Evaluates all transitions that are due and whose changes precede `resolved`.
pub(crate) async fn run(
    app: &App,
    resolved: u64,
    stop: &CancellationToken,
) -> std::result::Result<(), SinkError> {
    if let Some(cursor) = app.database.metadata::<Cursor>(CURSOR).await? {
        let batch: Vec<_> = app.database.metadata(BATCH).await?.unwrap_or_default();
        evaluate(app, &batch, Some(cursor), stop).await?;
    }
    while !stop.is_cancelled() {
        let mut batch = app.database.due_transitions(app.clock.wall().0, resolved).await?;
        for (id, transition) in &mut batch {
            // A transition that was queued in format 1 has only summaries.
            if transition.current.is_none() && transition.after.1.is_some() {
                let stored = app.client.get(id.as_str()).await.map_err(SinkError::transient)?;
                transition.current = stored
                    .map(|stored| Profile::new(stored.zip, &platbook_listing::read(stored.body())));
            }
        }
        if !batch.is_empty() {
            evaluate(app, &batch, None, stop).await?;
        }
        if batch.len() < DUE_MAX {
            break;
        }
    }
    Ok(())
}

/// Evaluates a batch from the queue, or continues the stored one at `resume`.
async fn evaluate(
    app: &App,
    batch: &[(String, Transition)],
    resume: Option<Cursor>,
    stop: &CancellationToken,
) -> Result<()> {
    let (ids, versions): (Vec<&String>, Vec<Versions>) =
        batch.iter().filter_map(|(id, transition)| Some((id, Versions::new(transition)?))).unzip();
    let comparisons: Vec<Comparison<'_>> = versions.iter().map(Versions::compare).collect();
    let listings = comparisons.iter().map(|one| (one.after.0, &one.after.1)).collect();
    let mut scan = Scan::new(listings, resume.unwrap_or_default()).with_ids(ids.iter().copied());
    let mut is_stored = resume.is_some();
    loop {
        let mut matches = Vec::new();
        while scan.cursor().is_some() && matches.len() < PAGE_PAIRS && !stop.is_cancelled() {
            for Candidate { search, saved, filter, listings } in
                scan.next_page(&app.database).await?
            {
                for at in listings {
                    let mut events = comparisons[at].events(&filter).into_iter();
                    if let Some(notification) = events.find(|one| saved.events.contains(&one.kind))
                    {
                        let listing = ids[at].clone();
                        matches.push(Match { search, saved: saved.clone(), listing, notification });
                    }
                }
            }
        }
        drop_without_keywords(app, &mut matches).await;
        let due = app.clock.wall().0 + app.wait_ms / GROUPING_DIVISOR;
        app.database.notify(matches, step(batch, is_stored, scan.cursor())?, due).await?;
        is_stored = true;
        if scan.cursor().is_none() || stop.is_cancelled() {
            return Ok(());
        }
    }
}

/// Keeps listings that lack a search's keywords from filling its queue. Profiles have no text, so
/// this reads the store. If that fails, the matches stay, and are checked when they are rendered.
async fn drop_without_keywords(app: &App, matches: &mut Vec<Match>) {
    const READ_MAX: usize = 100;
    let with_keywords = matches.iter().filter(|one| !one.saved.refinements.keywords.is_empty());
    let mut ids: Vec<String> = with_keywords.map(|one| one.listing.clone()).collect();
    ids.sort_unstable();
    ids.dedup();
    for ids in ids.chunks(READ_MAX) {
        let Ok(found) = app.client.compare(ids.iter().map(String::as_str)).await else { return };
        let texts = ids.iter().zip(found).filter_map(|(id, stored)| {
            Some((id, Text::of(&platbook_listing::read(stored?.body()))))
        });
        let texts: HashMap<_, _> = texts.collect();
        matches.retain(|Match { listing, saved, .. }| {
            texts.get(listing).is_none_or(|text| text.has_all(&saved.refinements.keywords))
        });
    }
}

/// Returns the changes that record an evaluation up to `cursor`.
fn step(batch: &[(String, Transition)], is_stored: bool, cursor: Option<Cursor>) -> Result<Step> {
    let mut step = Step::default();
    if !is_stored {
        step.evaluated = batch.iter().map(|(id, _)| id.clone()).collect();
    }
    match cursor {
        Some(cursor) => {
            step.metadata.push((CURSOR, Some(serde_json::to_string(&cursor)?)));
            if !is_stored {
                step.metadata.push((BATCH, Some(serde_json::to_string(batch)?)));
            }
        }
        None if is_stored => step.metadata = vec![(CURSOR, None), (BATCH, None)],
        None => {}
    }
    Ok(step)
}

impl From<StateError> for SinkError {
    fn from(error: StateError) -> SinkError {
        if error.is_transient() { SinkError::transient(error) } else { SinkError::fatal(error) }
    }
}
