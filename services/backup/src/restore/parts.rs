//! One of several processes that restore a backup together.
//!
//! A listing's rows are in the partition of its ZIP, and its register in that of its ID. Each part
//! therefore *reads* some partitions, passes their latest records to the parts that own the IDs,
//! and then *loads* the records that it received. As in a single process, nothing is written before
//! every file has been validated. A restarted part skips the steps that it has finished.

use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use platbook_client::Client;
use platbook_program::output;
use platbook_storage::Location;
use serde::{Deserialize, Serialize};

use super::exchange::Exchange;
use super::load::{self, Totals};
use super::omissions::Omissions;
use super::plan::{self, Plan, Request};
use super::source::Source;
use super::{Contents, RestoreArgs};
use crate::archive::Archive;
use crate::partition::{self, Selection};

const PARTS_MAX: u16 = 400;

#[derive(Debug, clap::Args)]
pub(super) struct PartArgs {
    /// Restore part I of N, counted from 0; all N processes must run at the same time. Implies
    /// --resume
    #[arg(long, value_name = "I/N", requires = "exchange")]
    part: Option<PartFlag>,
    /// Location that all parts share for temporary files, about as large as one snapshot
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", requires = "part")]
    exchange: Option<Location>,
}

/// The value of `--part`.
#[derive(Clone, Copy, Debug)]
struct PartFlag {
    number: u16,
    of: u16,
}

impl FromStr for PartFlag {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PartFlag, Self::Err> {
        const EXPECTED: &str = "expected I/N, such as 0/4";
        let (number, of) = text.split_once('/').ok_or(EXPECTED)?;
        let parse = |text: &str| text.parse().map_err(|_| EXPECTED);
        Ok(PartFlag { number: parse(number)?, of: parse(of)? })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    number: usize,
    of: usize,
    exchange: &'a Location,
}

impl PartArgs {
    pub(super) fn part(&self) -> Result<Option<Part<'_>>> {
        // A configuration file may set some of these for other commands.
        let (Some(flag), Some(exchange)) = (self.part, &self.exchange) else { return Ok(None) };
        let PartFlag { number, of } = flag;
        ensure!(of <= PARTS_MAX, "a restore has at most {PARTS_MAX} parts");
        ensure!(number < of, "--part counts from 0, so {number} must be less than {of}");
        Ok(Some(Part { number: number.into(), of: of.into(), exchange }))
    }
}

/// The first part's choice of files, which binds the others even if the backup has grown since.
#[derive(Deserialize, Serialize)]
struct Agreement {
    source: String,
    parts: usize,
}

/// The note of a part that has read its partitions.
#[derive(Deserialize, Serialize)]
struct Sent {
    attempt: u64,
    /// The number of files for each part.
    files: Vec<u64>,
    has_ordering: bool,
    bytes: u64,
}

/// The note of a part that has loaded its IDs, and its output.
#[derive(Deserialize, Serialize)]
struct Loaded {
    part: usize,
    #[serde(flatten)]
    totals: Totals,
    /// The size of the files that it read from the backup and from the exchange.
    bytes: u64,
}

pub(super) async fn run(args: &RestoreArgs, root: &Archive, part: Part<'_>) -> Result<()> {
    let client = args.client.connect()?;
    // The files are listed after the status, so they include those that another part has recorded.
    let (status, recorded) = super::read_status(&client).await?;
    let catalog = partition::catalog(root).await?;
    let request = Request { at: args.at, resume: true };
    let Plan::Load(proposal) = plan::decide(&catalog, request, &status, recorded.as_deref())?
    else {
        return super::report_complete();
    };
    let exchange = Exchange::open(part.exchange, &cluster_id(&client).await?).await?;
    let source = Source::of(&proposal, args.at).to_string();
    exchange.propose("plan", &Agreement { source, parts: part.of }).await?;
    let Agreement { source, parts } =
        exchange.note("plan").await?.context("the plan is missing")?;
    ensure!(
        parts == part.of,
        "this restore began with {parts} parts; use the same number, or stop all parts and \
         choose an empty --exchange"
    );
    let catalog = partition::catalog(root).await?;
    let selection = plan::original_files(&catalog, args.at, &source, "is being restored")?;
    let omissions = Omissions::read(args, status.sequenced).await?;
    super::begin(&client, &status, &selection, args.at).await?;

    let note = format!("read-{}", part.number);
    if exchange.note::<Sent>(&note).await?.is_none() {
        let own = share(&selection, part);
        let Contents { merger, has_ordering, bytes } =
            super::read(root, &own, args.merger()?, status.sequenced).await?;
        let attempt = rand::random();
        let files = exchange.send(merger, attempt, parts).await?;
        exchange.propose(&note, &Sent { attempt, files, has_ordering, bytes }).await?;
    }
    let sent: Vec<Sent> = exchange.gather("read", parts).await?;

    let note = format!("load-{}", part.number);
    if exchange.note::<Loaded>(&note).await?.is_none() {
        let mut merger = args.merger()?;
        let mut bytes = sent[part.number].bytes;
        for Sent { attempt, files, .. } in &sent {
            let received;
            (merger, received) =
                exchange.receive(merger, part.number, (*attempt, files[part.number])).await?;
            bytes += received;
        }
        let has_ordering = sent.iter().all(|one| one.has_ordering);
        let ordering = super::ordering(has_ordering, selection.until, status.sequenced);
        let totals = load::load(&client, &source, merger, ordering, omissions).await?;
        args.check(&totals)?;
        exchange.propose(&note, &Loaded { part: part.number, totals, bytes }).await?;
    }
    exchange.clear(part.number).await?;
    let loaded: Vec<Loaded> = exchange.gather("load", parts).await?;
    if part.number == 0 {
        // Finishing deletes all consumer groups, which must not happen again once sinks have begun.
        super::finish(&client, &source).await?;
    }
    output::line(&serde_json::to_string(&loaded[part.number])?)
}

async fn cluster_id(client: &Client) -> Result<String> {
    Ok(client.admin().cluster_status().await?.cluster)
}

/// Deals the partitions out, largest first, each to the part that has the fewest lines so far.
fn share<'a>(all: &Selection<'a>, part: Part<'_>) -> Selection<'a> {
    let lines = |files: &[crate::name::Name]| files.iter().map(|file| file.lines).sum::<u64>();
    let mut partitions = all.partitions.clone();
    partitions.sort_by_key(|(_, files)| std::cmp::Reverse(lines(files)));
    let mut loads = vec![0; part.of];
    partitions.retain(|(_, files)| {
        let lightest = (0..part.of).min_by_key(|at| loads[*at]).unwrap_or_default();
        loads[lightest] += lines(files);
        lightest == part.number
    });
    Selection { until: all.until, partitions }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn parse(words: &str) -> Result<Option<[usize; 2]>> {
        let command = PartArgs::augment_args(Command::new("restore").no_binary_name(true));
        let matches = command.try_get_matches_from(words.split_whitespace())?;
        Ok(PartArgs::from_arg_matches(&matches)?.part()?.map(|part| [part.number, part.of]))
    }

    #[test]
    fn a_part_is_never_taken_for_the_whole() {
        assert_eq!(parse("").unwrap(), None);
        assert_eq!(parse("--part 1/4 --exchange x").unwrap(), Some([1, 4]));
        assert!(parse("--part 1/4").is_err());
        for words in ["", "--part 1", "--part 4/4", "--part 0/0", "--part 0/401"] {
            assert!(parse(&format!("{words} --exchange x")).is_err(), "{words}");
        }
    }
}
