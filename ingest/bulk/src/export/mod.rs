//! `platbook export`: writes a snapshot of all listings and its resume token.
//!
//! Each shard is streamed from a separate snapshot, and all snapshots are taken before any is read.
//! The token records the positions of exactly these snapshots, so a consumer that resumes from it
//! misses no change, even if a listing moved between shards while they were taken.
//!
//! A resumed export reads the remaining rows from new snapshots but keeps the first token, so the
//! change stream still covers every difference between the file and the store.

mod checkpoint;
mod target;

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use platbook_client::{Client, ClientFlags, ZipListings};
use platbook_program::screen::{Screen, counted};
use platbook_protocol::ShardId;
use platbook_protocol::token::Token;
use tokio::sync::mpsc;

use self::checkpoint::{Checkpoint, Cursors};
pub use self::target::Target;

/// The number of bytes that a shard reader buffers before passing them to the writer.
const BATCH_BYTES: usize = 256 << 10;
/// The capacity of the batch queue, which bounds memory use. A resumable batch holds the listings
/// between two cursors, about 256 KiB before decompression.
const BATCHES_MAX: usize = 8;
/// The maximum number of attempts to take snapshots without a concurrent shard split.
const ATTEMPTS_MAX: usize = 10;
/// Bytes of listings between two checkpoints.
const CHECKPOINT_BYTES: usize = 16 << 20;

/// Arguments of `platbook export`.
#[derive(Clone, Debug, clap::Args)]
pub struct ExportArgs {
    /// Output file, created atomically and compressed if its name ends in `.gz` or `.zst` [default:
    /// standard output]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Write the snapshot's resume token to this file
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Continue an interrupted export from its progress file, if there is one
    #[arg(long, requires = "to")]
    resume: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// A streaming snapshot of all listings.
pub(crate) struct Listings {
    /// The resume token for the changes after the snapshot.
    pub(crate) token: Token,
    /// The positions after the batches returned so far. Empty if the scan cannot be resumed.
    cursors: Cursors,
    batches: mpsc::Receiver<anyhow::Result<Batch>>,
}

/// Consecutive listings of one shard.
struct Batch {
    lines: Vec<Bytes>,
    first_slot: u64,
    /// The position after these lines, or `None` at the end of a resumable scan.
    cursor: Option<String>,
}

/// The data shards and their first slots.
type Layout = Vec<(ShardId, u64)>;

impl Listings {
    /// Takes a snapshot of every shard, retrying if a shard splits in the meantime.
    pub(crate) async fn open(client: &Client) -> anyhow::Result<Listings> {
        Listings::open_at(client, None).await
    }

    /// Like `open`, but with `start` the scan begins there and tracks its position.
    async fn open_at(client: &Client, start: Option<&Cursors>) -> anyhow::Result<Listings> {
        let mut layout = layout_of(client).await?;
        for _ in 0..ATTEMPTS_MAX {
            let mut cursors = Cursors::new();
            if let Some(start) = start {
                for (_, first_slot) in &layout {
                    // A shard that was split off inherits the cursor of its parent.
                    let saved = start.range(..=first_slot).next_back();
                    cursors.insert(*first_slot, saved.map_or(Some(String::new()), |s| s.1.clone()));
                }
            }
            let (token, streams) = snapshots(client, &layout, &cursors).await?;
            let now = layout_of(client).await?;
            if now != layout {
                layout = now;
                continue;
            }
            let (sender, batches) = mpsc::channel(BATCHES_MAX);
            // Read all shards concurrently, because the server closes a stream that is not read.
            for (stream, (_, first_slot)) in streams.into_iter().zip(layout) {
                if cursors.get(&first_slot) != Some(&None) {
                    let has_cursors = !cursors.is_empty();
                    tokio::spawn(read_batches(stream, first_slot, has_cursors, sender.clone()));
                }
            }
            return Ok(Listings { token, cursors, batches });
        }
        bail!("cannot take a snapshot: a shard split during every attempt; retry later")
    }

