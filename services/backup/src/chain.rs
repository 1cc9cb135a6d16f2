//! Checks that the files which a restore needs still exist, and reports the restorable time.
//!
//! Suppose that a clean-up job deletes the first file of a series. The writer can go on appending,
//! but nothing can be restored. So it records its last file in the partition's [`Chain`], and the
//! [`Auditor`] lists the series up to that file. If one is missing, the writer starts a new series,
//! and the chain counts as broken until that series is complete.
//!
//! The auditor is separate from the writers and never contacts the store. A slow listing therefore
//! delays no file, and the restorable time stays known when the cluster is lost.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use anyhow::Context;
use platbook_protocol::TimeMs;
use platbook_runtime::listen::ServiceStatus;
use platbook_runtime::{Monitor, Restorable, check_pause};
use platbook_server::metrics::Page;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::archive::{Archive, Hole, Sizes};
use crate::name::Name;

/// The time limit for listing one series.
const LIST_TIMEOUT: Duration = Duration::from_secs(300);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The end of the latest series that has a complete snapshot.
#[derive(Clone, Debug)]
struct Tip {
    last: Name,
    /// Later than the time of `last` if nothing has changed since.
    until: TimeMs,
    verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    Unchecked,
    Unreadable(String),
    Intact,
    /// This is final, because the writer leaves the series.
    Broken(Hole),
}

/// The files from which one partition would be restored.
pub(crate) struct Chain {
    archive: Archive,
    tip: Mutex<Option<Tip>>,
    /// The sizes of the files that this process has written, or has read and found whole.
    sizes: Mutex<Sizes>,
    auditor: Arc<Auditor>,
}

impl Chain {
    pub(crate) fn new(archive: Archive, auditor: &Arc<Auditor>) -> Arc<Chain> {
        let (tip, sizes) = (Mutex::default(), Mutex::default());
        Arc::new(Chain { archive, tip, sizes, auditor: auditor.clone() })
    }

    /// Has the chain checked and reported until it is dropped.
    pub(crate) fn watch(self: &Arc<Chain>) {
        lock(&self.auditor.chains).push(Arc::downgrade(self));
    }

    /// Returns a watched chain for another partition.
    pub(crate) fn sibling(&self, archive: Archive) -> Arc<Chain> {
        let chain = Chain::new(archive, &self.auditor);
        chain.watch();
        chain
    }

    /// Records the size of a file that this process has written.
    pub(crate) fn record_size(&self, name: Name, size: u64) {
        lock(&self.sizes).insert(name, size);
    }

    /// Records that the files up to `last` have a snapshot and every change before `until`.
    pub(crate) fn extend(&self, last: Name, until: TimeMs) {
        match &mut *lock(&self.tip) {
            // A series continues briefly after its successor is complete.
            Some(tip) if tip.last.series > last.series => {}
            Some(tip) if tip.last.series == last.series => {
                tip.last = last;
                tip.until = until;
            }
            tip => {
                *tip = Some(Tip { last, until, verdict: Verdict::Unchecked });
                self.auditor.has_new_series.notify_one();
            }
        }
    }

    /// Records a missing file, unless a later series is complete.
    pub(crate) fn record_hole(&self, hole: Hole) {
        let mut tip = lock(&self.tip);
        if tip.as_ref().is_none_or(|tip| tip.last.series <= hole.last.series) {
            tracing::error!("{hole}; the backup needs a new snapshot");
            *tip = Some(Tip { last: hole.last, until: TimeMs(0), verdict: Verdict::Broken(hole) });
        }
    }

    /// Withdraws the promise for a series whose position the store has rejected.
    pub(crate) fn distrust(&self, series: u32) {
        lock(&self.tip).take_if(|tip| tip.last.series == series);
    }

    /// Returns the missing file of a series, if one was found.
    pub(crate) fn hole_in(&self, series: u32) -> Option<Hole> {
        match lock(&self.tip).as_ref()?.verdict {
            Verdict::Broken(hole) if hole.last.series == series => Some(hole),
            _ => None,
        }
    }

