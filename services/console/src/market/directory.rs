//! Keeps a file for each mirror, so that a restarted console does not read the listings again.
//!
//! The files are a cache. Each names the version that it holds, and is compared with the store like
//! any other mirror. One that is missing, damaged, or from another release or field mapping costs
//! only a read of its ZIP. Nothing is synced for that reason, and failures are only logged.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use bincode::{Decode, Encode};
use platbook_protocol::{TimeMs, Zip};
use platbook_server::blocking::blocking;
use xxhash_rust::xxh3::xxh3_64;

use super::mirror::Mirror;
use super::records::{Records, pop_frame, push_frame};
use super::version::{Incarnation, Version};

const FORMAT: u8 = 1;
const EXTENSION: &str = "rows";
const DRAFT_EXTENSION: &str = "draft";
const BYTES_MAX: u64 = 1 << 30;
/// The directory is listed, and reduced to its limit, whenever this much has been written.
const TRIM_INTERVAL_BYTES: u64 = BYTES_MAX / 16;
/// The least space that a file takes.
const BLOCK_BYTES: u64 = 4_096;
/// An older file is kept only while its ZIP is unchanged.
const OUTDATED_AGE_MS_MAX: u64 = 7 * 86_400_000;

#[derive(Decode, Encode)]
struct Header {
    /// Identifies the release and the field mapping, which determine the row of a listing.
    model: u64,
    zip: Zip,
    incarnation: Option<Incarnation>,
    version: Option<Version>,
}

