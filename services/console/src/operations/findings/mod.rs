//! Runs `platbook doctor` regularly, for the operations page and the administrators' emails.
//!
//! [`report`] reads its output, [`ledger`] decides what to send, and [`notice`] sends it. The
//! ledger is a local file, because the store is among the things that can fail. Checking and
//! sending run side by side, so a relay that hangs does not delay the page.

mod ledger;
mod notice;
mod report;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use platbook_health::{Check, Finding, Severity};
use platbook_server::blocking::blocking;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::ledger::{Delivery, Ledger};
use self::notice::Notice;
use self::report::Report;
use super::command::{ERROR_PREFIX, Launcher};
use super::state_file;
use crate::app::App;
use crate::members::administrators;

/// The doctor's own deadlines add up to 20 seconds.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(45);
/// The pause between checks while someone has the page open, or the server is starting.
const WATCHED_PAUSE: Duration = Duration::from_secs(5);
/// For this long, a failure may only mean that another service has not finished starting.
const STARTUP: Duration = Duration::from_secs(120);

#[derive(Clone)]
struct Checked {
    report: Report,
    /// In Unix seconds.
    at: u64,
}

pub(super) struct Doctor {
    file: PathBuf,
    launcher: Launcher,
    /// The value of the doctor's `--monitor`.
    monitor: String,
    every: Duration,
    is_watched: Notify,
    latest: watch::Sender<Option<Checked>>,
    /// The checks at the regular interval. Only they count, so the page does not hasten an email.
    regular: watch::Sender<Option<Checked>>,
    ledger: watch::Sender<Ledger>,
    /// Why the file lags behind the ledger.
    save_error: watch::Sender<Option<String>>,
}

/// What the page says about the checks themselves.
#[derive(Serialize)]
pub(super) struct Status {
    checked: Option<u64>,
    recipients: Vec<String>,
}

/// Returns whether a report will soon be outdated, and must not await the page's first visitor.
fn may_be_starting(report: &Report, uptime: Duration) -> bool {
    uptime < STARTUP && report.findings.iter().any(|one| one.severity <= Severity::Problem)
}

impl Doctor {
    pub(super) fn open(
        file: PathBuf,
        launcher: Launcher,
        monitor: &[String],
        every: Duration,
    ) -> io::Result<Doctor> {
        Ok(Doctor {
            ledger: watch::Sender::new(state_file::read(&file)?),
            file,
            launcher,
            monitor: monitor.join(","),
            every,
            is_watched: Notify::new(),
            latest: watch::Sender::default(),
            regular: watch::Sender::default(),
            save_error: watch::Sender::default(),
        })
    }

    /// Completes the console's own `findings`, and asks for a fresh check.
    pub(super) fn show(&self, app: &App, findings: &mut Vec<Finding>) -> Status {
        self.is_watched.notify_one();
        let latest = self.latest.borrow().clone();
        if let Some(latest) = &latest {
            *findings = latest.report.updated_with(std::mem::take(findings));
        }
        let mut warn = |cause: String, remedy, error: &str| {
            findings.push(Severity::Warning.of(Check::Processes, cause, remedy).with_detail(error));
        };
        let recipients = administrators(app);
        for address in &recipients {
            if let Some(error) = self.ledger.borrow().error_of(address) {
                let remedy = "Check the alerts service, its relay and the address.";
                warn(format!("Findings cannot be emailed to {address}"), remedy, error);
            }
        }
        if let Some(error) = &*self.save_error.borrow() {
            let remedy = "Repair its disk or permissions, or a restart will repeat some emails.";
            warn(format!("Cannot write {}", self.file.display()), remedy, error);
        }
        Status { checked: latest.map(|latest| latest.at), recipients }
    }

    pub(super) async fn run(&self, app: &App) {
        tokio::join!(self.keep_checking(app), self.keep_telling(app));
    }

    async fn keep_checking(&self, app: &App) {
        let opened = Instant::now();
        // The first checks do not count, because the other services may be starting too.
        let mut next_regular = opened + self.every;
        loop {
            let started = Instant::now();
            let report = self.check().await;
            let report = report.unwrap_or_else(|error| Report::failed(format!("{error:#}")));
            let is_starting = may_be_starting(&report, started - opened);
            let checked = Some(Checked { report, at: app.unix_seconds() });
            if started >= next_regular {
                next_regular = started + self.every;
                self.regular.send_replace(checked.clone());
            }
            self.latest.send_replace(checked);
            let wanted = async {
                sleep(WATCHED_PAUSE).await;
                if !is_starting {
                    self.is_watched.notified().await;
                }
            };
            // Either outcome calls for a check.
            let _ = timeout_at(next_regular, wanted).await;
        }
    }

    async fn check(&self) -> anyhow::Result<Report> {
        let mut command = self.launcher.command("doctor")?;
        if !self.monitor.is_empty() {
            // A URL may contain a password, which the command line would reveal.
            command.env("PLATBOOK_MONITOR", &self.monitor);
        }
        let output = timeout(DOCTOR_TIMEOUT, command.output()).await.context("it timed out")??;
        // If there are problems, the command fails but still prints its report.
        serde_json::from_slice(&output.stdout).map_err(|_| {
            let error = String::from_utf8_lossy(&output.stderr);
            anyhow!("{} ({})", error.trim().trim_start_matches(ERROR_PREFIX), output.status)
        })
    }

    async fn keep_telling(&self, app: &App) {
        let Some((alerts, sign_in)) = app.alerts.as_ref().zip(app.sign_in.as_ref()) else { return };
        let mut checks = self.regular.subscribe();
        let mut ledger = self.ledger.borrow().clone();
        while checks.changed().await.is_ok() {
            let Some(Checked { report, at }) = checks.borrow_and_update().clone() else { continue };
            ledger.observe(&report, at);
            let due = ledger.due(&administrators(app));
            self.save(&ledger).await;
            for (address, events) in due {
                let open = Vec::from_iter(ledger.open());
                let notice = Notice::new(address, &events, &open, &sign_in.origin);
                let delivery = notice.send(alerts).await;
                if let Delivery::Failed(error) | Delivery::Unconfirmed(error) = &delivery {
                    tracing::warn!(error, "cannot email the findings to an administrator");
                }
                ledger.settle(&notice.email, delivery);
                self.save(&ledger).await;
            }
        }
    }

    /// A failure does not stop the emails, because they may be about the full disk.
    async fn save(&self, ledger: &Ledger) {
        if self.ledger.send_replace(ledger.clone()) == *ledger && self.save_error.borrow().is_none()
        {
            return;
        }
        let file = self.file.clone();
        let ledger = ledger.clone();
        let saved = blocking(move || state_file::write(&file, &ledger)).await;
        let error = saved.unwrap_or_else(|lost| Err(io::Error::other(lost))).err();
        self.save_error.send_replace(error.map(|error| error.to_string()));
    }
}
