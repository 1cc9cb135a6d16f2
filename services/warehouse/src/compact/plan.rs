//! Chooses the files to merge. This module performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_protocol::{Slot, SlotRange, TimeMs};
use xxhash_rust::xxh3::xxh3_64;

use crate::file::GROUP_ROWS;
use crate::month::Month;
use crate::ranges::{self, Layout};
use crate::scan::ZipRange;

/// The target size of a merged file. A file of half this size is *large*.
const FILE_BYTES: i64 = 128 << 20;
/// The number of files in a tier that triggers a merge, and the ratio between the tiers' sizes.
const TIER_FILES: usize = 8;
/// The number of tiers. The last has all files below 128 KiB.
const TIERS: u32 = 4;
/// The maximum number of inputs per merge. This many large files are clustered together.
const INPUTS_MAX: usize = 32;
/// Fewer large files than this are not worth clustering.
const CLUSTER_FILES_MIN: usize = 4;
/// A large file is divided only if it spans more ranges, so a split does not rewrite its history.
const SPANNED_MAX: usize = 4;
/// A month is taken to receive no more changes this long after its end.
const SETTLED_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    /// Full groups, and the remainders of past months.
    Due,
    /// The remainders of the current month too.
    Small,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// Distributes files that span several ranges over those ranges.
    Divide,
    /// Merges all files of a finished month, so that a listing's versions are adjacent.
    Sort,
    /// Cuts large files anew, so that each has a narrow interval of ZIPs.
    Cluster,
    /// Merges small files.
    Merge,
}

/// Files that are due for the same step.
#[derive(Debug)]
pub(super) struct Group<'a> {
    pub(super) step: Step,
    pub(super) month: Month,
    pub(super) range: SlotRange,
    pub(super) files: Vec<&'a Add>,
}

/// The compaction that one process performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) selection: Selection,
    /// The process merges the ranges that start in these slots.
    pub(crate) slots: Vec<SlotRange>,
    pub(crate) file_bytes: i64,
}

impl Plan {
    /// Returns the plan of a process that works alone.
    pub(crate) fn whole(selection: Selection) -> Plan {
        Plan { selection, slots: vec![ranges::ALL], file_bytes: FILE_BYTES }
    }

    /// Selects the candidates. The row groups of another engine's huge files could exhaust memory.
    pub(crate) fn scope(&self) -> Scope {
        let slots = self.slots.clone();
        Scope::files(move |path| !ranges::is_sorted(path) && ranges::touches(path, &slots))
            .up_to(2 * self.file_bytes)
    }

    /// Returns the next step of a file, if it is this process's to take.
    fn step(&self, file: &Add, layout: &Layout) -> Option<Step> {
        let range = ranges::of(&file.path);
        let step = match (file.size >= self.file_bytes / 2, layout.divide(range).len()) {
            _ if ranges::is_sorted(&file.path) => return None,
            _ if ranges::is_clustered(&file.path) => Step::Sort,
            (false, 1) => Step::Merge,
            (true, ..=SPANNED_MAX) => Step::Cluster,
            _ => Step::Divide,
        };
        // Imports and earlier releases write files that span all ranges. All members share those.
        let spread = if step == Step::Divide { ranges::width(range) } else { 1 };
        let owner = range.first.0 + (xxh3_64(file.path.as_bytes()) % spread as u64) as u16;
        ranges::any_contains(&self.slots, Slot(owner)).then_some(step)
    }

    /// Returns the groups that are due.
    pub(super) fn groups<'a>(
        &self,
        files: impl Iterator<Item = (Option<Month>, &'a Add)>,
        layout: &Layout,
        now: TimeMs,
    ) -> Vec<Group<'a>> {
        let mut sets = Sets::new();
        for (month, file) in files {
            if let Some((month, step)) = month.zip(self.step(file, layout)) {
                let SlotRange { first, last } = ranges::of(&file.path);
                sets.entry((month, step, first, last)).or_default().push(file);
            }
        }
        self.gather_finished(&mut sets, now);
        let mut groups = Vec::new();
        for ((month, step, first, last), files) in sets {
            let takes_all = self.selection == Selection::Small || is_finished(month, now);
            let (files_min, sets) = match (step, takes_all) {
                (Step::Sort, _) if !is_finished(month, now) || runs(&files).len() < 2 => continue,
                (Step::Divide | Step::Sort, _) => (1, vec![files]),
                (Step::Cluster, true) => (CLUSTER_FILES_MIN, vec![files]),
                (Step::Cluster, false) => (INPUTS_MAX, vec![files]),
                (Step::Merge, true) => (2, vec![files]),
                (Step::Merge, false) => (TIER_FILES, self.tiers(files)),
            };
            let range = SlotRange { first, last };
            let due = sets.into_iter().filter(|files| files.len() >= files_min);
            groups.extend(due.map(|files| Group { step, month, range, files }));
        }
        groups
    }

    /// Moves the files of each finished month and range to [`Step::Sort`], unless one merge can
    /// take them all. The files of earlier releases stay, because their row groups can be huge.
    fn gather_finished(&self, sets: &mut Sets<'_>, now: TimeMs) {
        let finished = sets.keys().filter(|(month, ..)| is_finished(*month, now));
        let finished: BTreeSet<_> = finished.map(|&(month, _, a, b)| (month, a, b)).collect();
        for (month, first, last) in finished {
            let files = |step| sets.get(&(month, step, first, last));
            let small: i64 = files(Step::Merge).into_iter().flatten().map(|file| file.size).sum();
            if files(Step::Sort).or(files(Step::Cluster)).is_none() && small <= self.file_bytes {
                continue;
            }
            for step in [Step::Merge, Step::Cluster] {
                let files = sets.entry((month, step, first, last)).or_default();
                let own = files.extract_if(.., |file| ranges::label(&file.path).is_some());
                let own: Vec<&Add> = own.collect();
                sets.entry((month, Step::Sort, first, last)).or_default().extend(own);
            }
        }
    }

    fn tiers<'a>(&self, files: Vec<&'a Add>) -> Vec<Vec<&'a Add>> {
        let mut tiers = vec![Vec::new(); TIERS as usize];
        for file in files {
            let tier = (self.file_bytes / 2 / file.size.max(1)).ilog(TIER_FILES as i64);
            tiers[tier.min(TIERS - 1) as usize].push(file);
        }
        tiers
    }

    /// Returns the inputs of a group's next merge. The files of each are read one after the other.
    pub(super) fn inputs(&self, mut group: Group<'_>) -> Vec<Vec<Add>> {
        if group.step == Step::Sort {
            let mut runs = runs(&group.files);
            runs.sort_by_cached_key(|run| run.iter().map(|file| file.size).sum::<i64>());
            // The first merge takes the remainder, so that the later and larger ones are full.
            runs.truncate(runs.len().saturating_sub(2) % (INPUTS_MAX - 1) + 2);
            return runs.into_iter().map(|run| run.into_iter().cloned().collect()).collect();
        }
        // Files of similar age keep the time bounds of the outputs narrow.
        let is_merge = group.step == Step::Merge;
        group.files.sort_by_key(|file| if is_merge { file.size } else { file.modification_time });
        let mut bytes = 0;
        let fitting = group.files.into_iter().take(INPUTS_MAX).take_while(|file| {
            if group.step != Step::Cluster {
                bytes += file.size;
                return bytes <= file.size.max(2 * self.file_bytes);
            }
            // A row group of each input is in memory. Earlier releases limited only its rows.
            if ranges::label(&file.path).is_none() {
                bytes += file.size / (super::rows_of(file).unwrap_or(0) / GROUP_ROWS).max(1) as i64;
            }
            bytes <= 4 * FILE_BYTES
        });
        fitting.map(|file| vec![file.clone()]).collect()
    }
}

