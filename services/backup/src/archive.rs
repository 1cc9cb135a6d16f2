//! Stores backup files and selects the valid sequence of each series.
//!
//! Two processes may write to the same location, for example during a deployment. The older one
//! exits when it detects the newer one, and no lock is needed in the meantime: if two files have
//! the same number, the newer writer's file wins, and all subsequent files of older writers are
//! ignored. The valid files therefore always form one contiguous stream.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use platbook_protocol::TimeMs;
use platbook_server::Clock;

use crate::lines::{self, Trailer};
use crate::name::{Kind, Name};
use crate::partition::Partition;
use crate::timeline::{self, Timeline};

pub(crate) const NO_SNAPSHOT: &str = "the backup cannot be restored: no snapshot has completed";
const CANNOT_LIST: &str = "cannot list the backup's files";
/// The directory of the partitions.
const PARTITIONS: &str = "slots";
/// The directory in which each writer registers its number.
const WRITERS: &str = "writers";
/// These limit what one check reads, so that a restart does not delay the verdict on a long series.
const INSPECTED_BYTES: u64 = 32 << 20;
const INSPECTED_FILES: usize = 1_000;
pub(crate) const READS_IN_FLIGHT: usize = 8;

/// The bytes in each file of a series.
pub(crate) type Sizes = BTreeMap<Name, u64>;

fn writer_path(writer: u64) -> Path {
    Path::from(format!("{WRITERS}/{writer:020}"))
}

/// A snapshot and the changes that follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Series {
    /// The valid files in order. Empty if the first file is missing.
    pub(crate) files: Vec<Name>,
    /// The first missing file, if later files exist.
    pub(crate) missing: Option<Hole>,
}

/// A missing or truncated file, which makes the rest of its series useless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hole {
    pub(crate) number: u32,
    /// The last file of the series.
    pub(crate) last: Name,
}

impl fmt::Display for Hole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, series) = (self.number, self.last.series);
        write!(f, "file {number:08} of series {series:08} is missing or truncated")
    }
}

impl Series {
    /// Selects the valid files from a sorted list of names.
    fn of(names: &[Name]) -> Series {
        let mut files: Vec<Name> = Vec::new();
        let mut missing = None;
        let mut left = names.iter().copied().peekable();
        while let Some(mut name) = left.next() {
            while let Some(other) = left.next_if(|other| other.number == name.number) {
                name = if other.writer > name.writer { other } else { name };
            }
            let (number, writer) = files.last().map_or((0, 0), |last| (last.number, last.writer));
            if name.writer < writer {
                break;
            }
            if name.number != number + 1 {
                missing = Some(Hole { number: number + 1, last: left.last().unwrap_or(name) });
                break;
            }
            files.push(name);
        }
        Series { files, missing }
    }

    /// Like [`Series::of`], but ends before an empty file. Every intact file has a trailer.
    fn of_sizes(sizes: &Sizes) -> Series {
        let mut series = Series::of(&sizes.keys().copied().collect::<Vec<_>>());
        if let Some(at) = series.files.iter().position(|name| sizes[name] == 0) {
            series.missing =
                series.last().map(|last| Hole { number: series.files[at].number, last });
            series.files.truncate(at);
        }
        series
    }

    /// Returns the earliest restorable time, or `None` if the snapshot is incomplete.
    pub(crate) fn from(&self) -> Option<TimeMs> {
        Timeline::of(&self.files).right.first().map(|(_, at)| *at)
    }

    /// Returns the last file, even if it follows a missing one.
    pub(crate) fn last(&self) -> Option<Name> {
        self.missing.map(|hole| hole.last).or(self.files.last().copied())
    }

    /// Returns the latest restorable time. Every change acknowledged before it is included.
    pub(crate) fn until(&self) -> Option<TimeMs> {
        Timeline::of(&self.files).right.last().map(|(_, at)| *at)
    }
}

/// The outcome of [`Archive::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Appended {
    Durable,
    /// A newer process is writing to the archive.
    TakenOver,
    /// The previous file no longer exists, so the series cannot be continued.
    PredecessorMissing,
}

/// The outcome of [`Archive::replace`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    Overwritten,
    /// The bucket keeps the earlier content as a noncurrent version.
    Versioned,
}

/// The files of a backup.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    storage: Arc<dyn ObjectStore>,
}

impl Archive {
    pub(crate) fn new(storage: Arc<dyn ObjectStore>) -> Archive {
        Archive { storage }
    }