/// Returns the format, the header and the records, followed by their checksum.
fn encode(model: u64, zip: Zip, mirror: &Mirror) -> Vec<u8> {
    let Mirror { incarnation, version, ref records } = *mirror;
    let mut bytes = vec![FORMAT];
    push_frame(&Header { model, zip, incarnation, version }, &mut bytes);
    bytes.extend(records.bytes());
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

fn decode(model: u64, zip: Zip, bytes: &[u8]) -> Option<Mirror> {
    let (checked, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(checked).to_le_bytes() != *checksum {
        return None;
    }
    let mut rest = checked.strip_prefix(&[FORMAT])?;
    let header = pop_frame::<Header>(&mut rest).filter(|it| it.model == model && it.zip == zip)?;
    let Header { incarnation, version, .. } = header;
    Some(Mirror { incarnation, version, records: Records::parse(rest)? })
}

struct File {
    path: PathBuf,
    zip: Zip,
    bytes: u64,
    modified: TimeMs,
}

/// Lists only the files that the console writes, because the directory may have others.
fn list(dir: &Path) -> io::Result<Vec<File>> {
    let describe = |entry: io::Result<fs::DirEntry>| {
        let path = entry.ok()?.path();
        let (name, extension) = path.file_name()?.to_str()?.split_once('.')?;
        let zip = Zip::try_parse(name).filter(|zip| zip.as_str() == name)?;
        let metadata = path.metadata().ok()?;
        let modified = metadata.modified().ok()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let modified = TimeMs(modified.as_millis() as u64);
        let bytes = metadata.len().next_multiple_of(BLOCK_BYTES);
        let is_own = [EXTENSION, DRAFT_EXTENSION].contains(&extension);
        is_own.then_some(File { path, zip, bytes, modified })
    };
    Ok(fs::read_dir(dir)?.filter_map(describe).collect())
}

/// Removes the oldest files until the others fit.
fn trim(dir: &Path, bytes_max: u64) -> io::Result<()> {
    let mut files = list(dir)?;
    files.sort_by_key(|file| Reverse(file.modified));
    let mut bytes = 0;
    for file in files {
        bytes += file.bytes;
        if bytes > bytes_max {
            remove(&file.path)?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Rows include the positions of sales whose address is withheld, so only the owner may enter.
fn create(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// The directory of `--cache`.
pub(crate) struct Directory {
    path: PathBuf,
    model: u64,
    /// The bytes written since the last [`trim`].
    written: AtomicU64,
}

impl Directory {
    pub(crate) fn open(path: PathBuf) -> io::Result<Directory> {
        create(&path)?;
        // The parser's fingerprint includes the release.
        let parts =
            [platbook_listing::parser().fingerprint(), platbook_listing::mapping().fingerprint()];
        let model = xxh3_64(parts.map(u64::to_le_bytes).as_flattened());
        // The first write trims, in case earlier processes each wrote too little to do so.
        Ok(Directory { path, model, written: TRIM_INTERVAL_BYTES.into() })
    }

    fn path_of(&self, zip: Zip) -> PathBuf {
        self.path.join(zip.as_str()).with_extension(EXTENSION)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let result = blocking(work).await.unwrap_or_else(|lost| Err(io::Error::other(lost)));
        let dir = self.path.display();
        result.inspect_err(|error| tracing::warn!(%dir, %error, "cannot use --cache")).ok()
    }

    pub(super) async fn read(&self, zip: Zip) -> Option<Mirror> {
        self.read_file(self.path_of(zip), zip).await
    }

    async fn read_file(&self, path: PathBuf, zip: Zip) -> Option<Mirror> {
        let model = self.model;
        let read = move || match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(decode(model, zip, &bytes?)),
        };
        self.run(read).await?
    }

    pub(super) async fn write(&self, zip: Zip, mirror: &Mirror) {
        let path = self.path_of(zip);
        if mirror.records.count() == 0 {
            // Visitors can ask for any number of ZIPs that do not exist.
            self.run(move || remove(&path)).await;
            return;
        }
        let bytes = encode(self.model, zip, mirror);
        let size = (bytes.len() as u64).next_multiple_of(BLOCK_BYTES);
        let should_trim = self.written.fetch_add(size, Ordering::Relaxed) >= TRIM_INTERVAL_BYTES;
        if should_trim {
            self.written.store(0, Ordering::Relaxed);
        }
        let dir = self.path.clone();
        let write = move || {
            // An administrator may remove the directory at any time.
            create(&dir)?;
            let draft = path.with_extension(DRAFT_EXTENSION);
            if let Err(error) = fs::write(&draft, bytes).and_then(|()| fs::rename(&draft, path)) {
                // On a full disk, the space is needed elsewhere.
                return remove(&draft).and(Err(error));
            }
            if should_trim { trim(&dir, BYTES_MAX) } else { Ok(()) }
        };
        self.run(write).await;
    }

    /// Removes each old file, unless `is_current` confirms its ZIP and version.
    pub(super) async fn sweep(
        &self,
        now: TimeMs,
        is_current: impl AsyncFn(Zip, Option<Version>) -> bool,
    ) {
        let dir = self.path.clone();
        let mut files = self.run(move || list(&dir)).await.unwrap_or_default();
        files.retain(|file| now.0.abs_diff(file.modified.0) > OUTDATED_AGE_MS_MAX);
        for File { path, zip, .. } in files {
            let is_kept = match self.read_file(path.clone(), zip).await {
                Some(mirror) => is_current(zip, mirror.version).await,
                None => false,
            };
            if !is_kept {
                self.run(move || remove(&path)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use platbook_protocol::Seq;

    use super::*;
    use crate::market::records::tests::sample;

    const STORED: &[u8] = include_bytes!("../../tests/98103-1.rows");
    const ZIP: Zip = Zip::Code(*b"98103");
    const MODEL: u64 = 7;

    fn mirror() -> Mirror {
        Mirror {
            incarnation: Some(Incarnation { cluster: 1, number: 2 }),
            version: Some(Version { history: 3, seq: Seq(4) }),
            records: sample(),
        }
    }

    /// Writes a file for each of three ZIPs, on the days 1 to 3, beside a file of someone else.
    async fn filled(dir: &Path) -> Directory {
        let directory = Directory::open(dir.to_owned()).unwrap();
        fs::write(dir.join("10001.csv"), "").unwrap();
        for day in 1..=3 {
            let zip = Zip::try_parse(&format!("1000{day}")).unwrap();
            directory.write(zip, &mirror()).await;
            let file = fs::File::open(directory.path_of(zip)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(day * 86_400)).unwrap();
        }
        directory
    }

    fn names(dir: &Path) -> Vec<std::ffi::OsString> {
        let mut names =
            Vec::from_iter(fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name()));
        names.sort();
        names
    }

    #[test]
    fn the_stored_sample_opens_whole() {
        assert_eq!(encode(MODEL, ZIP, &mirror()), STORED);
        let stored = decode(MODEL, ZIP, STORED).unwrap();
        assert_eq!(format!("{:?}", stored.records.rows()), format!("{:?}", sample().rows()));
        assert_eq!((stored.incarnation, stored.version), (mirror().incarnation, mirror().version));
    }

    #[test]
    fn a_file_that_is_damaged_or_from_elsewhere_is_ignored() {
        let bytes = encode(MODEL, ZIP, &mirror());
        assert!(decode(MODEL, ZIP, &bytes).is_some());
        assert!(decode(MODEL + 1, ZIP, &bytes).is_none());
        assert!(decode(MODEL, Zip::Unknown, &bytes).is_none());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(decode(MODEL, ZIP, &damaged).or(decode(MODEL, ZIP, &bytes[..at])).is_none());
        }
    }

    #[tokio::test]
    async fn a_full_directory_loses_its_oldest_files() {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path()).await;
        trim(dir.path(), 2 * BLOCK_BYTES).unwrap();
        assert_eq!(names(dir.path()), ["10001.csv", "10002.rows", "10003.rows"]);
    }

    #[tokio::test]
    async fn a_file_is_removed_once_it_is_both_old_and_outdated() {
        let dir = tempfile::tempdir().unwrap();
        // On day 10, only the file of day 3 is not older than a week.
        let is_current = async |zip: Zip, _| zip.as_str() == "10001";
        filled(dir.path()).await.sweep(TimeMs(10 * 86_400_000), is_current).await;
        assert_eq!(names(dir.path()), ["10001.csv", "10001.rows", "10003.rows"]);
    }
}
