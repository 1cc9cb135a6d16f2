//! Builds the services in the background, in the order in which the demo starts them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_program::screen::Screen;
use tokio::process::Command;
use tokio::sync::mpsc;

/// The variable in which `make demo` passes a shell command. Its arguments are `--bin NAME ...`.
const COMMAND_VARIABLE: &str = "PLATBOOK_BUILD_SERVICES";
/// The programs of each run of Cargo, without `platbook-`. In a single run, the SQL engine would
/// take the cores for minutes from the programs that the site needs.
const STAGES: [&[&str]; 3] =
    [&["search", "comps", "alerts", "console"], &["warehouse", "backup", "restore"], &["sql"]];
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// The number of lines of the build's output that an error includes.
const LINES_SHOWN: usize = 30;

/// The progress of a build.
pub(crate) struct Build {
    /// The outcome of each stage that has ended.
    outcomes: mpsc::Receiver<anyhow::Result<()>>,
    log: PathBuf,
    started: Instant,
}

impl Build {
    /// The number of times that [`Build::next_stage`] must be called.
    pub(crate) const STAGES: u32 = STAGES.len() as u32;

    /// Returns a build if `make demo` asked for one, and the future that runs it. Dropping that
    /// stops the command. Existing programs may be stale, so Cargo always runs.
    pub(crate) fn new(dir: &Path) -> Option<(Build, impl Future<Output = ()> + use<>)> {
        let command = std::env::var(COMMAND_VARIABLE).ok()?;
        // The output goes to a file, because it would break up the replay's progress bar.
        let log = dir.join("build.log");
        let (sender, outcomes) = mpsc::channel(STAGES.len());
        let build = Build { outcomes, log: log.clone(), started: Instant::now() };
        Some((build, async move {
            for programs in STAGES {
                // Nobody receives once the demo is ending.
                let _ = sender.send(compile(&command, programs, &log).await).await;
            }
        }))
    }

    /// Returns whether a stage has yet to end.
    pub(crate) fn is_running(&self) -> bool {
        !self.outcomes.is_closed()
    }

    /// Waits for the next stage to end. Meanwhile, it reports progress and calls `tick`.
    pub(crate) async fn next_stage(
        &mut self,
        screen: &mut Screen,
        mut tick: impl FnMut(&mut Screen) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut reported_at = Instant::now();
        loop {
            if let Ok(outcome) = tokio::time::timeout(POLL_INTERVAL, self.outcomes.recv()).await {
                return outcome.context("the build has no further stage")?;
            }
            tick(screen)?;
            if reported_at.elapsed() >= REPORT_INTERVAL {
                reported_at = Instant::now();
                let (state, seconds) =
                    (describe(&read(&self.log)), self.started.elapsed().as_secs());
                screen.progress(0, 0, &format!("{state} ({seconds} s so far)"));
            }
        }
    }
}

async fn compile(command: &str, programs: &[&str], log: &Path) -> anyhow::Result<()> {
    let file =
        File::options().create(true).append(true).open(log).context("opening the build log")?;
    let mut shell = Command::new("sh");
    shell.args(["-c", command, "sh"]);
    shell.args(programs.iter().flat_map(|name| ["--bin".to_string(), format!("platbook-{name}")]));
    shell.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).kill_on_drop(true);
    let status = shell.status().await.context("building the services")?;
    let output = read(log);
    let lines: Vec<&str> = output.lines().collect();
    let tail = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    let programs = programs.join(", ");
    ensure!(status.success(), "building {programs} failed ({status}): {command}\n{tail}");
    Ok(())
}

fn read(log: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
}

/// Summarises what Cargo has printed so far.
fn describe(output: &str) -> String {
    let started = output.lines().filter_map(|line| line.trim().strip_prefix("Compiling "));
    let crates: Vec<&str> = started.filter_map(|rest| rest.split(' ').next()).collect();
    match crates.last() {
        Some(name) => format!("compiling crate number {}, {name}", crates.len()),
        None => output.lines().last().unwrap_or("starting the build").trim().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_names_the_newest_crate_or_the_reason_for_waiting() {
        let waiting = "    Blocking waiting for file lock on build directory\n";
        assert_eq!(describe(""), "starting the build");
        assert_eq!(describe(waiting), waiting.trim());
        let output = format!("{waiting}   Compiling arrow v60.0.0\n   Compiling redb v3.1.0\n");
        assert_eq!(describe(&output), "compiling crate number 2, redb");
    }
}