    /// Returns the next batch, or `None` at the end. A truncated stream is always an error.
    pub(crate) async fn try_next(&mut self) -> anyhow::Result<Option<Vec<Bytes>>> {
        let Some(batch) = self.batches.recv().await.transpose()? else { return Ok(None) };
        if let Some(cursor) = self.cursors.get_mut(&batch.first_slot) {
            *cursor = batch.cursor;
        }
        Ok(Some(batch.lines))
    }
}

async fn layout_of(client: &Client) -> anyhow::Result<Layout> {
    let cluster = client.admin().cluster_status().await?;
    let shards = cluster.shards.iter();
    let shards: Vec<_> =
        shards.filter_map(|shard| Some((shard.id, u64::from(shard.slots?.first)))).collect();
    ensure!(!shards.is_empty(), "the cluster has no shards");
    Ok(shards)
}

/// Opens a snapshot stream for each shard and merges their resume tokens.
async fn snapshots(
    client: &Client,
    layout: &Layout,
    cursors: &Cursors,
) -> anyhow::Result<(Token, Vec<ZipListings>)> {
    let mut streams = Vec::new();
    let mut token: Option<Token> = None;
    for (shard, first_slot) in layout {
        let stream = match cursors.get(first_slot) {
            Some(Some(cursor)) => client.admin().export_shard_from(*shard, cursor).await?,
            Some(None) | None => client.admin().export_shard(*shard).await?,
        };
        let own = stream.token().context("the router returned no resume token")?;
        let own = Token::decode(own.as_str()).context("decoding the resume token")?;
        match &mut token {
            None => token = Some(own),
            Some(all) => {
                check_cluster(all, &own)?;
                all.epoch = all.epoch.max(own.epoch);
                all.shards.extend(own.shards);
            }
        }
        streams.push(stream);
    }
    Ok((token.context("the cluster has no shards")?, streams))
}

fn check_cluster(earlier: &Token, later: &Token) -> anyhow::Result<()> {
    let is_same = (earlier.cluster, earlier.incarnation) == (later.cluster, later.incarnation);
    ensure!(is_same, "the cluster's ID or incarnation changed; export again without --resume");
    Ok(())
}

/// Forwards a shard's listings. With `has_cursors`, batches end only at cursors, so that a
/// checkpoint is possible after any batch of any shard.
async fn read_batches(
    mut stream: ZipListings,
    first_slot: u64,
    has_cursors: bool,
    batches: mpsc::Sender<anyhow::Result<Batch>>,
) {
    let mut is_over = false;
    while !is_over {
        let read = async {
            let mut batch = Batch { lines: Vec::new(), first_slot, cursor: None };
            let mut bytes = 0;
            while batch.cursor.is_none() && (has_cursors || bytes < BATCH_BYTES) {
                let Some(line) = stream.try_next().await? else {
                    is_over = true;
                    break;
                };
                let line = line.into_body();
                if line.starts_with(b"\"") {
                    batch.cursor = Some(serde_json::from_slice(&line)?);
                } else {
                    bytes += line.len();
                    batch.lines.push(line);
                }
            }
            anyhow::Ok(batch)
        };
        let batch = read.await;
        is_over |= batch.is_err();
        is_over |= batches.send(batch).await.is_err();
    }
}

/// Runs `platbook export`.
pub async fn run(args: ExportArgs) -> anyhow::Result<()> {
    let mut screen = Screen::new();
    let client = args.client.connect()?;
    let to = args.to.as_deref();
    if to.and_then(|path| path.extension()).is_some_and(|ending| ending == "csv") {
        screen.say("warning: an export is NDJSON; for CSV, use the zip or sql command with -o csv");
    }
    let saved = to.filter(|_| args.resume).map(Checkpoint::load).transpose()?.flatten();
    let start = saved.as_ref().map(|saved| saved.cursors.clone()).unwrap_or_default();
    let mut listings = Listings::open_at(&client, to.map(|_| &start)).await?;
    let mut progress = match saved {
        Some(saved) => {
            check_cluster(&Token::decode(&saved.token)?, &listings.token)?;
            screen.say(&format!("resuming after {} listings", saved.listings));
            saved
        }
        None => {
            to.map(Checkpoint::remove).transpose()?;
            Checkpoint::new(listings.token.encode().context("encoding the resume token")?)
        }
    };
    let mut out =
        to.map_or_else(|| Target::open(None), |to| Target::open_at(to, progress.bytes))?;
    let mut unsaved_bytes = 0;
    loop {
        let next = match listings.try_next().await {
            next if progress.bytes > 0 => {
                next.context("export interrupted; continue with --resume")
            }
            next => next,
        };
        let Some(lines) = next? else { break };
        progress.listings += lines.len() as u64;
        unsaved_bytes += lines.iter().map(Bytes::len).sum::<usize>();
        tokio::task::block_in_place(|| out.write(&lines))?;
        if let Some(to) = to
            && unsaved_bytes >= CHECKPOINT_BYTES
        {
            unsaved_bytes = 0;
            progress.cursors.clone_from(&listings.cursors);
            out = tokio::task::block_in_place(|| {
                progress.bytes = out.suspend()?;
                progress.save(to)?;
                Target::open_at(to, progress.bytes)
            })?;
        }
        screen.progress(progress.listings, 0, &format!("{} listings", progress.listings));
    }
    out.finish()?;
    to.map(Checkpoint::remove).transpose()?;
    let Checkpoint { token, listings: count, .. } = progress;
    if let Some(path) = &args.token_file {
        std::fs::write(path, format!("{token}\n"))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    screen.end();
    screen.say(&format!("{}; resume token: {token}", counted(count, "listing", "listings")));
    Ok(())
}
