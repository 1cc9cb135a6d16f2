//! `platbook load --dry-run` and `--suggest-mapping`, which examine files and write nothing.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use platbook_client::{Client, ClientFlags, ListingId};
use platbook_parser::{Parsed, Parser, WarningKind};
use platbook_program::output::Format;
use platbook_program::screen::Screen;
use platbook_program::table::Column;
use platbook_program::{output, table};
use platbook_protocol::problem::Code;
use platbook_source::Keys;
use platbook_source::source::{OnContradiction, collect_findings};
use platbook_source::suggest;
use serde::Serialize;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::args::LoadArgs;
use super::batch::rejection;
use super::guard::Checked;
use super::outlook::Outlook;
use super::progress::Progress;
use super::run::{all_superseded, now};
use super::survey::{Survey, rejections};
use super::{off_market, older};

const PROGRESS_RECORDS: u64 = 50_000;
const REJECTED_SHOWN: u64 = 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const COLUMNS: [Column; 6] = [
    table::text("COLUMN", 24),
    table::text("FIELD", 24),
    table::number("VALUES", 9),
    table::number("UNREADABLE", 10),
    table::text("EXAMPLE", 20),
    table::text("READ AS", 22),
];

#[derive(Default, Serialize)]
struct Report {
    lines: u64,
    deletes: u64,
    rejected: u64,
    /// The records that a later row or a newer stored listing supersedes.
    stale: u64,
    /// Whether the records were compared with the stored listings.
    compared: bool,
    #[serde(flatten)]
    outlook: Outlook,
    /// The check of the values at which a load would stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_check: Option<&'static str>,
    #[serde(skip)]
    has_unknown_op: bool,
    #[serde(flatten)]
    survey: Survey,
}

impl Report {
    fn add(&mut self, checked: Checked, parser: &Parser, files: &[PathBuf], screen: &mut Screen) {
        let Checked { mut batch, superseded, late, has_only_upserts, .. } = checked;
        self.lines += (batch.count() + superseded) as u64;
        self.stale += (superseded + late) as u64;
        // A real load leaves this step to the router.
        for (line, place) in batch.lines.iter().zip(batch.places).filter(|_| !has_only_upserts) {
            let (code, detail) = match parser.message(line) {
                Ok(Parsed::Upsert(_)) => continue,
                Ok(Parsed::Delete { .. }) => {
                    self.deletes += 1;
                    continue;
                }
                Ok(Parsed::Pointer { .. }) => {
                    (Code::BadField, "only the ingester follows S3 pointers".into())
                }
                Err(error) => (error.code(), error.detail()),
            };
            batch.unsent.push((place, rejection(code.as_str(), detail)));
        }
        batch.unsent.sort_by_key(|(place, _)| *place);
        for ((file, line), reason) in batch.unsent {
            self.rejected += 1;
            self.has_unknown_op |= reason.code == Code::UnknownOp.as_str();
            if self.rejected <= REJECTED_SHOWN {
                let file = files[file].display();
                screen.say(&format!("{file}:{line}: {}: {}", reason.code, reason.detail));
            }
        }
    }
}

async fn is_listening(router: &str) -> bool {
    let Ok(url) = router.trim().parse::<http::Uri>() else { return false };
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let connect = TcpStream::connect(format!("{}:{port}", url.host().unwrap_or_default()));
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
}

/// Returns a client that has shown that it can read listings.
async fn reach(flags: &ClientFlags) -> anyhow::Result<Client> {
    let client = flags.connect()?;
    // The client would retry until its deadline, but files are often checked without a cluster.
    let routers = futures_util::future::join_all(flags.config.router.split(',').map(is_listening));
    ensure!(routers.await.contains(&true), "no router is reachable");
    client.compare(&[ListingId::try_new("dry-run")?]).await?;
    Ok(client)
}

/// Checks all records as a load does, and prints the report.
///
/// # Errors
///
/// Fails if a load would, as far as reading can show.
pub(super) async fn run(mut args: LoadArgs, stop: &CancellationToken) -> anyhow::Result<()> {
    let parser = platbook_listing::parser().without_summaries();
    let mut screen = Screen::new();
    let mut progress = Progress::default();
    let plan = args.plan(stop)?;
    let findings = collect_findings(&mut args.input.source, OnContradiction::Continue);
    let input = &args.input;
    let records = input.records(&args.files, Keys::Required, Arc::default())?;
    let mut client = None;
    if !args.overwrite {
        match stop.run_until_cancelled(reach(&args.client)).await.context("interrupted")? {
            Ok(reached) => client = Some(reached),
            Err(error) => screen.say(&format!(
                "note: the records are not compared with stored listings, so a load may reject \
                 more: {error:#}"
            )),
        }
    }
    let mut report = Report { compared: client.is_some(), ..Report::default() };
    let stored = client.map(|client| args.stored(client));
    // Unlike a load, a dry run leaves an empty store empty.
    if let Some(stored) = &stored
        && stop.run_until_cancelled(stored.is_empty_for(&args.files)).await == Some(true)
    {
        stored.assume_empty();
    }
    let (mut guard, ended) = args.start(records, plan, stored, args.as_of.unwrap_or_else(now))?;
    while let Some(checked) =
        stop.run_until_cancelled(guard.try_next()).await.context("interrupted")??
    {
        report.add(checked, &parser, &args.files, &mut screen);
        if args.for_console {
            progress.report(report.lines)?;
        } else if report.lines >= PROGRESS_RECORDS {
            screen.progress(report.lines, 0, &format!("{} records examined", report.lines));
        }
    }
    screen.end();
    report.survey = ended.await.context("the reader thread exited unexpectedly")??;
    report.failed_check = findings.failed_check();
    if input.time_zone.is_some() {
        report.survey.warnings.remove(WarningKind::TimeWithoutZone.as_str());
    }
    let narrowed = guard.advice();
    report.outlook =
        Outlook::of(guard, Some(&report.survey.completeness), &args.absent, stop).await;
    let advice = report.survey.all_advice(&findings, &args);
    let advice =
        advice.into_iter().chain(narrowed).chain(report.outlook.advice(&args.absent)).collect();
    conclude(&args, &report, advice, parser.id_name())
}

