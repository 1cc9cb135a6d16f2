//! Finds the files of an archive, and divides them among its parts.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_storage::Location;
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::xxh3_64;

use super::staged::BUCKETS;
use crate::archive_state::Buckets;

/// One of the processes that share an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// Counted from 1.
    pub(super) number: u16,
    pub(super) count: u16,
}

/// Parses two numbers that a slash separates.
pub(super) fn fraction(text: &str) -> Option<(u16, u16)> {
    let (number, count) = text.split_once('/')?;
    let count = count.parse().ok().filter(|count| (1..=BUCKETS).contains(count))?;
    Some((number.parse().ok()?, count))
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Part, String> {
        match fraction(text) {
            Some((number, count)) if (1..=count).contains(&number) => Ok(Part { number, count }),
            _ => {
                Err(format!("expected a number from 1 and a count of up to {BUCKETS}, such as 1/4"))
            }
        }
    }
}

impl Part {
    /// Returns the part's share of a merge.
    pub(super) fn buckets(self) -> Buckets {
        let end = |number: u16| u32::from(number) * u32::from(BUCKETS) / u32::from(self.count);
        end(self.number - 1) as u16..end(self.number) as u16
    }
}

pub(super) struct ArchiveFile {
    /// The path or URL, for messages.
    pub(super) shown: String,
    /// The name on which all machines agree, wherever they have mounted the file.
    name: String,
    source: Source,
}

enum Source {
    Local(PathBuf),
    Object(Arc<dyn ObjectStore>, object_store::path::Path),
}

/// A file that can be opened by its path for as long as this value exists.
pub(super) struct LocalFile {
    pub(super) path: PathBuf,
    _download: Option<NamedTempFile>,
}

impl ArchiveFile {
    /// Downloads an object, because workbooks and the checks of values read a file repeatedly.
    pub(super) async fn fetch(&self) -> anyhow::Result<LocalFile> {
        let (storage, key) = match &self.source {
            Source::Local(path) => return Ok(LocalFile { path: path.clone(), _download: None }),
            Source::Object(storage, key) => (storage, key),
        };
        let mut copy = NamedTempFile::new()?;
        let mut chunks = storage.get(key).await?.into_stream();
        while let Some(chunk) = chunks.try_next().await? {
            let failed = || format!("cannot write to {}", std::env::temp_dir().display());
            copy.write_all(&chunk).with_context(failed)?;
        }
        Ok(LocalFile { path: copy.path().to_path_buf(), _download: Some(copy) })
    }
}

/// Returns the files that the arguments name or contain, in an order of its own.
pub(super) async fn list(arguments: &[PathBuf]) -> anyhow::Result<Vec<ArchiveFile>> {
    let mut files = Vec::new();
    for argument in arguments {
        let before = files.len();
        let listed = match argument.to_str().map(Location::from_str).transpose()? {
            Some(Location::Bucket { name, prefix }) => list_bucket(name, &prefix, &mut files).await,
            Some(Location::Directory(path)) => list_local(&path, &mut files),
            None => list_local(argument, &mut files),
        };
        listed.with_context(|| format!("cannot read {}", argument.display()))?;
        ensure!(files.len() > before, "{} contains no files", argument.display());
    }
    files.sort_by(|a, b| (&a.name, &a.shown).cmp(&(&b.name, &b.shown)));
    files.dedup_by(|a, b| a.shown == b.shown);
    Ok(files)
}

/// File managers and export jobs leave files such as `.DS_Store` and `_SUCCESS`.
fn is_auxiliary(name: &str) -> bool {
    name.starts_with('.') || name == "_SUCCESS"
}

fn list_local(path: &Path, files: &mut Vec<ArchiveFile>) -> anyhow::Result<()> {
    let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
    if !std::fs::metadata(path)?.is_dir() {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let shown = path.display().to_string();
        files.push(ArchiveFile { shown, name, source: Source::Local(path.to_path_buf()) });
        return Ok(());
    }
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if !is_auxiliary(&entry.file_name().to_string_lossy()) {
            list_local(&entry.path(), files)?;
        }
    }
    Ok(())
}

async fn list_bucket(
    bucket: String,
    prefix: &str,
    files: &mut Vec<ArchiveFile>,
) -> anyhow::Result<()> {
    let storage = Location::Bucket { name: bucket.clone(), prefix: String::new() }.open()?;
    let prefix = object_store::path::Path::parse(prefix)?;
    let mut objects: Vec<_> = storage.list(Some(&prefix)).try_collect().await?;
    // S3's console represents a folder as an empty object.
    objects.retain(|it| it.size > 0 && !it.location.filename().is_some_and(is_auxiliary));
    if objects.is_empty() && !prefix.as_ref().is_empty() {
        match storage.head(&prefix).await {
            Err(object_store::Error::NotFound { .. }) => {}
            object => objects.push(object?),
        }
    }
    for object in objects {
        let shown = format!("s3://{bucket}/{}", object.location);
        let source = Source::Object(storage.clone(), object.location);
        files.push(ArchiveFile { name: shown.clone(), shown, source });
    }
    Ok(())
}

/// Returns the name by which the parts of an archive recognize each other.
pub(super) fn archive_name(files: &[ArchiveFile], id_prefix: &str, part: Part) -> String {
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).chain([id_prefix]).collect();
    format!("{:016x}-{}", xxh3_64(names.join("\0").as_bytes()), part.count)
}

/// Returns a part's files with their indexes. Neighbours often have similar sizes, so they go to
/// different parts.
pub(super) fn share(
    files: &[ArchiveFile],
    part: Part,
) -> impl Iterator<Item = (u32, &ArchiveFile)> {
    (0..).zip(files).skip(usize::from(part.number) - 1).step_by(part.count.into())
}
