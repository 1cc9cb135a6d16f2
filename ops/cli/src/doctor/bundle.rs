//! `platbook debug bundle`: saves the doctor's evidence and the configuration in a ZIP archive.
//!
//! No listing or message body is requested, and no file that a setting names is copied.

use std::io::{Cursor, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::Serialize;
use serde_json::json;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::InstallationArgs;
use super::redaction::redacted;
use super::report::Report;
use super::survey::Survey;
use crate::output;

/// Arguments of `debug bundle`.
#[derive(Debug, clap::Args)]
pub(crate) struct BundleArgs {
    /// ZIP archive to create, or `-` for standard output; it must not exist
    #[arg(value_name = "FILE", default_value = "platbook-bundle.zip")]
    archive: PathBuf,
    #[command(flatten)]
    installation: InstallationArgs,
}

/// Writes a bundle. This succeeds during an outage, and then records the errors.
pub(crate) async fn run(args: BundleArgs, config: Option<&Path>) -> anyhow::Result<()> {
    let shown = args.archive.display();
    ensure!(!args.archive.exists(), "{shown} already exists: remove it or name another file");
    let survey = Survey::take(&args.installation).await?;
    let report = Report::new(&survey, args.installation.lag_seconds_max);
    let mut files = vec![
        ("doctor.txt".to_string(), report.table()),
        ("doctor.json".to_string(), serde_json::to_string_pretty(&report)?),
        ("cluster.json".to_string(), status_or_error(&survey.cluster)),
        ("groups.json".to_string(), status_or_error(&survey.groups)),
        ("environment.toml".to_string(), redacted(&environment()).to_string()),
    ];
    if let Some(path) = config.filter(|path| !path.as_os_str().is_empty()) {
        // Parsing also drops the comments, which may hold old passwords.
        let text = std::fs::read_to_string(path);
        let settings = text.with_context(|| format!("cannot read {}", path.display()))?.parse()?;
        files.push(("configuration.toml".to_string(), redacted(&settings).to_string()));
    }
    // Several processes may have the same name, so each gets its index in the report as well.
    for (index, probed) in survey.probed.iter().enumerate() {
        if !probed.samples.is_empty() {
            let name = format!("metrics/{index}-{}.txt", probed.process.name);
            files.push((name, probed.samples.clone()));
        }
    }
    let archive = pack(&files)?;
    if args.archive == Path::new("-") {
        let mut stdout = std::io::stdout().lock();
        return Ok(stdout.write_all(&archive).and_then(|()| stdout.flush())?);
    }
    write(&args.archive, &archive).with_context(|| format!("cannot write {shown}"))?;
    output::line(&format!("wrote {} files to {shown}", files.len()))
}

fn status_or_error(result: &Result<impl Serialize, String>) -> String {
    let document = result.as_ref().map_or_else(|error| json!({"error": error}), |ok| json!(ok));
    format!("{document:#}\n")
}

fn environment() -> toml::Table {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("PLATBOOK_"))?;
        Some((name, toml::Value::String(value.to_string_lossy().into_owned())))
    });
    variables.collect()
}

/// Creates the archive atomically, readable only by its owner.
fn write(path: &Path, archive: &[u8]) -> anyhow::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    file.write_all(archive)?;
    file.persist_noclobber(path)?;
    Ok(())
}

fn pack(files: &[(String, String)]) -> anyhow::Result<Vec<u8>> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        archive.start_file(name.as_str(), SimpleFileOptions::default())?;
        archive.write_all(text.as_bytes())?;
    }
    Ok(archive.finish()?.into_inner())
}