/// Prints the report with its warnings, and fails if a load would.
fn conclude(
    args: &LoadArgs,
    report: &Report,
    advice: Vec<String>,
    id_name: &str,
) -> anyhow::Result<()> {
    let mut screen = Screen::new();
    match args.output.format() {
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?)?,
        Format::Ndjson => output::line(&serde_json::to_string(&report)?)?,
        Format::Table => print_table(report)?,
    }
    let older = report.outlook.older();
    for advice in advice.iter().chain(&older) {
        screen.say(&format!("warning: {advice}"));
    }
    if let Some(hint) = args.input.hint.filter(|_| report.has_unknown_op) {
        screen.say(&format!("hint: {hint}"));
    }
    let Report { lines, rejected, stale, .. } = *report;
    if let Some(check) = report.failed_check {
        bail!("a load would stop, because the values fail the check {check}");
    }
    // The console asks for the confirmation beside its button.
    if older.is_some() && args.stops_if_older() && !args.for_console {
        bail!("a load would stop, because the input looks older; {}", older::REMEDY);
    }
    ensure!(rejected == 0, rejections(rejected, lines, "would be", id_name));
    ensure!(lines == 0 || stale < lines, "nothing would be stored: {}", all_superseded(lines));
    if args.absent.mark_absent {
        let refusal = "no offer would be taken off the market";
        if let Some((offers, Some(excess))) = report.outlook.absent().context(refusal)? {
            bail!("{refusal}: {excess}; {}", off_market::remedy(offers.count));
        }
    }
    Ok(())
}

/// Prints a mapping for the files. Blocks.
pub(super) fn suggest(args: &LoadArgs, stop: &CancellationToken) -> anyhow::Result<()> {
    let mut screen = Screen::new();
    let mut records = 0_u64;
    let mut progress = Progress::default();
    let source = args.input.source.open(Keys::Optional)?;
    let suggestion = suggest::for_files(&source, &args.files, &mut || {
        ensure!(!stop.is_cancelled(), "interrupted");
        records += 1;
        if args.for_console {
            progress.report(records)?;
        } else if records.is_multiple_of(PROGRESS_RECORDS) {
            screen.progress(records, 0, "records examined");
        }
        Ok(())
    })?;
    screen.end();
    if args.for_console {
        return output::line(&serde_json::to_string(&suggestion)?);
    }
    output::line(suggestion.mapping.trim_end())
}

fn print_table(report: &Report) -> anyhow::Result<()> {
    let Report { deletes, rejected, stale, survey, outlook, .. } = report;
    output::line(&table::head(&COLUMNS))?;
    for column in &survey.columns {
        let fields = match (column.values, &column.fields[..]) {
            (0, _) => "(empty)".to_string(),
            (_, []) if column.mapped_to.is_empty() => "(stored only)".to_string(),
            (_, []) => format!("-> {}", column.mapped_to.join(", ")),
            (_, fields) => fields.join(", "),
        };
        let cells = [
            column.column.clone(),
            fields,
            column.values.to_string(),
            column.unreadable.to_string(),
            column.example.clone().unwrap_or_default(),
            column.read_as.clone().unwrap_or_default(),
        ];
        output::line(&table::row(&COLUMNS, cells))?;
    }
    let Survey { listings, with_price, markets, hidden, warnings, .. } = survey;
    output::line(&format!(
        "\n{listings} listings ({with_price} with a price), {deletes} deletes, {rejected} rejected"
    ))?;
    output::line(&survey.census.line())?;
    output::line(&survey.coverage.line())?;
    output::line(&outlook.line())?;
    if *stale > 0 {
        output::line(&format!("stale: {stale}"))?;
    }
    for (title, counts) in [("markets", markets), ("hidden", hidden), ("warnings", warnings)] {
        let counts: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
        if !counts.is_empty() {
            output::line(&format!("{title}: {}", counts.join(", ")))?;
        }
    }
    if survey.address_withheld > 0 {
        output::line(&format!("address withheld: {}", survey.address_withheld))?;
    }
    output::line("Dry run: nothing was stored.")
}
