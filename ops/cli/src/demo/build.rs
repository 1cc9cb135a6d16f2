//! Builds the services in the background while the demo replays the sales.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use platbook_program::screen::Screen;
use tokio::process::{Child, Command};

/// The variable in which `make demo` passes the command that builds the services.
const COMMAND_VARIABLE: &str = "PLATBOOK_BUILD_SERVICES";
const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// The number of lines of the build's output that an error includes.
const LINES_SHOWN: usize = 30;

/// A running build. Dropping it stops the command.
pub(super) struct Build {
    command: String,
    process: Child,
    log: PathBuf,
    started: Instant,
}

impl Build {
    /// Starts the build if `make demo` asked for one. Existing programs may be stale, so Cargo
    /// always runs.
    pub(super) fn start(dir: &Path) -> anyhow::Result<Option<Build>> {
        let Ok(command) = std::env::var(COMMAND_VARIABLE) else { return Ok(None) };
        // The output goes to a file, because it would break up the replay's progress bar.
        let log = dir.join("build.log");
        let file = File::create(&log).context("creating the build log")?;
        let mut shell = Command::new("sh");
        shell.args(["-c", &command]).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let process = shell.kill_on_drop(true).spawn().context("building the services")?;
        Ok(Some(Build { command, process, log, started: Instant::now() }))
    }

    /// Waits for the build to end, and reports its progress meanwhile.
    pub(super) async fn finish(mut self, screen: &mut Screen) -> anyhow::Result<()> {
        let status = loop {
            if let Ok(status) = tokio::time::timeout(REPORT_INTERVAL, self.process.wait()).await {
                break status.context("building the services")?;
            }
            let seconds = self.started.elapsed().as_secs();
            screen.progress(0, 0, &format!("{} ({seconds} s so far)", describe(&self.output())));
        };
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        let tail = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
        let command = &self.command;
        ensure!(status.success(), "building the services failed ({status}): {command}\n{tail}");
        Ok(())
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }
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