    pub(crate) fn storage(&self) -> &dyn ObjectStore {
        &*self.storage
    }

    /// Returns the archive of a partition. `self` must be the top of the location.
    pub(crate) fn partition(&self, partition: Partition) -> Archive {
        if partition == Partition::ALL {
            return self.clone();
        }
        let prefix = format!("{PARTITIONS}/{partition}");
        Archive::new(Arc::new(PrefixStore::new(self.storage.clone(), prefix)))
    }

    /// Lists the partitions, some of which may have no files.
    pub(crate) async fn partitions(&self) -> anyhow::Result<Vec<Partition>> {
        let mut partitions = self.directories(Some(&PARTITIONS.into()), Partition::parse).await?;
        partitions.push(Partition::ALL);
        Ok(partitions)
    }

    async fn directories<T>(
        &self,
        parent: Option<&Path>,
        parse: fn(&str) -> Option<T>,
    ) -> anyhow::Result<Vec<T>> {
        let listed = self.storage.list_with_delimiter(parent).await.context(CANNOT_LIST)?;
        Ok(listed.common_prefixes.iter().filter_map(|path| parse(path.filename()?)).collect())
    }

    /// Lists the numbers of the series, some of which may have no files.
    pub(crate) async fn series_numbers(&self) -> anyhow::Result<Vec<u32>> {
        self.directories(None, |name| name.parse().ok()).await
    }

    /// Lists all series, ignoring files that are not part of a backup.
    pub(crate) async fn series(&self) -> anyhow::Result<BTreeMap<u32, Series>> {
        let mut series = BTreeMap::new();
        for number in self.series_numbers().await? {
            let sizes = self.sizes(number).await?;
            if !sizes.is_empty() {
                series.insert(number, Series::of_sizes(&sizes));
            }
        }
        Ok(series)
    }

    /// Lists the series of `last`, and returns the first missing file up to that one. Later files
    /// are ignored, because a listing may skip those that are written while it runs.
    ///
    /// A file whose size differs from the `known` one counts as missing, unless it is valid, as
    /// after `forget`. Some files of unknown size are read too. The sizes of the files that were
    /// read and are whole are returned.
    pub(crate) async fn find_hole(
        &self,
        last: Name,
        known: &Sizes,
    ) -> anyhow::Result<(Option<Hole>, Sizes)> {
        let mut sizes = self.sizes(last.series).await?;
        // Superseded files and those after `last` are not needed, and may be deleted at any time.
        let mut needed = Series::of_sizes(&sizes).files;
        needed.retain(|name| name.number <= last.number);
        let unknown = needed.iter().filter(|name| !known.contains_key(name));
        let mut found = self.inspect(unknown.map(|name| (*name, sizes[name])).collect()).await?;
        for name in needed {
            if known.get(&name).is_some_and(|size| *size != sizes[&name]) {
                let size = self.valid_size(name).await?;
                found.insert(name, size);
                if size == 0 {
                    break;
                }
            }
        }
        sizes.extend(&found);
        found.retain(|_, size| *size > 0);
        let files = Series::of_sizes(&sizes).files;
        let (number, writer) = files.last().map_or((0, 0), |file| (file.number, file.writer));
        // A newer writer may have superseded the last files. It checks the series itself.
        let is_intact = number >= last.number || writer > last.writer;
        Ok(((!is_intact).then_some(Hole { number: number + 1, last }), found))
    }

    /// Reads the first of these files, and returns the size of each, or 0 if it is not whole.
    async fn inspect(&self, files: Sizes) -> anyhow::Result<Sizes> {
        let starts = files.into_iter().scan(0, |bytes, (name, size)| {
            let start = std::mem::replace(bytes, *bytes + size);
            (start < INSPECTED_BYTES).then_some(name)
        });
        let reads = stream::iter(starts.take(INSPECTED_FILES)).map(|name| async move {
            let content = self.read(&name).await?;
            Ok((name, if lines::is_whole(&content) { content.len() as u64 } else { 0 }))
        });
        reads.buffer_unordered(READS_IN_FLIGHT).try_collect().await
    }

    /// Decodes a file, and returns its size, or 0 if it is not valid.
    async fn valid_size(&self, name: Name) -> anyhow::Result<u64> {
        let content = self.read(&name).await?;
        let decoding = tokio::task::spawn_blocking(move || {
            let is_valid = lines::read(&content, name.lines, |_| Ok(())).is_ok();
            if is_valid && lines::is_whole(&content) { content.len() as u64 } else { 0 }
        });
        Ok(decoding.await?)
    }

