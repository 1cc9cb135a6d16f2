//! Replaces due transitions with notifications.
//!
//! One transaction moves a batch of transitions out of the queue, and usually one more replaces it
//! with notifications. A batch that matches many searches takes several steps, each of which
//! records how far the scan of the searches has come. Memory therefore does not depend on the
//! number of matches, and a crash neither repeats nor skips one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use platbook_listing::Date;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::notifications::Match;
use crate::database::replicas::CLAIM_SECONDS;
use crate::database::transitions::{Evaluation, Step};
use crate::database::{Result, StateError};
use crate::matching::relisted::Relisted;
use crate::matching::scan::{Scan, Subject};
use crate::model::history::{Event, News};
use crate::model::notification::{Comparison, Versions};
use crate::model::profile::Profile;
use crate::strategy::{Verdict, firm_rents, judge, uses_firm_rents};
use crate::users::keywords::Text;
use crate::users::saved::SavedSearch;

/// An email waits for `--wait` divided by this, so that listings published together share an email.
pub(crate) const GROUPING_DIVISOR: u64 = 15;
/// How often the queue is checked between commits, which are seconds apart on an idle store.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A step ends after this time, so that it renews its claim even on a slow machine. Otherwise a
/// second replica would repeat its work, and slow the database further.
const STEP_TIME_MAX: Duration = Duration::from_millis(CLAIM_SECONDS as u64 * 1_000 / 4);
/// A step also ends at this many matched searches, which it locks, or at this many matches. It
/// writes each search once, so long steps are cheaper for searches that match often.
const STEP_SEARCHES_MAX: usize = 2_500;
const STEP_MATCHES_MAX: usize = 50_000;

/// Evaluates due transitions after each commit of this replica, and while it consumes the stream.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> Result<()> {
    let mut commits = app.resolved.subscribe();
    loop {
        let has_committed = timeout(POLL_INTERVAL, commits.changed()).await.is_ok();
        if !has_committed && app.is_leader.get() == 0 && app.shards.get() == 0 {
            continue;
        }
        let resolved = *commits.borrow_and_update();
        if let Err(error) = due(&app, resolved, &stop).await {
            app.back_off(error).await?;
        }
    }
}

/// Evaluates all transitions that are due and await no time after `resolved`.
async fn due(app: &App, resolved: u64, stop: &CancellationToken) -> Result<()> {
    let now = app.clock.wall().0;
    while !stop.is_cancelled()
        && let Some(mut evaluation) = app.database.next_evaluation(now, resolved).await?
    {
        for (id, transition) in &mut evaluation.batch {
            // A transition that was queued in format 1 has only summaries.
            if transition.current.is_none() && transition.after.1.is_some() {
                let stored = app.client.get(id.as_str()).await;
                let stored = stored.map_err(|error| StateError::Unavailable(error.into()))?;
                transition.current = stored
                    .map(|stored| Profile::new(stored.zip, &platbook_listing::read(stored.body())));
            }
        }
        evaluate(app, evaluation, stop).await?;
    }
    app.hold.evaluated.send_replace(now);
    Ok(())
}

async fn evaluate(app: &App, mut evaluation: Evaluation, stop: &CancellationToken) -> Result<()> {
    let changed = evaluation.batch.iter().filter_map(|(id, one)| Some((id, Event::of(one)?)));
    let events: Vec<(&String, Event)> = changed.collect();
    let versions: Vec<Versions> = events.iter().map(|(_, event)| event.versions()).collect();
    let parsed: Vec<Comparison<'_>> = versions.iter().map(Versions::compare).collect();
    let subjects = events.iter().zip(&parsed);
    let subjects: Vec<_> =
        subjects.map(|((id, event), parsed)| Subject { id, event, parsed }).collect();
    let relisted = Relisted::find(&app.database, &subjects).await?;
    let continued = relisted.parse();
    let mut scan = Scan::new(subjects, evaluation.at.unwrap_or_default());
    relisted.add_to(&mut scan, &continued);
    let due = || app.clock.wall().0 + app.wait_ms / GROUPING_DIVISOR;
    let mut matches = next_step(app, &mut scan).await?;
    while let to @ Some(_) = scan.cursor() {
        app.database
            .notify(&evaluation, Step { matches, due: due(), news: Vec::new(), to })
            .await?;
        evaluation.at = to;
        if stop.is_cancelled() {
            return Ok(());
        }
        matches = next_step(app, &mut scan).await?;
    }
    // A digest that the upgrade of the index hides from the scan starts before the last step.
    let news = events.into_iter().zip(&parsed);
    let news = news.map(|((id, event), parsed)| News::new(id, event, parsed)).collect();
    app.database.notify(&evaluation, Step { matches, due: due(), news, to: None }).await?;
    app.evaluated.add(evaluation.batch.len() as u64);
    Ok(())
}

