//! Runs a load: sends its batches, reports on them and checkpoints progress.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use platbook_client::Client;
use platbook_client::answer::{BulkAnswer, Rejection};
use platbook_client::internal::replacing;
use platbook_program::output;
use platbook_program::output::Format;
use platbook_program::screen::Screen;
use platbook_protocol::TimeMs;
use platbook_protocol::problem::Code;
use platbook_source::Keys;
use platbook_source::check::ValueFindings;
use platbook_source::source::{OnContradiction, collect_findings};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::args::LoadArgs;
use super::guard::{Checked, Guard};
use super::off_market::{self, Marker};
use super::outlook::Outlook;
use super::progress::Progress;
use super::read::{Plan, ReadResult};
use super::repeats::is_rereadable;
use super::send::{Loaded, Sending, add, load_batch};
use super::state::State;
use super::stored::Stored;
use super::survey::{Survey, rejections};
use super::{dry_run, older};
use crate::input::{self, Place, Records};

/// The minimum interval between checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of rejections to print. The `--rejects` file receives all of them.
const REJECTED_SHOWN: u64 = 10;
/// The maximum number of warnings to print. All warnings are counted.
const WARNED_SHOWN: usize = 10;
const LOADED: &str = "the records were loaded";

/// Explains why a load of so many `lines` has no effect.
pub(super) fn all_superseded(lines: u64) -> String {
    format!(
        "all {lines} listings are superseded by a newer version or a later delete; pass \
         --copy-wins to overwrite them"
    )
}

/// Runs `platbook load`.
pub async fn run(mut args: LoadArgs, stop: CancellationToken) -> anyhow::Result<()> {
    // The console has no way to pass the flag, so its loads get no hint.
    if args.verbatim.is_set() || !args.for_console {
        args.input.set_verbatim(args.verbatim, &args.files);
    }
    if args.suggest_mapping {
        return tokio::task::block_in_place(|| dry_run::suggest(&args, &stop));
    }
    let started = now();
    let sent = args.as_of.unwrap_or(started);
    ensure!(sent <= started, "--as-of is in the future; a time without an offset is read as UTC");
    if args.dry_run {
        return dry_run::run(args, &stop).await;
    }
    let client = args.client.connect()?;
    let path = args.checkpoint()?;
    if let (true, Some(path)) = (args.restart, &path) {
        State::remove(path)?;
    }
    let plan = args.plan(&stop)?;
    let stored = args.stored(client.clone());
    // A load that is resumed has passed the check, and keeps its time.
    let is_guarded = args.stops_if_older() && !path.as_ref().is_some_and(|path| path.exists());
    let is_pipe = !is_rereadable(&args.files);
    if is_guarded && !is_pipe {
        older::check_ahead(&args, &plan, &stored, &stop).await?;
    }
    let findings = collect_findings(&mut args.input.source, OnContradiction::Stop);
    let bytes_read = Arc::<AtomicU64>::default();
    let records = args.input.records(&args.files, Keys::Required, bytes_read.clone())?;
    // Resuming under another mapping would leave the first part of the files misread.
    let inputs: Vec<_> =
        args.files.iter().cloned().chain(args.input.source.mapping().map(PathBuf::from)).collect();
    let state = match &path {
        Some(path) => State::open(path, &inputs, sent)?,
        None => State::begin(sent),
    };
    ensure!(
        args.as_of.is_none_or(|time| time == state.sent()),
        "the interrupted load has another time than --as-of; pass --restart to discard it"
    );
    let rejects = args.rejects.as_ref().map(|path| {
        let opened = std::fs::File::options().create(true).append(true).open(path);
        opened.with_context(|| format!("cannot write {}", path.display()))
    });
    let load = Load {
        bytes_total: input::total_bytes(&args.files),
        bytes_read,
        screen: Screen::with_unit("bytes"),
        progress: Progress::default(),
        began: Instant::now(),
        saved: Instant::now(),
        first_line: state.lines,
        done: BTreeMap::new(),
        next: 0,
        tally: BulkAnswer::default(),
        rejects: rejects.transpose()?,
        shown: 0,
        has_unknown_op: false,
        warnings: BTreeMap::new(),
        warned_shown: 0,
        findings,
        stored,
        stops_at_older_batch: is_guarded && is_pipe,
        args,
        path,
        state,
    };
    load.run(client, plan, records, stop).await
}