    /// Lists the series if it is new or `is_due`, and returns the number of its files.
    async fn check(&self, is_due: bool) -> Option<usize> {
        let Tip { last, verdict, .. } = lock(&self.tip).clone()?;
        match verdict {
            Verdict::Unchecked => {}
            Verdict::Intact | Verdict::Unreadable(_) if is_due => {}
            _ => return None,
        }
        lock(&self.sizes).retain(|name, _| name.series >= last.series);
        let known = lock(&self.sizes).clone();
        let listed = timeout(LIST_TIMEOUT, self.archive.find_hole(last, &known)).await;
        let verdict = match listed.context("cannot list the backup's files").flatten() {
            Ok((None, sizes)) => {
                lock(&self.sizes).extend(sizes);
                Verdict::Intact
            }
            Ok((Some(hole), _)) => {
                self.record_hole(hole);
                return None;
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot check the backup; retrying");
                Verdict::Unreadable(error)
            }
        };
        let mut tip = lock(&self.tip);
        let tip = tip.as_mut().filter(|tip| tip.last.series == last.series)?;
        if !matches!(tip.verdict, Verdict::Broken(_)) {
            tip.verdict = verdict;
        }
        Some(last.number as usize)
    }

    fn restorable(&self) -> Restorable {
        let Some(tip) = lock(&self.tip).clone() else { return Restorable::Unconfirmed(None) };
        match tip.verdict {
            Verdict::Unchecked => Restorable::Unconfirmed(None),
            Verdict::Unreadable(error) => Restorable::Unconfirmed(Some(error)),
            Verdict::Intact => Restorable::Until(tip.until),
            Verdict::Broken(hole) => Restorable::Broken(hole.to_string()),
        }
    }
}

/// Checks the chains of all partitions that this process writes.
pub(crate) struct Auditor {
    chains: Mutex<Vec<Weak<Chain>>>,
    has_new_series: Notify,
    monitor: Monitor,
}

impl Auditor {
    pub(crate) fn new(monitor: Monitor) -> Arc<Auditor> {
        Arc::new(Auditor { chains: Mutex::default(), has_new_series: Notify::new(), monitor })
    }

    /// Runs until the future is dropped. `every` is the time between files.
    pub(crate) async fn run(&self, every: Duration) -> Infallible {
        let mut due = Instant::now();
        loop {
            let is_due = timeout_at(due, self.has_new_series.notified()).await.is_err();
            let mut files = Vec::new();
            for chain in self.chains() {
                files.extend(chain.check(is_due).await);
            }
            if is_due {
                due = Instant::now() + check_pause(every, files);
            }
        }
    }

