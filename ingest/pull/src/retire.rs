//! `--retire`: removes what the store keeps for a source that is no longer replicated.

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use platbook_client::Client;
use platbook_client::changes::{ChangeOp, Event};
use platbook_program::output;
use platbook_server::Clock;
use serde::Serialize;

use crate::args::PullArgs;
use crate::photo_files::Files;
use crate::saved::SavedPosition;
use crate::settings::{Settings, check_source, group_of};
use crate::sweep::{delete_unchanged, is_marked};

const CONCURRENT_DELETES: usize = 64;
const PROGRESS_LISTINGS: u64 = 10_000;

/// What happens to the listings of a retired source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Retirement {
    /// Leave them and their photos as they are
    Keep,
    /// Delete them, and their photos in --photos
    Delete,
}

#[derive(Serialize)]
struct Summary<'a> {
    source: &'a str,
    deleted: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

/// Retires a source without contacting its provider. An interrupted run can be repeated.
pub(crate) async fn run(args: &PullArgs, retirement: Retirement) -> Result<()> {
    let source = match &args.source {
        Some(source) => source.clone(),
        None => Settings::new(args).context("name the source to retire with --source")?.source,
    };
    check_source(&source)?;
    let client = args.client.connect()?;
    let group = client.group(group_of(&source)).status().await?;
    let now = Clock::system().wall();
    let mut members = group.iter().flat_map(|group| &group.summary.members);
    ensure!(
        args.dry_run || members.all(|member| member.until <= now),
        "a process still pulls {source}; stop it and its standbys, and wait for their sessions to \
         expire if they were killed"
    );
    let mut saved = SavedPosition::new(&client, &source);
    let mut exists = saved.read().await?.is_some() || group.is_some();
    // The position goes first, because it must never cover listings that have been deleted.
    if !args.dry_run {
        saved.remove().await?;
        platbook_watch::forget(&client, &group_of(&source)).await?;
    }
    let mut deleted = 0;
    if retirement == Retirement::Delete {
        deleted = delete_listings(&client, &source, args.dry_run).await?;
        if let Some(place) = args.photos.as_ref().filter(|_| !args.dry_run) {
            exists |= Files::open(place, &source)?.remove_orphans(&client).await? > 0;
        }
    }
    ensure!(
        exists || deleted > 0,
        "there is no source {source}; `platbook group list` shows each as pull-SOURCE"
    );
    let summary = Summary { source: &source, deleted, dry_run: args.dry_run };
    output::line(&serde_json::to_string(&summary)?)
}

/// Deletes the listings whose current version the source has written, and returns their number.
async fn delete_listings(client: &Client, source: &str, is_dry_run: bool) -> Result<u64> {
    let mut changes = client.changes().until_now().follow()?;
    let mut batch = Vec::new();
    let mut deleted = 0;
    loop {
        let event = changes.try_next().await?;
        if let Some(Event::Change(change)) = &event
            && let ChangeOp::Upsert(Some(listing)) = &change.what
            && is_marked(std::str::from_utf8(listing.body())?, source)
        {
            batch.push((change.id.clone(), change.revision));
        }
        if batch.len() >= CONCURRENT_DELETES || event.is_none() {
            let deletes = batch.drain(..).map(async |(id, revision)| {
                anyhow::Ok(is_dry_run || delete_unchanged(client, &id, revision).await?)
            });
            let before = deleted;
            deleted += try_join_all(deletes).await?.into_iter().map(u64::from).sum::<u64>();
            if deleted / PROGRESS_LISTINGS > before / PROGRESS_LISTINGS {
                tracing::info!(listings = deleted, "retiring");
            }
        }
        if event.is_none() {
            return Ok(deleted);
        }
    }
}