struct Load {
    args: LoadArgs,
    path: Option<PathBuf>,
    state: State,
    bytes_total: Option<u64>,
    bytes_read: Arc<AtomicU64>,
    screen: Screen,
    progress: Progress,
    began: Instant,
    saved: Instant,
    /// Lines that an earlier run has loaded.
    first_line: u64,
    /// Line and rejection counts of batches that finished out of order, by batch number.
    done: BTreeMap<u64, (u64, u64)>,
    /// Number of the first batch that is not finished.
    next: u64,
    tally: BulkAnswer,
    rejects: Option<std::fs::File>,
    shown: u64,
    has_unknown_op: bool,
    warnings: BTreeMap<String, u64>,
    warned_shown: usize,
    findings: ValueFindings,
    stored: Arc<Stored>,
    stops_at_older_batch: bool,
}

impl Load {
    async fn run(
        mut self,
        client: Client,
        plan: Plan,
        records: Records,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        if self.first_line > 0 {
            let lines = self.first_line;
            self.screen.say(&format!("resuming after {lines} lines that are already loaded"));
        }
        let (sent, zone) = (self.state.sent(), self.args.input.time_zone.clone());
        let rest = Plan { skip: self.first_line, ..plan.clone() };
        let (mut guard, ended) = self.args.start(records, rest, Some(self.stored.clone()), sent)?;
        let timeout = Duration::from_secs(self.args.patience);
        let sending = Sending { sent, zone, timeout };
        let mut running: JoinSet<anyhow::Result<(u64, usize, Loaded)>> = JoinSet::new();
        let (mut number, mut is_at_end) = (0, false);
        let mut refusal = None;
        while !(is_at_end && running.is_empty()) {
            let has_capacity = running.len() < self.args.in_flight as usize;
            tokio::select! {
                biased;
                () = stop.cancelled() => {
                    self.save()?;
                    bail!("load interrupted; rerun it with the same files to resume");
                }
                Some(ended) = running.join_next() => {
                    let (number, lines, loaded) = ended??;
                    self.on_loaded(number, lines, loaded)?;
                }
                checked = guard.try_next(), if has_capacity && !is_at_end => match checked? {
                    None => is_at_end = true,
                    Some(Checked { older: Some(counts), .. }) if self.stops_at_older_batch => {
                        refusal = Some(counts.evidence());
                        is_at_end = true;
                    }
                    Some(Checked { batch, superseded, has_consent, .. }) => {
                        let client = if has_consent { replacing(&client) } else { client.clone() };
                        let (sending, this) = (sending.clone(), number);
                        running.spawn(async move {
                            let lines = batch.count() + superseded;
                            let mut loaded = load_batch(&client, batch, &sending).await?;
                            loaded.counts.stale += superseded as u64;
                            Ok((this, lines, loaded))
                        });
                        number += 1;
                    }
                },
            }
        }
        self.save()?;
        if let Some(evidence) = refusal {
            return self.refuse(&evidence);
        }
        let marker = Marker::new(client, sending, self.args.as_of.is_some());
        self.conclude(guard, ended, &plan, marker, &stop).await
    }

    /// Ends the load of a pipe before a batch that is older than the store.
    fn refuse(mut self, evidence: &str) -> anyhow::Result<()> {
        self.screen.end();
        // With a checkpoint, the next attempt would count as resumed and would not be checked.
        if let Some(path) = &self.path {
            State::remove(path)?;
        }
        let stopped = match self.state.lines {
            0 => "nothing was stored".to_string(),
            lines => format!("stopped after {lines} lines"),
        };
        bail!("{stopped}: {evidence}; {}", older::REMEDY)
    }