    /// Lists every file of a series, whether it is valid or not.
    pub(crate) async fn sizes(&self, series: u32) -> anyhow::Result<Sizes> {
        let mut sizes = BTreeMap::new();
        let mut files = self.storage.list(Some(&format!("{series:08}").into()));
        while let Some(file) = files.try_next().await.context(CANNOT_LIST)? {
            sizes.extend(file.location.as_ref().parse::<Name>().map(|name| (name, file.size)));
        }
        Ok(sizes)
    }

    /// Deletes a series from its end, so that an interruption leaves a valid, shorter series.
    pub(crate) async fn delete_series(&self, series: u32) -> anyhow::Result<()> {
        for name in self.sizes(series).await?.into_keys().rev() {
            match self.storage.delete(&name.to_string().into()).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error).with_context(|| format!("cannot delete {name}")),
            }
        }
        Ok(())
    }

    /// Reads the trailer of a file.
    pub(crate) async fn trailer(&self, name: &Name) -> anyhow::Result<Trailer> {
        let trailer = lines::read(&self.read(name).await?, name.lines, |_| anyhow::Ok(()));
        trailer.with_context(|| format!("cannot read {name}"))
    }

    /// Registers this process as the newest writer and returns its number. The caller must list the
    /// files to resume from after this call.
    pub(crate) async fn claim(&self, now: TimeMs) -> anyhow::Result<u64> {
        let earlier = self.writers(0).await.context("cannot list the backup's writers")?;
        let mut writer = earlier.last().map_or(now.0, |last| now.0.max(last + 1));
        loop {
            let (path, payload) = (writer_path(writer), PutPayload::default());
            match self.storage.put_opts(&path, payload, PutMode::Create.into()).await {
                Ok(_) => break,
                Err(object_store::Error::AlreadyExists { .. }) => writer += 1,
                Err(error) => return Err(error).context("cannot write to the backup"),
            }
        }
        for earlier in earlier {
            // Stale registrations are harmless, so a failed delete is ignored.
            let _ = self.storage.delete(&writer_path(earlier)).await;
        }
        Ok(writer)
    }

    /// Returns the registered writer numbers greater than `after`, in ascending order.
    async fn writers(&self, after: u64) -> object_store::Result<Vec<u64>> {
        let (dir, after) = (Path::from(WRITERS), writer_path(after));
        let files = self.storage.list_with_offset(Some(&dir), &after);
        let number = async |file: ObjectMeta| {
            Ok(file.location.filename().and_then(|name| name.parse::<u64>().ok()))
        };
        let mut found: Vec<u64> = files.try_filter_map(number).try_collect().await?;
        found.sort_unstable();
        Ok(found)
    }

    /// Writes the file that follows `previous` in its series. The call is idempotent.
    pub(crate) async fn append(
        &self,
        previous: Option<Name>,
        name: Name,
        content: Bytes,
    ) -> object_store::Result<Appended> {
        let path = Path::from(name.to_string());
        self.storage.put(&path, PutPayload::from_bytes(content)).await?;
        if !self.writers(name.writer).await?.is_empty() {
            return Ok(Appended::TakenOver);
        }
        let Some(previous) = previous else { return Ok(Appended::Durable) };
        match self.storage.head(&Path::from(previous.to_string())).await {
            Ok(_) => Ok(Appended::Durable),
            Err(object_store::Error::NotFound { .. }) => {
                // A bucket may forbid deletes. `verify` then reports the hole before this file.
                if let Err(error) = self.storage.delete(&path).await {
                    tracing::warn!(%error, file = %name, "cannot delete an unusable file");
                }
                Ok(Appended::PredecessorMissing)
            }
            Err(error) => Err(error),
        }
    }

    /// Atomically replaces the content of a file, or fails if the file no longer exists.
    pub(crate) async fn replace(&self, name: Name, content: Bytes) -> anyhow::Result<Replacement> {
        let path = Path::from(name.to_string());
        let put = async {
            // A series that is expiring must not get a file back.
            self.storage.head(&path).await?;
            self.storage.put(&path, PutPayload::from_bytes(content)).await
        };
        let version = put.await.with_context(|| format!("cannot replace {name}"))?.version;
        // A bucket whose versioning is suspended reports the version `null`.
        let is_versioned = version.is_some_and(|version| version != "null");
        Ok(if is_versioned { Replacement::Versioned } else { Replacement::Overwritten })
    }

    /// Reads a file without decompressing it.
    pub(crate) async fn read(&self, name: &Name) -> anyhow::Result<Bytes> {
        let read = async { self.storage.get(&Path::from(name.to_string())).await?.bytes().await };
        read.await.with_context(|| format!("cannot read {name}"))
    }
}