/// The files of each month, step and range.
type Sets<'a> = BTreeMap<(Month, Step, Slot, Slot), Vec<&'a Add>>;

fn is_finished(month: Month, now: TimeMs) -> bool {
    month.next().start().0 + SETTLED_MS <= now.0
}

/// Arranges files in the fewest sequences whose ZIPs ascend.
fn runs<'a>(files: &[&'a Add]) -> Vec<Vec<&'a Add>> {
    let bounds = |file: &&'a Add| (ZipRange::of_file(file).map(|it| (it.first, it.last)), *file);
    let mut files: Vec<_> = files.iter().map(bounds).collect();
    files.sort_by(|a, b| (&a.0, a.1.modification_time).cmp(&(&b.0, b.1.modification_time)));
    let mut runs: Vec<Vec<&Add>> = Vec::new();
    // The last ZIP and the index of each run that can be continued.
    let mut ends: BTreeSet<(String, usize)> = BTreeSet::new();
    for (zips, file) in files {
        let fits = ends.first().zip(zips.as_ref()).is_some_and(|(end, zips)| end.0 <= zips.0);
        let index = fits.then(|| ends.pop_first()).flatten().map_or(runs.len(), |end| end.1);
        runs.resize_with(runs.len().max(index + 1), Vec::new);
        runs[index].push(file);
        ends.extend(zips.map(|(_, last)| (last, index)));
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONTH: &str = "2026-12";

    fn files(range: SlotRange, sizes: impl IntoIterator<Item = i64>) -> Vec<Add> {
        let file = |(index, size): (usize, i64)| Add {
            path: format!("{}-{index}.parquet", ranges::domain("month", range)),
            partition_values: BTreeMap::new(),
            size,
            modification_time: 0,
            data_change: true,
            stats: None,
        };
        sizes.into_iter().enumerate().map(file).collect()
    }

    fn due(files: &[Add], index: usize, members: u32, now: &str) -> Vec<String> {
        let shards = SlotRange::partition(members);
        let layout = Layout::new(shards.iter().map(|shard| shard.first.0));
        let plan = Plan { slots: vec![shards[index]], ..Plan::whole(Selection::Due) };
        let files = files.iter().map(|file| (MONTH.parse().ok(), file));
        let groups = plan.groups(files, &layout, now.parse::<Month>().unwrap().start());
        groups.into_iter().flat_map(|group| group.files).map(|file| file.path.clone()).collect()
    }

    #[test]
    fn each_file_is_merged_by_exactly_one_member() {
        let own = SlotRange::partition(3).into_iter().flat_map(|range| files(range, [1 << 20; 30]));
        for files in [own.collect(), files(ranges::ALL, [1 << 20; 90])] {
            let shares = [0, 1, 2].map(|index| due(&files, index, 3, MONTH));
            assert!(shares.iter().all(|share| share.len() > 15), "{shares:?}");
            let mut all = shares.concat();
            assert_eq!(all.len(), 90);
            all.sort();
            all.dedup();
            assert_eq!(all.len(), 90);
        }
    }

    #[test]
    fn a_large_file_is_not_rewritten_for_small_ones_until_its_month_is_over() {
        let sizes = [1_000; 8].into_iter().chain([40 << 20, 100 << 20]);
        let mixed = files(SlotRange::partition(2)[0], sizes);
        assert_eq!(due(&mixed, 0, 2, MONTH).len(), 8);
        assert_eq!(due(&mixed[7..], 0, 2, MONTH).len(), 0);
        assert_eq!(due(&mixed[7..], 0, 2, "2027-02").len(), 3);
        assert_eq!(due(&mixed[7..], 1, 2, "2027-02").len(), 0);
    }
}