    /// Reports on a load that has sent all its batches.
    async fn conclude(
        mut self,
        guard: Guard,
        ended: ReadResult,
        plan: &Plan,
        mut marker: Marker,
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let survey = ended.await.context("the reader thread exited unexpectedly")?;
        // A load that sent nothing has nothing to resume, and its checkpoint would block the next
        // attempt with a corrected file or mapping.
        if let Some(path) = self.path.as_ref().filter(|_| survey.is_err() && self.state.lines == 0)
        {
            State::remove(path)?;
        }
        let survey = survey?;
        let advice = survey.all_advice(&self.findings, &self.args);
        let narrowed = guard.advice();
        let files = (self.first_line == 0).then_some(&survey.completeness);
        let absent = self.args.absent;
        let mut outlook = Outlook::of(guard, files, &absent, stop).await;
        for advice in advice.into_iter().chain(narrowed).chain(outlook.advice(&absent)) {
            self.screen.say(&format!("warning: {advice}"));
        }
        if survey.census.has_assumed_offers() {
            self.screen.say(&survey.census.line());
        }
        if let Some(hint) = self.args.input.hint.filter(|_| self.has_unknown_op) {
            self.screen.say(&format!("hint: {hint}"));
        }
        let mut refusal = None;
        if absent.mark_absent {
            // A failure here leaves the checkpoint, so the next attempt resumes with this step.
            let marking = self.mark_absent(&mut outlook, plan, &mut marker, stop);
            let marked = stop.run_until_cancelled(marking).await.filter(|_| !stop.is_cancelled());
            refusal =
                marked.context("load interrupted; rerun it with the same files to resume")??;
            outlook.set_marked(marker.marked);
        }
        let finished = self.finish(&survey, &outlook);
        let Some(refusal) = refusal else { return finished };
        let loaded = finished.map_or_else(|error| error.to_string(), |()| LOADED.to_string());
        bail!("{loaded}, but no offer was taken off the market: {refusal:#}")
    }