/// Returns the most recent series. Times decide as little as possible, because a series that ended
/// under a wrong clock keeps its time.
pub(crate) fn newest(series: &BTreeMap<u32, Series>) -> Option<&Series> {
    let whole = series.values().filter(|series| series.from().is_some());
    let writer = |series: &Series| series.files.last().map(|file| file.writer);
    // A writer continues a series after its snapshot only once the previous one has ended.
    let has_taken_over =
        |series: &Series| series.files.last().is_some_and(|f| f.kind != Kind::Whole);
    whole.reduce(|earlier, later| {
        let is_newer = match writer(later).cmp(&writer(earlier)) {
            Ordering::Equal if earlier.missing.is_some() => true,
            Ordering::Equal => has_taken_over(later) || later.until() >= earlier.until(),
            order => order.is_gt(),
        };
        if is_newer { later } else { earlier }
    })
}

/// Returns the missing file that keeps a restore from reaching the latest changes, if any.
pub(crate) fn latest_hole(series: &BTreeMap<u32, Series>) -> Option<Hole> {
    let newest = newest(series);
    let number = newest.and_then(Series::last).map_or(0, |file| file.series);
    let until = newest.and_then(Series::until).unwrap_or_default();
    // A series that has lost part of its snapshot looks unfinished, but its files have times.
    let mut holes = series.range(number..).rev().filter_map(|(_, series)| series.missing);
    holes.find(|hole| hole.last.series == number || hole.last.at > until)
}

/// Selects the files needed to restore to `at`, or to the latest restorable time if it is `None`.
pub(crate) fn choose(
    series: &BTreeMap<u32, Series>,
    at: Option<TimeMs>,
) -> anyhow::Result<&[Name]> {
    let whole = || series.values().filter(|series| series.from().is_some());
    if let Some(hole) = latest_hole(series) {
        let until = newest(series).and_then(Series::until);
        let until = until.with_context(|| format!("the backup cannot be restored: {hole}"))?;
        ensure!(
            at.is_some(),
            "{hole}, but later files exist; use `--at {}` to restore up to the gap",
            shown(until)
        );
    }
    ensure!(whole().next().is_some(), NO_SNAPSHOT);
    let found = match at {
        None => newest(series),
        Some(_) => {
            let has = |series: &&Series| series.from() <= at && at <= series.until();
            whole().filter(has).max_by_key(|series| series.from())
        }
    };
    let Some(found) = found else {
        let spans = whole().filter_map(|series| Some(span(series.from()?, series.until()?)));
        let spans: Vec<String> = spans.collect();
        anyhow::bail!(
            "the backup does not cover this time; restorable ranges: {}",
            spans.join(", ")
        );
    };
    let Some(at) = at else { return Ok(&found.files) };
    files_until(&found.files, at)
}

/// Returns the files that hold the changes before `at`, which the series covers.
fn files_until(files: &[Name], at: TimeMs) -> anyhow::Result<&[Name]> {
    let right = Timeline::of(files).right;
    let found = right.iter().position(|(_, time)| *time >= at).unwrap_or_default();
    let ((previous, before), (reached, time)) = (right[found.saturating_sub(1)], right[found]);
    let has_gap = files[previous + 1..=reached].iter().any(|file| file.kind == Kind::Gap);
    ensure!(
        !has_gap || time == at,
        "cannot restore to this time: the store no longer had the changes from {} to back up",
        span(before, time)
    );
    Ok(&files[..=timeline::last_needed(files, reached, before, Clock::system().wall())])
}

fn span(from: TimeMs, until: TimeMs) -> String {
    format!("{} to {}", shown(from), shown(until))
}

