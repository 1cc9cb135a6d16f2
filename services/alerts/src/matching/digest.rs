//! The task that matches and renders due digests.
//!
//! A change is stored once, in the history of its listing. A batch of digests reads the histories
//! of its places, and compares them with each search's current criteria. The digests of one
//! [`District`](crate::model::index::District) are due together, so a batch reads and parses
//! each history once for many of them. The task has its own queue, so a backlog of digests does not
//! delay the rendering of instant alerts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::app::App;
use crate::database::Result;
use crate::database::digests::Period;
use crate::database::notifications::{DueSearch, Match, PENDING_MAX};
use crate::hold;
use crate::matching::evaluate;
use crate::model::history::{History, Stamped};
use crate::model::index::{Bucket, Probe, Ranges, index_entries};
use crate::model::notification::Notification;
use crate::model::rule::Rule;
use crate::render::enqueue;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// How long consecutive batches share a horizon, because taking one pauses all evaluations.
const HORIZON_LIFETIME: Duration = Duration::from_secs(5);

/// A digest that is being matched.
struct Reader {
    search: u64,
    rule: Arc<Rule>,
    ranges: Ranges,
    period: Period,
}

/// Runs until the database fails. The future can be dropped at any point without losing work.
pub(crate) async fn run(app: Arc<App>) -> Result<()> {
    loop {
        match send_due(&app).await {
            Ok(true) => {}
            Ok(false) => sleep(POLL_INTERVAL).await,
            Err(error) => app.back_off(error).await?,
        }
    }
}

/// Renders digests up to one horizon. Returns whether more may be due.
async fn send_due(app: &App) -> Result<bool> {
    // Otherwise a digest would report half of an upload, and leave the rest to the next one.
    hold::wait(app).await?;
    let started = Instant::now();
    let now = app.clock.wall().0;
    let mut known = None;
    while started.elapsed() < HORIZON_LIFETIME {
        let mut due = app.database.due_digests(now, enqueue::BATCH_MAX).await?;
        if due.is_empty() {
            return Ok(false);
        }
        let horizon = match known {
            Some(horizon) => horizon,
            None => *known.insert(app.database.horizon().await?),
        };
        for period in due.iter_mut().flat_map(|one| &mut one.period) {
            period.until = period.until.min(horizon).max(period.since);
        }
        collect(app, &mut due).await?;
        if !enqueue::complete(app, due).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn readers(due: &[DueSearch]) -> BTreeMap<Bucket, Vec<Arc<Reader>>> {
    let mut readers: BTreeMap<Bucket, Vec<Arc<Reader>>> = BTreeMap::new();
    for DueSearch { search, saved, period, .. } in due.iter().filter(|one| !one.is_suppressed) {
        let Some(((buckets, ranges), rule)) = index_entries(saved).zip(Rule::of(saved.clone()))
        else {
            continue;
        };
        let period = period.unwrap_or_default();
        let reader = Arc::new(Reader { search: *search, rule: Arc::new(rule), ranges, period });
        for bucket in buckets {
            readers.entry(bucket).or_default().push(reader.clone());
        }
    }
    readers
}

/// Finds the notifications of digests, which are sorted by search.
async fn collect(app: &App, due: &mut [DueSearch]) -> Result<()> {
    let mut renewed = Instant::now();
    for (bucket, readers) in readers(due) {
        let since = readers.iter().map(|reader| reader.period.since).min().unwrap_or_default();
        let mut page = app.database.histories(bucket, String::new(), since).await?;
        while let Some((last, _)) = page.last() {
            let mut found = Vec::new();
            for (listing, history) in &page {
                found.extend(matches(listing, history, since, &readers));
                tokio::task::coop::consume_budget().await;
            }
            evaluate::drop_by_listing(app, &mut found).await;
            evaluate::drop_outside_strategies(app, &mut found).await;
            for Match { search, listing, notification, .. } in found {
                let one = &mut due[due.partition_point(|one| one.search < search)];
                if (one.collected.len() as u64) < PENDING_MAX {
                    one.collected.insert(listing, notification);
                } else {
                    one.overflow += 1;
                }
            }
            if renewed.elapsed() >= RENEW_INTERVAL {
                app.database.renew_digests(due).await?;
                renewed = Instant::now();
            }
            page = app.database.histories(bucket, last.clone(), since).await?;
        }
    }
    Ok(())
}

/// Replays the events of a listing after `since`, as if each had been matched when it happened.
fn matches(listing: &str, history: &History, since: i64, readers: &[Arc<Reader>]) -> Vec<Match> {
    let mut found: BTreeMap<usize, Notification> = BTreeMap::new();
    for Stamped { stamp, event, .. } in history.entries.iter().filter(|one| one.stamp > since) {
        let versions = event.versions();
        let parsed = versions.compare();
        let probe = Probe::new(&parsed.after.1);
        for (at, reader) in readers.iter().enumerate() {
            if (reader.period.since + 1..=reader.period.until).contains(stamp)
                && reader.ranges.may_match(probe)
                && let Some(later) = event.notify(&parsed, &reader.rule)
            {
                found.entry(at).and_modify(|known| known.merge(later.clone())).or_insert(later);
            }
        }
    }
    let found = found.into_iter().map(|(at, notification)| Match {
        search: readers[at].search,
        rule: readers[at].rule.clone(),
        listing: listing.to_string(),
        notification,
    });
    found.collect()
}
