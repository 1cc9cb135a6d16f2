//! Runs `platbook load` for one stage of an upload, and collects what it prints.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Deserialize;
use tokio::fs;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;

use super::state::{Options, Outcome, Report, Stage, Suggestion, Upload};
use crate::operations::command::{ERROR_PREFIX, Launcher};

pub(super) const DIRECTORY_PREFIX: &str = "upload-";
const MESSAGES_MAX: usize = 100;
const MESSAGE_CHARS_MAX: usize = 2_000;

/// The files of one upload.
pub(super) struct Files {
    pub(super) dir: PathBuf,
    /// It has a directory of its own, so that its name cannot be that of another file.
    pub(super) content: PathBuf,
    pub(super) rejects: PathBuf,
    mapping: PathBuf,
    checkpoint: PathBuf,
}

impl Files {
    pub(super) fn of(root: &Path, upload: &Upload) -> Files {
        let dir = root.join(format!("{DIRECTORY_PREFIX}{}", upload.id));
        Files {
            content: dir.join("content").join(&upload.name),
            rejects: dir.join("rejects.ndjson"),
            mapping: dir.join("mapping.toml"),
            checkpoint: dir.join("checkpoint.json"),
            dir,
        }
    }

    /// Removes the server's directories from a message.
    fn shorten(&self, message: &str) -> String {
        let dir = format!("{}/", self.dir.display());
        let message = message.replace(&format!("{dir}content/"), "").replace(&dir, "");
        format!("{message:.MESSAGE_CHARS_MAX$}")
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Progress { progress: u64 },
    Refusal { refused: bool },
    Suggestion(Suggestion),
    Report(Report),
}

fn add_options(command: &mut Command, options: &Options) {
    let Options { encoding, sheet, time_zone, as_of, overwrite } = options;
    let flags =
        [("encoding", encoding), ("sheet", sheet), ("time-zone", time_zone), ("as-of", as_of)];
    // With `=`, a value cannot be taken for another flag.
    let given = flags.into_iter().filter(|(_, value)| !value.is_empty());
    command.args(given.map(|(flag, value)| format!("--{flag}={value}")));
    command.args(overwrite.then_some("--overwrite"));
}

pub(super) async fn start(
    launcher: &Launcher,
    files: &Files,
    upload: &Upload,
) -> anyhow::Result<Child> {
    let mut command = launcher.command("load")?;
    command.args(["--for-console", "--track-history"]).arg(&files.content);
    add_options(&mut command, &upload.options);
    if let Some(mapping) = &upload.mapping {
        fs::write(&files.mapping, mapping).await.context("cannot write the mapping")?;
        command.arg("--mapping").arg(&files.mapping);
    }
    if upload.stage == Stage::Loading {
        command.arg("--state").arg(&files.checkpoint).arg("--rejects").arg(&files.rejects);
        command.args(upload.is_older().then_some("--allow-older"));
        if let Some(count) = upload.max_absent {
            command.arg("--mark-absent").arg(format!("--max-absent={count}"));
        }
    } else {
        // A load under another mapping must start from the first record.
        for file in [&files.checkpoint, &files.rejects] {
            match fs::remove_file(file).await {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed.context("cannot discard the previous load's progress")?,
            }
        }
        fs::File::open(&files.dir).await?.sync_all().await?;
        command.arg(if upload.mapping.is_some() { "--dry-run" } else { "--suggest-mapping" });
    }
    command.spawn().context("cannot start the load")
}

/// Waits for the command to end, and publishes the number of `records` that it has finished.
pub(super) async fn collect(
    child: &mut Child,
    files: &Files,
    records: &watch::Sender<u64>,
) -> anyhow::Result<Outcome> {
    let mut stdout = BufReader::new(child.stdout.take().context("stdout is not piped")?).lines();
    let mut stderr = BufReader::new(child.stderr.take().context("stderr is not piped")?).lines();
    let mut outcome = Outcome::default();
    let results = async {
        while let Some(line) = stdout.next_line().await? {
            match serde_json::from_str(&line)? {
                Line::Progress { progress } => records.send_modify(|records| *records = progress),
                Line::Refusal { refused } => outcome.is_refused = refused,
                Line::Suggestion(suggestion) => outcome.suggestion = Some(suggestion),
                Line::Report(report) => outcome.report = Some(report),
            }
        }
        io::Result::Ok(())
    };
    let messages = async {
        while let Some(line) = stderr.next_line().await? {
            // The second prefix is that of an invalid option.
            if let Some(error) = line.strip_prefix(ERROR_PREFIX).or(line.strip_prefix("error: ")) {
                outcome.error = Some(files.shorten(error));
            } else if outcome.error.is_none() && outcome.messages.len() < MESSAGES_MAX {
                outcome.messages.push(files.shorten(&line));
            }
        }
        Ok(())
    };
    tokio::try_join!(results, messages)?;
    let status = child.wait().await?;
    if !status.success() {
        outcome.error.get_or_insert(format!("the loader ended unexpectedly ({status})"));
    }
    Ok(outcome)
}