/// Continues a scan until it has enough matches for one transaction.
pub(crate) async fn next_step(app: &App, scan: &mut Scan<'_>) -> Result<Vec<Match>> {
    let mut matches = Vec::new();
    let mut searches = HashSet::new();
    let started = Instant::now();
    while started.elapsed() < STEP_TIME_MAX {
        let is_full = searches.len() >= STEP_SEARCHES_MAX || matches.len() >= STEP_MATCHES_MAX;
        if is_full || scan.cursor().is_none() {
            break;
        }
        let page = scan.next_page(&app.database).await?;
        searches.extend(page.iter().map(|one| one.search));
        matches.extend(page);
    }
    drop_by_listing(app, &mut matches).await;
    drop_outside_strategies(app, &mut matches).await;
    Ok(matches)
}

/// Keeps listings that lack a search's keywords, origin or history from filling its queue. Profiles
/// have none of those, so this reads the store. If that fails, the matches stay, and are checked
/// when they are rendered.
pub(crate) async fn drop_by_listing(app: &App, matches: &mut Vec<Match>) {
    const READ_MAX: usize = 100;
    let mut concerned: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, one) in matches.iter().enumerate().filter(|(_, one)| one.rule.needs_listing()) {
        concerned.entry(&one.listing).or_default().push(at);
    }
    let today = Date::of(app.clock.wall());
    let mut is_kept = vec![true; matches.len()];
    for batch in Vec::from_iter(concerned).chunks(READ_MAX) {
        let ids: Vec<&str> = batch.iter().map(|(id, _)| *id).collect();
        let Ok(found) = app.client.compare(ids).await else { break };
        for ((id, places), stored) in batch.iter().zip(found) {
            let Some(stored) = stored else { continue };
            let listing = platbook_listing::read(stored.body());
            let mut stored_at = None;
            if places.iter().any(|at| matches[*at].rule.background.needs_storage_time(&listing)) {
                let Ok(Some(found)) = app.client.get(*id).await else { continue };
                stored_at = Some(found.revision.time());
            }
            let text = Text::of(&listing);
            for at in places {
                let rule = &matches[*at].rule;
                is_kept[*at] = text.has_all(rule.keywords())
                    && rule.background.matches(id, &listing, stored_at, today);
            }
        }
    }
    let mut is_kept = is_kept.into_iter();
    matches.retain(|_| is_kept.next() == Some(true));
}

/// Does the same for strategies. It must not delay other searches, so the listings that comps has
/// not valued in time stay too.
pub(crate) async fn drop_outside_strategies(app: &App, matches: &mut Vec<Match>) {
    const CONCURRENT_ESTIMATES: usize = 8;
    const TIMEOUT: Duration = Duration::from_secs(2);
    fn with_strategy(one: &Match) -> Option<&SavedSearch> {
        one.rule.saved.as_ref().filter(|saved| saved.refinements.strategy.is_some())
    }
    let Some(comps) = &app.comps else { return };
    let concerned = matches.iter().filter(|one| with_strategy(one).is_some());
    let mut ids: Vec<String> = concerned.map(|one| one.listing.clone()).collect();
    ids.sort_unstable();
    ids.dedup();
    let mut rents = String::new();
    if matches.iter().filter_map(with_strategy).any(uses_firm_rents) {
        // The email checks the strategy again.
        let Ok(table) = firm_rents(app).await else { return };
        rents = table;
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut valuations = HashMap::new();
    for ids in ids.chunks(CONCURRENT_ESTIMATES) {
        let estimates = join_all(ids.iter().map(|id| comps.estimate(id)));
        let Some(found) = comps.if_prompt(deadline, estimates).await else { break };
        valuations.extend(ids.iter().zip(found).filter_map(|(id, it)| Some((id, it.ok()??))));
    }
    matches.retain(|one| {
        let known = with_strategy(one).zip(valuations.get(&one.listing));
        known.is_none_or(|(saved, valuation)| judge(saved, valuation, &rents) != Verdict::Fails)
    });
}
