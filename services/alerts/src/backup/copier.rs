//! Keeps the copies in `--backup-dir` current.
//!
//! Each round lists the directory. It writes a scheduled copy if one is due. Otherwise, on the
//! embedded back end, it writes a recent copy if users' data has changed or the newest file is no
//! longer the one that it wrote. Files are deleted only after their successor is durable.

use std::time::{Duration, Instant};

use platbook_protocol::TimeMs;

use super::destination::Destination;
use super::directory::{Backup, Kind};
use super::format;
use crate::backend::Database;
use crate::embedded::records;

/// The last file that this process wrote.
struct Written {
    backup: Backup,
    /// When the database last had exactly the file's contents.
    until: TimeMs,
    /// Identifies those contents on the embedded back end.
    fingerprint: Option<blake3::Hash>,
}

pub(super) struct Copier {
    to: Destination,
    interval: Duration,
    keep: usize,
    written: Option<Written>,
    /// When this process last wrote a scheduled copy.
    scheduled: Option<Instant>,
    /// The time of the newest scheduled copy in Unix milliseconds, or 0.
    pub(super) scheduled_at: u64,
    /// The time as of which the newest file restores users' data, if the last round could tell.
    pub(super) until: Option<TimeMs>,
}

impl Copier {
    pub(super) fn new(to: Destination, interval: Duration, keep: usize) -> Copier {
        Copier { to, interval, keep, written: None, scheduled: None, scheduled_at: 0, until: None }
    }

    /// Runs one round. Must be called on a blocking thread.
    pub(super) fn round(
        &mut self,
        database: &Database,
        now: TimeMs,
        instant: Instant,
    ) -> anyhow::Result<()> {
        self.until = None;
        let mut existing = self.to.list()?;
        self.until = self.confirm(existing.last(), now);
        let scheduled = existing.iter().rfind(|backup| backup.kind == Kind::Scheduled);
        self.scheduled_at = scheduled.map_or(0, |backup| backup.at);
        // The fingerprint must describe the very snapshot that is copied.
        let snapshot = match database {
            Database::Embedded(embedded) => Some(embedded.state.begin_read()?),
            Database::Postgres(_) => None,
        };
        let fingerprint = snapshot.as_ref().map(records::fingerprint).transpose()?;
        let kind = if self.is_due(now, instant) { Kind::Scheduled } else { Kind::Recent };
        if kind == Kind::Recent && self.until.is_some() {
            if snapshot.is_none() {
                return Ok(());
            }
            if let Some(same) = self.written.as_mut().filter(|it| it.fingerprint == fingerprint) {
                same.until = now;
                self.until = Some(now);
                return Ok(());
            }
        }
        let mut file = self.to.begin()?;
        format::write_records(now.0, &mut file, |emit| match &snapshot {
            Some(snapshot) => records::export(snapshot, emit),
            None => database.export(emit),
        })?;
        let bytes = file.as_file().metadata()?.len();
        // Names increase even if the clock has been set back.
        let at = existing.last().map_or(now.0, |last| now.0.max(last.at + 1));
        let backup = Backup { at, kind, bytes };
        self.to.publish(file, backup)?;
        self.written = Some(Written { backup, until: now, fingerprint });
        self.until = Some(now);
        for replaced in existing.extract_if(.., |backup| backup.kind == Kind::Recent) {
            self.to.remove(replaced)?;
        }
        if kind == Kind::Scheduled {
            self.scheduled = Some(instant);
            self.scheduled_at = now.0;
            for expired in existing.iter().rev().skip(self.keep - 1) {
                self.to.remove(*expired)?;
            }
        }
        Ok(())
    }

    /// Returns the time of the file that a restore would read, unless it needs to be replaced.
    fn confirm(&self, newest: Option<&Backup>, now: TimeMs) -> Option<TimeMs> {
        let newest = newest?;
        match &self.written {
            Some(own) => (own.backup == *newest).then_some(own.until),
            None => (newest.bytes > 0 && newest.at <= now.0).then_some(TimeMs(newest.at)),
        }
    }

