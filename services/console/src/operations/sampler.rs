//! Polls the metrics of the routers and services, and keeps 15 minutes of history for the charts.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use platbook_health::{
    Finding, LAG_SECONDS_MAX, Process, READS, Scrape, ScrapeError, WRITES, check_process,
};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::sources::Source;
use crate::app::App;
use crate::service::Service;

const INTERVAL: Duration = Duration::from_secs(3);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
const SAMPLES_MAX: usize = 300;

/// The state of one process.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct ProcessStatus {
    pub(super) name: String,
    pub(super) url: String,
    /// Completes a sentence that starts with the name.
    pub(super) problem: Option<String>,
    pub(super) lag_seconds: Option<f64>,
    pub(super) backlog: Option<f64>,
    /// The time up to which a sink is complete, in Unix seconds. It survives the sink's outage.
    pub(super) complete_until: Option<f64>,
}

/// Rates are per second. A missing value is a gap in the chart.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Sample {
    at: u64,
    changes: f32,
    reads: Option<f64>,
    writes: Option<f64>,
    read_p99_ms: Option<f64>,
    write_p99_ms: Option<f64>,
    backlog: Option<f64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    pub(super) processes: Vec<ProcessStatus>,
    pub(super) findings: Vec<Finding>,
    /// `None` before the first round.
    pub(super) sources: Option<Vec<Source>>,
    pub(super) samples: VecDeque<Sample>,
}

pub(crate) struct Sampler {
    pub(super) targets: Vec<Service>,
    pub(super) observed: watch::Sender<Observed>,
}

async fn scrape(target: &Service) -> Process {
    let metrics = match timeout(SCRAPE_TIMEOUT, target.probe("/metrics")).await {
        Ok(Ok(page)) if page.status().is_success() => {
            Ok(Scrape::parse(&String::from_utf8_lossy(page.body())))
        }
        Ok(Ok(page)) => Err(ScrapeError::Status(page.status().as_u16())),
        Ok(Err(error)) => Err(ScrapeError::Unreachable(error.to_string())),
        Err(_) => Err(ScrapeError::Timeout),
    };
    Process::new(target.name.clone(), target.endpoint.to_string(), metrics)
}

impl ProcessStatus {
    fn update(&mut self, process: &Process, findings: &[Finding], now: u64) {
        let value = |name| process.metric(name);
        let failure = findings.iter().find(|finding| finding.is_failure());
        let problem = failure.and_then(|failure| failure.cause.strip_prefix(&process.subject()));
        self.problem = problem.map(|problem| problem.trim_start().to_string());
        self.lag_seconds = value("sink_lag_seconds").or_else(|| value("ingest_lag_seconds"));
        self.backlog = value("ingest_queue_messages_waiting");
        if value("sink_last_success_timestamp_seconds") > Some(0.0) {
            self.complete_until = self.lag_seconds.map(|lag| now as f64 - lag);
        }
    }
}

impl Sampler {
    pub(crate) fn new(targets: Vec<Service>) -> Sampler {
        Sampler { targets, observed: watch::Sender::default() }
    }

    /// Samples until the future is dropped.
    pub(crate) async fn run(&self, app: &App) {
        let unobserved = |target: &Service| ProcessStatus {
            name: target.name.clone(),
            url: target.endpoint.to_string(),
            ..ProcessStatus::default()
        };
        let mut processes: Vec<ProcessStatus> = self.targets.iter().map(unobserved).collect();
        let mut previous: Vec<Process> = Vec::new();
        let mut previous_at = Instant::now();
        let mut previous_changes = 0;
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let seconds =
                std::mem::replace(&mut previous_at, Instant::now()).elapsed().as_secs_f64();
            let changes = app.live.published();
            let at = app.unix_seconds();
            let scrapes = join_all(self.targets.iter().map(scrape)).await;
            let mut findings = Vec::new();
            let mut sources = Vec::new();
            for (status, process) in processes.iter_mut().zip(&scrapes) {
                let found = check_process(process, app.clock.wall(), LAG_SECONDS_MAX);
                status.update(process, &found, at);
                sources.extend(Source::of(process, &found));
                findings.extend(found);
            }
            let mut rates = Scrape::default();
            for (before, after) in previous.iter().zip(&scrapes) {
                if let (Ok(before), Ok(after)) = (&before.metrics, &after.metrics) {
                    rates.add_rates(before, after, seconds);
                }
            }
            let sample = Sample {
                at,
                changes: ((changes - previous_changes) as f64 / seconds.max(1.0)) as f32,
                reads: rates.requests(READS),
                writes: rates.requests(WRITES),
                read_p99_ms: rates.p99_ms(READS),
                write_p99_ms: rates.p99_ms(WRITES),
                // Ingesters that share a queue report the same backlog.
                backlog: processes.iter().filter_map(|process| process.backlog).reduce(f64::max),
            };
            self.observed.send_modify(|observed| {
                observed.processes.clone_from(&processes);
                observed.findings = findings;
                observed.sources = Some(sources);
                if observed.samples.len() == SAMPLES_MAX {
                    observed.samples.pop_front();
                }
                observed.samples.push_back(sample);
            });
            previous = scrapes;
            previous_changes = changes;
        }
    }
}
