//! The optional parts of the administrator's pages, which run commands and keep local files.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::OptionFuture;
use platbook_client::ClientFlags;
use platbook_protocol::TimeMs;

use super::command::Launcher;
use super::findings::Doctor;
use super::upload::Uploads;
use crate::app::App;

#[derive(Debug, clap::Args)]
pub(crate) struct ToolArgs {
    /// Let administrators load files in the browser, and keep them in this directory meanwhile;
    /// needs --operator, and works with one replica only
    #[arg(long, value_name = "DIR", env = "PLATBOOK_CONSOLE_UPLOADS")]
    uploads: Option<PathBuf>,
    /// Run `platbook doctor` regularly, show its findings, email them to the administrators, and
    /// record in this file what was sent
    #[arg(long, value_name = "FILE", env = "PLATBOOK_CONSOLE_FINDINGS")]
    findings: Option<PathBuf>,
    /// Interval between the checks of --findings
    #[arg(long, value_name = "SECONDS", env = "PLATBOOK_CONSOLE_DOCTOR_EVERY")]
    #[arg(default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    doctor_every: u32,
    /// The console's configuration file, whose field mapping also applies to uploads.
    #[arg(skip)]
    pub(crate) config: Option<PathBuf>,
}

pub(crate) struct Tools {
    pub(super) uploads: Option<Arc<Uploads>>,
    pub(super) doctor: Option<Doctor>,
}

impl ToolArgs {
    /// `monitor` has the `NAME=URL` of every process that the doctor is to check.
    pub(crate) fn open(
        self,
        client: &ClientFlags,
        monitor: &[String],
        may_operate: bool,
    ) -> anyhow::Result<Tools> {
        ensure!(may_operate || self.uploads.is_none(), "--uploads requires --operator");
        let launcher = Launcher::new(client, self.config.as_deref());
        let every = Duration::from_secs(self.doctor_every.into());
        let uploads = self.uploads.map(|dir| Uploads::open(&dir, launcher.clone()).map(Arc::new));
        let doctor = self.findings.map(|file| Doctor::open(file, launcher, monitor, every));
        Ok(Tools {
            uploads: uploads.transpose().context("cannot use --uploads")?,
            doctor: doctor.transpose().context("cannot use --findings")?,
        })
    }
}

impl Tools {
    /// Returns the start of the latest upload that was loaded to its end.
    pub(crate) fn last_upload(&self) -> Option<TimeMs> {
        self.uploads.as_ref()?.last_load().map(|seconds| TimeMs(seconds * 1_000))
    }

    /// Does the background work until the future is dropped.
    pub(crate) async fn run(&self, app: &App) {
        tokio::join!(
            OptionFuture::from(self.uploads.as_ref().map(|it| it.run(app.alerts.as_ref()))),
            OptionFuture::from(self.doctor.as_ref().map(|doctor| doctor.run(app))),
            std::future::pending::<()>(),
        );
    }
}