    fn chains(&self) -> Vec<Arc<Chain>> {
        let mut chains = lock(&self.chains);
        chains.retain(|chain| chain.strong_count() > 0);
        chains.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the state of the worst partition, because a restore needs them all.
    fn restorable(&self) -> Restorable {
        let rank = |state: &Restorable| match state {
            Restorable::Broken(_) => (0, TimeMs(0)),
            Restorable::Unconfirmed(Some(_)) => (1, TimeMs(0)),
            Restorable::Until(time) => (3, *time),
            _ => (2, TimeMs(0)),
        };
        match self.chains().iter().map(|chain| chain.restorable()).min_by_key(rank) {
            Some(worst) => worst,
            // A group may have more members than shards.
            None if self.monitor.unready().is_none() => Restorable::Delegated,
            None => Restorable::Unconfirmed(None),
        }
    }
}

impl ServiceStatus for Auditor {
    fn write_metrics(&self, page: &mut Page) {
        self.restorable().write_metrics(page, "listings");
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use platbook_server::Clock;

    use super::*;
    use crate::lines::FileEncoder;
    use crate::timeline::tests::files;

    fn chain(storage: Arc<InMemory>) -> Arc<Chain> {
        let auditor = Auditor::new(Monitor::new("backup", Clock::system(), Duration::ZERO));
        let chain = Chain::new(Archive::new(storage), &auditor);
        chain.watch();
        chain
    }

    fn content() -> Bytes {
        FileEncoder::new().unwrap().finish("token", None).unwrap().into()
    }

    async fn write(chain: &Chain, names: &[Name]) {
        for name in names {
            chain.archive.append(None, *name, content()).await.unwrap();
            chain.extend(*name, name.at);
        }
    }

    /// Runs the auditor for a minute of paused time.
    async fn audit(chain: &Chain) -> Restorable {
        let _ = timeout(Duration::from_secs(60), chain.auditor.run(Duration::from_secs(10))).await;
        chain.auditor.restorable()
    }

    #[tokio::test(start_paused = true)]
    async fn any_missing_file_breaks_the_chain_until_a_new_series_is_complete() {
        let names = files(&[1, 2, 3]);
        for removed in &names {
            let storage = Arc::new(InMemory::new());
            let chain = chain(storage.clone());
            write(&chain, &names).await;
            assert_eq!(chain.auditor.restorable(), Restorable::Unconfirmed(None));
            assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(3_000)));
            storage.delete(&removed.to_string().into()).await.unwrap();
            let hole = Hole { number: removed.number, last: names[2] };
            assert_eq!(audit(&chain).await, Restorable::Broken(hole.to_string()));
            chain.extend(names[2], TimeMs(4_000));
            assert_eq!([1, 2].map(|series| chain.hole_in(series)), [Some(hole), None]);
            write(&chain, &[Name { series: 2, at: TimeMs(5_000), ..names[0] }]).await;
            chain.record_hole(hole);
            assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(5_000)));
            chain.distrust(2);
            assert_eq!(audit(&chain).await, Restorable::Unconfirmed(None));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_shrinks_breaks_the_chain() {
        let storage = Arc::new(InMemory::new());
        let (chain, names) = (chain(storage.clone()), files(&[1, 2]));
        write(&chain, &names).await;
        assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(2_000)));
        storage.put(&names[0].to_string().into(), "da".into()).await.unwrap();
        let hole = Hole { number: 1, last: names[1] };
        assert_eq!(audit(&chain).await, Restorable::Broken(hole.to_string()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_forget_has_replaced_does_not_break_the_chain() {
        let (chain, names) = (chain(Arc::default()), files(&[1, 2]));
        write(&chain, &names).await;
        chain.record_size(names[0], content().len() as u64 + 1);
        assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(2_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_written_file_has_a_size_before_it_is_listed() {
        let (chain, names) = (chain(Arc::default()), files(&[1, 2]));
        write(&chain, &names[..1]).await;
        chain.record_size(names[1], content().len() as u64);
        assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(1_000)));
        write(&chain, &names[1..]).await;
        // This is a whole frame, so only its size gives it away.
        let other = zstd::encode_all(&b"other"[..], 1).unwrap();
        chain.archive.replace(names[1], other.into()).await.unwrap();
        let hole = Hole { number: 2, last: names[1] };
        assert_eq!(audit(&chain).await, Restorable::Broken(hole.to_string()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_changed_in_size_before_the_start_is_found_in_a_long_series() {
        let names = files(&Vec::from_iter(1..=1_500));
        let longer = [content(), "x".into()].concat().into();
        for (at, damaged) in [(0, content().slice(..content().len() - 1)), (1_400, longer)] {
            let storage = Arc::new(InMemory::new());
            let chain = chain(storage.clone());
            write(&chain, &names).await;
            storage.put(&names[at].to_string().into(), damaged.into()).await.unwrap();
            let hole = Hole { number: names[at].number, last: names[1_499] };
            assert_eq!(audit(&chain).await, Restorable::Broken(hole.to_string()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_worst_of_the_current_partitions_decides() {
        let chain = chain(Arc::default());
        write(&chain, &files(&[9])).await;
        let other = chain.sibling(Archive::new(Arc::new(InMemory::new())));
        assert_eq!(audit(&chain).await, Restorable::Unconfirmed(None));
        write(&other, &files(&[7])).await;
        assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(7_000)));
        drop(other);
        assert_eq!(audit(&chain).await, Restorable::Until(TimeMs(9_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn files_that_a_newer_writer_has_superseded_are_not_missing() {
        let chain = chain(Arc::default());
        let names = files(&[1, 2, 3]);
        write(&chain, &[names[0], Name { writer: 2, ..names[1] }, names[1], names[2]]).await;
        assert_eq!(chain.archive.find_hole(names[2], &Sizes::new()).await.unwrap().0, None);
    }
}