    /// Takes the absent offers off the market, or returns why that is not allowed.
    async fn mark_absent(
        &mut self,
        outlook: &mut Outlook,
        plan: &Plan,
        marker: &mut Marker,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<anyhow::Error>> {
        self.screen.end();
        if self.first_line > 0 {
            // The keys of the records before the interruption are not known yet.
            let (mut guard, ended) =
                older::start_comparison(&self.args, plan, &self.stored, self.state.sent())?;
            while guard.try_next().await?.is_some() {}
            let survey = ended.await.context("the reader thread exited unexpectedly")??;
            outlook.count_absent(guard, Some(&survey.completeness), &self.args.absent, stop).await;
        }
        let (offers, excess) = match outlook.absent() {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(None),
            Err(obstacle) => return Ok(Some(obstacle)),
        };
        if let Some(excess) = excess
            && let Err(refusal) = off_market::confirm(excess, offers.count, stop).await
        {
            return Ok(Some(refusal));
        }
        let report = |marked: u64| {
            if !self.args.for_console {
                let text = format!("{marked} of {} offers taken off the market", offers.count);
                self.screen.progress(marked, 0, &text);
            }
        };
        marker.run(offers, report).await.context("cannot take the absent offers off the market")?;
        Ok(None)
    }

    fn on_loaded(&mut self, number: u64, lines: usize, loaded: Loaded) -> anyhow::Result<()> {
        let Loaded { counts, rejected, warnings, warned } = loaded;
        self.tally.add_counts(&counts);
        add(&mut self.warnings, &warnings);
        for ((file, line), Rejection { code, detail, .. }) in warned {
            if self.warned_shown < WARNED_SHOWN {
                let file = self.args.files[file].display();
                self.screen.say(&format!("{file}:{line}: warning: {code}: {detail}"));
            }
            self.warned_shown += 1;
        }
        for (place, rejection) in &rejected {
            self.on_rejected(*place, rejection)?;
        }
        self.done.insert(number, (lines as u64, rejected.len() as u64));
        while let Some((lines, rejected)) = self.done.remove(&self.next) {
            self.next += 1;
            self.state.lines += lines;
            self.state.rejected += rejected;
        }
        if self.saved.elapsed() >= CHECKPOINT_INTERVAL {
            self.save()?;
        }
        let lines = self.state.lines;
        if self.args.for_console {
            return self.progress.report(lines);
        }
        let rate = (lines - self.first_line) as f64 / self.began.elapsed().as_secs_f64();
        let text = format!("{lines} lines, {rate:.0}/s, {} rejected", self.state.rejected);
        let read = self.bytes_read.load(Ordering::Relaxed);
        self.screen.progress(read, self.bytes_total.unwrap_or(0), &text);
        Ok(())
    }

    fn on_rejected(&mut self, (file, line): Place, rejection: &Rejection) -> anyhow::Result<()> {
        let file = self.args.files[file].display().to_string();
        let Rejection { code, detail, .. } = rejection;
        if let Some(rejects) = &mut self.rejects {
            let record = json!({"file": file, "line": line, "code": code, "detail": detail});
            writeln!(rejects, "{record}").context("cannot write the rejected lines")?;
        }
        self.has_unknown_op |= code == Code::UnknownOp.as_str();
        self.shown += 1;
        match self.shown {
            1..=REJECTED_SHOWN => self.screen.say(&format!("{file}:{line}: {code}: {detail}")),
            n if n == REJECTED_SHOWN + 1 => {
                self.screen.say("further rejections are not shown; --rejects saves all of them")
            }
            _ => {}
        }
        Ok(())
    }

    fn save(&mut self) -> anyhow::Result<()> {
        self.saved = Instant::now();
        if let Some(rejects) = &self.rejects {
            rejects.sync_all().context("cannot write the rejected lines")?;
        }
        match &self.path {
            Some(path) => self.state.save(path),
            None => Ok(()),
        }
    }

    fn finish(mut self, survey: &Survey, outlook: &Outlook) -> anyhow::Result<()> {
        let BulkAnswer { applied, unchanged, stale, duplicate, suspect, .. } = self.tally;
        let (lines, rejected) = (self.state.lines, self.state.rejected);
        self.screen.end();
        if let Some(path) = &self.path {
            State::remove(path)?;
        }
        let mut report = json!({
            "lines": lines, "resumed_behind": self.first_line, "applied": applied,
            "unchanged": unchanged, "stale": stale, "duplicate": duplicate, "suspect": suspect,
            "rejected": rejected, "seconds": self.began.elapsed().as_secs_f64(),
        });
        let counts: BTreeMap<String, u64> = serde_json::from_value(json!(survey.census))?;
        for (kind, count) in counts.iter().chain(&self.warnings) {
            report[kind.as_str()] = (*count).into();
        }
        if survey.listings > 0 {
            self.screen.say(&survey.coverage.line());
        }
        self.screen.say(&outlook.line());
        if !matches!(self.args.output.format(), Format::Table) {
            report["coverage"] = json!(survey.coverage);
            report["compared"] = outlook.is_compared().into();
            let fields: BTreeMap<String, Value> = serde_json::from_value(json!(outlook))?;
            fields.into_iter().for_each(|(name, value)| report[name] = value);
        }
        match self.args.output.format() {
            Format::Json => output::line(&serde_json::to_string_pretty(&report)?)?,
            Format::Ndjson => output::line(&report.to_string())?,
            Format::Table => {
                for (name, value) in report.as_object().into_iter().flatten() {
                    output::line(&format!("{name:21} {value}"))?;
                }
            }
        }
        let is_whole = self.first_line == 0;
        if rejected > 0 {
            let count = rejections(rejected, lines, "were", platbook_listing::parser().id_name());
            let rest = if rejected < lines { "the rest were loaded" } else { "nothing was stored" };
            bail!("{count}; {rest}");
        }
        let has_effect = applied + unchanged + duplicate > 0;
        ensure!(
            has_effect || !is_whole || lines == 0,
            "nothing was stored: {}",
            all_superseded(lines)
        );
        Ok(())
    }
}

/// Returns the wall-clock time, used to timestamp all listings of a load.
#[allow(clippy::disallowed_methods, reason = "the time of this load, kept with it")]
pub(crate) fn now() -> TimeMs {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    TimeMs(now.map_or(0, |now| now.as_millis() as u64))
}