    fn is_due(&self, now: TimeMs, instant: Instant) -> bool {
        match now.0.checked_sub(self.scheduled_at) {
            Some(age_ms) => Duration::from_millis(age_ms) >= self.interval,
            // The clock was set back. A copy in every round would soon displace all older ones.
            None => self.scheduled.is_none_or(|last| instant - last >= self.interval),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use tempfile::TempDir;

    use super::*;
    use crate::database::records::Record;
    use crate::embedded::{Embedded, State};

    const START_MS: u64 = 1_700_000_000_000;

    struct Fixture {
        copier: Copier,
        state: State,
        copies: PathBuf,
        _dir: TempDir,
    }

    impl Fixture {
        fn new() -> Fixture {
            let dir = tempfile::tempdir().unwrap();
            let state = State::open(&dir.path().join("database")).unwrap();
            let copies = dir.path().join("copies");
            fs::create_dir(&copies).unwrap();
            let to = Destination::Directory(copies.clone());
            let copier = Copier::new(to, Duration::from_secs(3_600), 2);
            Fixture { copier, state, copies, _dir: dir }
        }

        async fn add(&self, record: Record) {
            self.state.write(|write| records::import(write, record, &mut Some(1))).await.unwrap();
        }

        /// Runs a round at a time in seconds, and returns the times of the files.
        fn round(&mut self, seconds: u64) -> anyhow::Result<Vec<u64>> {
            let database = Database::Embedded(Embedded::new(self.state.clone()));
            let now = TimeMs(START_MS + seconds * 1_000);
            self.copier.round(&database, now, Instant::now())?;
            assert_eq!(self.copier.until, Some(now));
            let files = self.copier.to.list()?;
            Ok(files.iter().map(|file| (file.at - START_MS) / 1_000).collect())
        }

        fn newest(&self) -> PathBuf {
            self.copies.join(self.copier.to.list().unwrap().pop().unwrap().name())
        }
    }

    #[tokio::test]
    async fn changes_replace_one_recent_copy_and_displace_no_scheduled_one() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.round(0).unwrap(), [0]);
        assert_eq!(fixture.round(3_600).unwrap(), [0, 3_600]);
        for (seconds, record) in [
            (3_700, Record::Account { user: "ada".into(), email: None, created: 1 }),
            (3_800, Record::Favourite { user: "ada".into(), id: "A".into(), created: 1 }),
            (3_900, Record::Suppression { address: "a@example.com".into(), reason: "x".into() }),
            (4_000, Record::Reported { id: "A".into(), price: 1 }),
        ] {
            fixture.add(record).await;
            assert_eq!(fixture.round(seconds).unwrap(), [0, 3_600, seconds]);
            assert_eq!(fixture.round(seconds + 20).unwrap(), [0, 3_600, seconds]);
        }
        assert!(fixture.newest().ends_with("alerts-1700004000000.recent.ndjson"));
        let counts = format::read(fs::File::open(fixture.newest()).unwrap(), |_| Ok(())).unwrap();
        assert_eq!(counts.to_string(), "searches: 0, accounts: 1, favourites: 1, suppressions: 1");
        assert_eq!(fixture.round(7_200).unwrap(), [3_600, 7_200]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_bucket_keeps_the_same_copies_as_a_directory() {
        let mut fixture = Fixture::new();
        let bucket = Destination::Bucket(Arc::new(InMemory::new()));
        fixture.copier.to = bucket.clone();
        fixture.round(0).unwrap();
        fixture.add(Record::Reported { id: "A".into(), price: 1 }).await;
        assert_eq!(fixture.round(20).unwrap(), [0, 20]);
        assert_eq!(fixture.round(40).unwrap(), [0, 20]);
        let newest = bucket.list().unwrap()[1];
        format::read(bucket.read(newest).unwrap(), |_| Ok(())).unwrap();
        bucket.remove(newest).unwrap();
        assert_eq!(fixture.round(60).unwrap(), [0, 60]);
        assert_eq!(fixture.round(3_600).unwrap(), [0, 3_600]);
    }

    #[test]
    fn a_truncated_or_deleted_copy_is_replaced_and_a_lost_directory_has_no_time() {
        let mut fixture = Fixture::new();
        fixture.round(0).unwrap();
        fs::write(fixture.newest(), "{").unwrap();
        assert_eq!(fixture.round(20).unwrap(), [0, 20]);
        fs::remove_file(fixture.newest()).unwrap();
        assert_eq!(fixture.round(40).unwrap(), [0, 40]);
        fs::remove_dir_all(&fixture.copies).unwrap();
        assert!(fixture.round(60).is_err());
        assert_eq!(fixture.copier.until, None);
    }

    #[tokio::test]
    async fn a_clock_that_was_set_back_neither_rotates_the_copies_nor_hides_a_change() {
        let mut fixture = Fixture::new();
        fixture.round(10_000).unwrap();
        fixture.round(20_000).unwrap();
        assert_eq!(fixture.round(0).unwrap(), [10_000, 20_000]);
        fixture.add(Record::Account { user: "ada".into(), email: None, created: 1 }).await;
        assert_eq!(fixture.round(20).unwrap(), [10_000, 20_000, 20_000]);
        assert!(fs::read_to_string(fixture.newest()).unwrap().contains(r#""user":"ada""#));
    }
}