/// Formats a time in the syntax of `--at`.
pub(crate) fn shown(at: TimeMs) -> String {
    let time = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| at.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(series: u32, number: u32, writer: u64, at: u64, kind: Kind) -> Name {
        Name { series, number, writer, at: TimeMs(at), lines: 1, kind }
    }

    #[test]
    fn files_of_two_writers_form_one_stream() {
        use Kind::{Changes, Whole};
        let first = name(1, 1, 5, 10, Whole);
        let (old, new) = (name(1, 2, 5, 20, Changes), name(1, 2, 9, 15, Changes));
        // The older writer's next file continues from a superseded file.
        let later = name(1, 3, 5, 30, Changes);
        assert_eq!(Series::of(&[first, old, later]).files, [first, old, later]);
        assert_eq!(Series::of(&[first, old, new, later]).files, [first, new]);
        assert_eq!(Series::of(&[first, later]).missing, Some(Hole { number: 2, last: later }));
        assert_eq!(Series::of(&[old]).missing, Some(Hole { number: 1, last: old }));
    }

    #[test]
    fn the_most_recent_series_wins_regardless_of_its_number() {
        use Kind::{Changes, Whole};
        let ended = [name(2, 1, 5, 20, Whole)];
        let going_on = [name(1, 1, 5, 10, Whole), name(1, 2, 5, 90, Changes)];
        let series = |names: &[Name]| (names[0].series, Series::of(names));
        let all = BTreeMap::from([series(&ended), series(&going_on)]);
        assert_eq!(choose(&all, None).unwrap(), going_on);
    }

    #[test]
    fn a_series_that_ended_in_the_future_does_not_hide_its_successor() {
        use Kind::{Changes, Whole};
        let ended = [name(1, 1, 5, 10, Whole), name(1, 2, 5, 86_400_000, Changes)];
        let continued = [name(2, 1, 5, 20, Whole), name(2, 2, 5, 30, Changes)];
        for successor in [&continued[..], &[name(2, 1, 6, 20, Whole)]] {
            let all = BTreeMap::from([(1, Series::of(&ended)), (2, Series::of(successor))]);
            assert_eq!(choose(&all, None).unwrap(), successor);
        }
    }

    #[test]
    fn the_newest_series_that_covers_a_time_is_chosen() {
        use Kind::{Changes, Gap, State, Whole};
        let first = [
            name(1, 1, 5, 0, State),
            name(1, 2, 5, 10, Whole),
            name(1, 3, 5, 20, Changes),
            name(1, 4, 5, 40, Gap),
            name(1, 5, 5, 50, Changes),
        ];
        let second = [name(2, 1, 5, 45, Whole), name(2, 2, 5, 60, Changes)];
        let unfinished = [name(3, 1, 5, 0, State)];
        let series = |names: &[Name]| (names[0].series, Series::of(names));
        let all = BTreeMap::from([series(&first), series(&second), series(&unfinished)]);
        let chosen = |at| choose(&all, Some(TimeMs(at))).map_err(|error| error.to_string());
        assert_eq!(choose(&all, None).unwrap(), second);
        assert_eq!(chosen(45).unwrap(), &second[..1]);
        assert_eq!(chosen(44).unwrap(), first);
        assert_eq!(chosen(40).unwrap(), &first[..4]);
        assert_eq!(chosen(11).unwrap(), &first[..3]);
        assert_eq!(chosen(10).unwrap(), &first[..2]);
        for missing in [9, 21, 39, 61] {
            assert!(chosen(missing).is_err(), "{missing}");
        }
        assert!(choose(&BTreeMap::from([series(&unfinished)]), None).is_err());
        let (number, mut series) = series(&second);
        series.missing = Some(Hole { number: 3, last: name(2, 4, 5, 70, Changes) });
        assert!(choose(&BTreeMap::from([(number, series)]), None).is_err());
    }

    #[test]
    fn an_older_series_does_not_silently_replace_one_that_lost_its_snapshot() {
        let old = [name(1, 1, 5, 10, Kind::Whole)];
        let pruned = [name(2, 2, 5, 90, Kind::Changes)];
        let renewed = [name(3, 1, 5, 95, Kind::Whole)];
        let mut all = BTreeMap::from([(1, Series::of(&old)), (2, Series::of(&pruned))]);
        let error = choose(&all, None).unwrap_err().to_string();
        assert!(error.starts_with("file 00000001 of series 00000002 is missing"), "{error}");
        assert_eq!(choose(&all, Some(TimeMs(10))).unwrap(), old);
        all.insert(3, Series::of(&renewed));
        assert_eq!(choose(&all, None).unwrap(), renewed);
    }
}
