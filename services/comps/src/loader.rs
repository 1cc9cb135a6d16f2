//! Reads the listings of newly assigned markets from the store, and deletes those of former ones.
//!
//! The sink stores a block's changes from the moment at which its load begins. The loader adds the
//! listings that have not changed since, from a snapshot of each ZIP in the block. Both compare
//! revisions, so their order matters in one case only: a snapshot can store a listing after the
//! sink has passed its removal. Reading the ZIP's changes once more afterwards finds such removals.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::changes::{ChangeOp, Filter, Start};
use platbook_client::{Change, Event, Token};
use platbook_protocol::Zip;
use platbook_server::blocking::blocking;
use platbook_valuation::BlockId;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::api::App;
use crate::database::{Origin, Standing};
use crate::engine::{Engine, Load};
use crate::group::Group;
use crate::row::{Source, Update};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// A node seeks to the rows of a single ZIP, but would scan its whole shard for several.
const CONCURRENT_ZIPS: usize = 4;
const BATCH_CHANGES: usize = 1_000;
const BATCH_BYTES: usize = 4 << 20;
/// A sweep reads every ID, so the next one waits this many times as long unless a load needs it.
const SWEEP_PAUSE_SWEEPS: u32 = 10;

async fn on_engine<T: Send + 'static>(
    app: &App,
    work: impl FnOnce(&Engine) -> Result<T> + Send + 'static,
) -> Result<T> {
    let engine = app.engine.clone();
    blocking(move || work(&engine)).await?
}

/// Runs until it is dropped.
pub(crate) async fn run(app: &App) {
    let mut next_sweep = Instant::now();
    loop {
        match step(app, &mut next_sweep).await {
            Ok(true) => {}
            Ok(false) => sleep(POLL_INTERVAL).await,
            Err(error) => {
                app.monitor.record_error(&error.context("cannot load or drop a market"));
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns whether there was any work.
async fn step(app: &App, next_sweep: &mut Instant) -> Result<bool> {
    if app.engine.database.catalog().has_everything() {
        return Ok(false);
    }
    on_engine(app, Engine::abandon_load).await?;
    let dropping = app.engine.database.catalog().blocks(|it| it == Standing::Dropping);
    if !dropping.is_empty() && (Instant::now() >= *next_sweep || app.engine.needs_any(&dropping)) {
        let started = Instant::now();
        sweep(app, Arc::new(dropping)).await?;
        *next_sweep = Instant::now() + started.elapsed() * SWEEP_PAUSE_SWEEPS;
        return Ok(true);
    }
    let Some(load) = begin(app).await? else { return Ok(false) };
    read(app, Arc::new(load)).await.map(|()| true)
}

async fn sweep(app: &App, blocks: Arc<BTreeSet<BlockId>>) -> Result<()> {
    let before = app.engine.state().position.listings;
    let mut next = Some(String::new());
    while let Some(first) = next {
        let blocks = blocks.clone();
        next = on_engine(app, move |engine| engine.sweep(&blocks, &first)).await?;
    }
    let listings = app.engine.state().position.listings;
    info!(blocks = blocks.len(), listings, "dropped the listings of other replicas' markets");
    // Ordinary compactions free a smaller amount of space in time.
    if listings < before - before / 4 {
        let engine = app.engine.clone();
        // No load waits for this. A database that is closed is reported by its next write.
        drop(tokio::task::spawn_blocking(move || engine.database.compact()));
    }
    Ok(())
}

/// Begins with the markets that no replica answers for.
async fn begin(app: &App) -> Result<Option<Load>> {
    let mut urgent = app.engine.state().pending();
    if urgent.is_empty() {
        return Ok(None);
    }
    if let Some(group) = &app.group {
        urgent.retain(|market| group.holder(*market, &BTreeSet::new()).is_none());
    }
    on_engine(app, move |engine| engine.begin_load(&urgent)).await
}

async fn read(app: &App, load: Arc<Load>) -> Result<()> {
    info!(blocks = load.blocks.len(), zips = load.zips.len(), "loading markets from the store");
    let zips = stream::iter(load.zips.clone()).map(|zip| read_zip(app, &load, zip));
    let mut zips = zips.buffer_unordered(CONCURRENT_ZIPS);
    while zips.try_next().await?.is_some() {
        if !app.engine.needs_any(&load.blocks) {
            info!("the markets that were loading are no longer assigned to this replica");
            return Ok(());
        }
    }
    if let Some(group) = &app.group {
        for block in &load.blocks {
            inherit_ages(app, group, &load, *block).await?;
        }
    }
    let load = load.clone();
    on_engine(app, move |engine| engine.finish_load(&load)).await
}

async fn read_zip(app: &App, load: &Arc<Load>, zip: Zip) -> Result<()> {
    let both = async {
        let token = copy(app, load, zip, Start::Beginning, Origin::Load).await?;
        copy(app, load, zip, Start::Token(token), Origin::Recheck).await.map(drop)
    };
    both.await.with_context(|| format!("cannot read ZIP {zip}"))
}

/// Commits the events of a ZIP up to the present. Returns the position after them.
async fn copy(app: &App, load: &Arc<Load>, zip: Zip, from: Start, by: Origin) -> Result<Token> {
    let request = app.client.changes().filter(Filter::new().zip(zip)).from(from).until_now();
    let mut events = request.give_up_after(RECONNECT_TIMEOUT).follow()?;
    let mut batch: Vec<Change> = Vec::new();
    let mut bytes = 0;
    let mut has_rows = by == Origin::Recheck;
    loop {
        let event = events.try_next().await?;
        let is_end = event.is_none();
        match event {
            // A new snapshot omits the deletes of the listings that are already stored.
            Some(Event::StateBegin) if has_rows => bail!("the snapshot was restarted"),
            Some(Event::Change(change)) => {
                if let ChangeOp::Upsert(Some(listing)) = &change.what {
                    bytes += listing.body().len();
                }
                batch.push(*change);
                has_rows = true;
            }
            _ => {}
        }
        if batch.len() >= BATCH_CHANGES || bytes >= BATCH_BYTES || is_end && !batch.is_empty() {
            let changes = std::mem::take(&mut batch);
            let load = load.clone();
            let updates = move || changes.iter().map(Update::of).collect();
            on_engine(app, move |engine| engine.commit_load(&load, updates(), by)).await?;
            bytes = 0;
        }
        if is_end {
            return events.token().context("the store returned no position");
        }
    }
}

/// Copies what the store cannot supply: the price changes that a holder of the block has seen.
/// Without a holder, prices date from their listings, as after a rebuild.
async fn inherit_ages(app: &App, group: &Group, load: &Arc<Load>, block: BlockId) -> Result<()> {
    let keys = Source::Offered.keys(block);
    let mut next = Some(*keys.start());
    while let Some(first) = next
        && let Ok((copies, after)) = group.rows(first, *keys.end()).await
        && !copies.is_empty()
    {
        let load = load.clone();
        on_engine(app, move |engine| engine.inherit_ages(&load, &copies)).await?;
        next = after;
    }
    Ok(())
}
