//! Identifies the data of a restore, so that `--resume` writes exactly the same records again.
//!
//! The cluster stores the text `1~AT~DIGEST~EXTENTS`. `AT` is `--at` in milliseconds, or empty. The
//! digest covers the names of the selected files, which contain their writer, time and row count.
//! It therefore distinguishes backups, but not copies of one backup. The extents find the same
//! files after the backup has grown: `LAST_SLOT.SERIES.FILES` for each partition, joined by `_`.

use std::fmt;

use platbook_protocol::TimeMs;

use crate::partition::{self, Catalog, Partition, Selection};

const VERSION: &str = "1";
/// The number of hexadecimal digits of the digest.
const DIGEST_DIGITS: usize = 32;
/// Routers accept no longer source. It holds the extents of more than 350 partitions.
const TEXT_BYTES_MAX: usize = 5_800;

/// The files and the time of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) at: Option<TimeMs>,
    digest: String,
    /// In slot order. Empty if they do not fit; the backup must then not have grown.
    extents: Vec<Extent>,
}

/// The first `files` files of a series of the partition that ends at `last_slot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    last_slot: u16,
    series: u32,
    files: usize,
}

impl Source {
    pub(super) fn of(selection: &Selection<'_>, at: Option<TimeMs>) -> Source {
        let extents = selection.partitions.iter().map(|(partition, files)| Extent {
            last_slot: partition.last,
            series: files.first().map_or(0, |file| file.series),
            files: files.len(),
        });
        let mut source = Source { at, digest: digest(selection), extents: extents.collect() };
        if source.to_string().len() > TEXT_BYTES_MAX {
            source.extents.clear();
        }
        source
    }

    /// Parses the display form.
    pub(super) fn parse(text: &str) -> Option<Source> {
        let [VERSION, at, digest, extents] = text.split('~').collect::<Vec<_>>()[..] else {
            return None;
        };
        let at = if at.is_empty() { None } else { Some(TimeMs(at.parse().ok()?)) };
        let extents = extents.split_terminator('_').map(Extent::parse).collect::<Option<_>>()?;
        Some(Source { at, digest: digest.to_string(), extents })
    }

    /// Returns the files of this source, or `None` if the backup does not have all of them.
    pub(super) fn find<'a>(&self, catalog: &'a Catalog) -> Option<Selection<'a>> {
        let selection = if self.extents.is_empty() {
            partition::choose(catalog, self.at).ok()?
        } else {
            self.select_extents(catalog)?
        };
        (digest(&selection) == self.digest).then_some(selection)
    }

    fn select_extents<'a>(&self, catalog: &'a Catalog) -> Option<Selection<'a>> {
        let mut partitions = Vec::new();
        let mut first = Some(0);
        for extent in &self.extents {
            let partition = Partition { first: first?, last: extent.last_slot };
            let series = catalog.get(&partition)?.get(&extent.series)?;
            partitions.push((partition, series.files.get(..extent.files)?));
            first = partition.last.checked_add(1);
        }
        let ends = partitions.iter().filter_map(|(_, files)| Some(files.last()?.at));
        Some(Selection { until: self.at.or(ends.min())?, partitions })
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.map(|at| at.0.to_string()).unwrap_or_default();
        write!(f, "{VERSION}~{at}~{}~", self.digest)?;
        for (index, Extent { last_slot, series, files }) in self.extents.iter().enumerate() {
            let separator = if index == 0 { "" } else { "_" };
            write!(f, "{separator}{last_slot}.{series}.{files}")?;
        }
        Ok(())
    }
}

impl Extent {
    fn parse(text: &str) -> Option<Extent> {
        let [last_slot, series, files] = text.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Extent {
            last_slot: last_slot.parse().ok()?,
            series: series.parse().ok()?,
            files: files.parse().ok()?,
        })
    }
}

fn digest(selection: &Selection<'_>) -> String {
    let mut hasher = blake3::Hasher::new();
    for (partition, files) in &selection.partitions {
        for file in *files {
            hasher.update(format!("{partition}/{file}\n").as_bytes());
        }
    }
    hasher.finalize().to_hex()[..DIGEST_DIGITS].to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::Series;
    use crate::name::{Kind, Name};

    fn series(series: u32, writer: u64, times: &[u64]) -> (u32, Series) {
        let name = |(at, number): (&u64, u32)| {
            let kind = if number == 1 { Kind::Whole } else { Kind::Changes };
            Name { series, number, writer, at: TimeMs(*at), lines: 0, kind }
        };
        (series, Series { files: times.iter().zip(1..).map(name).collect(), missing: None })
    }

    /// Returns a backup of `count` equal partitions, which must be a power of two.
    fn catalog(count: u32, all: &[(u32, Series)]) -> Catalog {
        let slots = (1 << 16) / count;
        let partition =
            |n| Partition { first: (n * slots) as u16, last: ((n + 1) * slots - 1) as u16 };
        (0..count).map(|n| (partition(n), all.iter().cloned().collect())).collect()
    }

    fn source(catalog: &Catalog, at: Option<TimeMs>) -> Source {
        let source = Source::of(&partition::choose(catalog, at).unwrap(), at);
        assert_eq!(Source::parse(&source.to_string()), Some(source.clone()));
        source
    }

    #[test]
    fn the_stored_format_is_stable() {
        let source = source(&catalog(2, &[series(3, 1, &[10, 20, 30])]), Some(TimeMs(15)));
        let expected = "1~15~3d84f145bb9f5dcc863723ea66970747~32767.3.2_65535.3.2";
        assert_eq!(source.to_string(), expected);
        for text in ["", "2~~d~", "1~x~d~", "1~~d~1.2", "1~~d~65536.1.1"] {
            assert_eq!(Source::parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_same_files_are_found_after_new_files_series_and_partitions() {
        let before = catalog(2, &[series(1, 1, &[10, 20])]);
        let mut after = catalog(2, &[series(1, 1, &[10, 20, 20, 30]), series(2, 1, &[12, 40])]);
        after.extend(catalog(4, &[series(1, 1, &[11, 50])]));
        for at in [None, Some(TimeMs(15))] {
            let expected = partition::choose(&before, at).unwrap();
            let found = source(&before, at).find(&after).unwrap();
            assert_eq!((found.until, found.partitions), (expected.until, expected.partitions));
        }
    }

    #[test]
    fn another_backup_or_an_incomplete_one_does_not_match() {
        let source = source(&catalog(1, &[series(1, 1, &[10, 20])]), None);
        for other in [series(1, 2, &[10, 20]), series(1, 1, &[10]), series(2, 1, &[10, 20])] {
            assert!(source.find(&catalog(1, &[other])).is_none());
        }
    }

    #[test]
    fn a_backup_with_too_many_partitions_matches_only_while_it_is_unchanged() {
        let before = catalog(1_024, &[series(1, 1, &[10])]);
        let source = source(&before, None);
        assert!(source.to_string().len() <= TEXT_BYTES_MAX);
        assert!(source.find(&before).is_some());
        assert!(source.find(&catalog(1_024, &[series(1, 1, &[10, 20])])).is_none());
    }
}
