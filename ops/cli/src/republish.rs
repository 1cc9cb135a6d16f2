//! `platbook cluster republish`: sends listings through the change stream again.

use std::io::BufRead;

use anyhow::{Context, ensure};
use platbook_client::changes::{Event, Start};
use platbook_client::{Client, ClientFlags};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::output;
use crate::screen::Screen;

/// IDs per request. Even the longest ones, escaped, stay within the router's limit for documents.
const BATCH: usize = 100;
/// Listings between two progress messages.
const PROGRESS_EVERY: u64 = 10_000;

/// Arguments of `cluster republish`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("listings").args(["ids", "all"]).required(true))]
pub(crate) struct RepublishArgs {
    /// Listing IDs, or `-` to read one per line from standard input
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Republish every listing, which every consumer then processes again
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// The response to one request.
#[derive(Debug, Deserialize)]
struct Response {
    republished: u64,
    absent: Vec<String>,
    busy: Vec<String>,
}

/// The counts that the command prints.
#[derive(Debug, Default, Serialize)]
struct Totals {
    republished: u64,
    absent: usize,
    busy: usize,
}

struct Republisher {
    client: Client,
    batch: Vec<String>,
    totals: Totals,
    screen: Screen,
}

/// Runs `platbook cluster republish`.
pub(crate) async fn run(args: RepublishArgs) -> anyhow::Result<()> {
    let (client, batch) = (args.client.connect()?, Vec::new());
    let mut republisher =
        Republisher { client, batch, totals: Totals::default(), screen: Screen::new() };
    if args.all {
        republisher.push_all().await?;
    } else if args.ids == ["-"] {
        for line in std::io::BufReader::new(std::io::stdin()).lines() {
            let line = line.context("cannot read standard input")?;
            let (id, _) = encoding_rs::UTF_8.decode_with_bom_removal(line.as_bytes());
            if !id.is_empty() {
                republisher.push(id.into_owned()).await?;
            }
        }
    } else {
        for id in args.ids {
            republisher.push(id).await?;
        }
    }
    republisher.flush().await?;
    output::line(&serde_json::to_string(&republisher.totals)?)?;
    let busy = republisher.totals.busy;
    ensure!(busy == 0, "{busy} listings have an incomplete write, and were not republished");
    Ok(())
}

impl Republisher {
    /// Adds the listings of a snapshot. One that changes meanwhile gets a new event anyway.
    async fn push_all(&mut self) -> anyhow::Result<()> {
        let snapshot = self.client.changes().from(Start::Beginning).without_bodies().until_now();
        let mut events = snapshot.follow()?;
        while let Some(event) = events.try_next().await? {
            match event {
                Event::Change(change) if change.is_state => {
                    self.push(change.id.to_string()).await?
                }
                Event::StateEnd { .. } => break,
                _ => {}
            }
        }
        Ok(())
    }

    async fn push(&mut self, id: String) -> anyhow::Result<()> {
        self.batch.push(id);
        if self.batch.len() >= BATCH { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let (ids, before) = (std::mem::take(&mut self.batch), self.totals.republished);
        let admin = self.client.admin();
        let response = admin.post_json("/v1/cluster/republish", &json!({"ids": ids})).await;
        let response = response.with_context(|| format!("stopped after {before} listings"))?;
        let Response { republished, absent, busy } = serde_json::from_value(response)?;
        absent.iter().for_each(|id| self.screen.say(&format!("{id}: no such listing")));
        busy.iter().for_each(|id| self.screen.say(&format!("{id}: a write is incomplete")));
        self.totals.republished += republished;
        self.totals.absent += absent.len();
        self.totals.busy += busy.len();
        if self.totals.republished / PROGRESS_EVERY > before / PROGRESS_EVERY {
            self.screen.say(&format!("republished {} listings", self.totals.republished));
        }
        Ok(())
    }
}
