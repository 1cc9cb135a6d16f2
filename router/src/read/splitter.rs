//! Groups the rows of a scan into the runs from which segments are rendered.
//!
//! Boundaries depend on listing IDs rather than positions, so an insertion does not shift them.

use platbook_protocol::Digest;
use platbook_protocol::rpc::scan::RangeHasher;
use platbook_protocol::slot::hash;

use super::scan::ScannedRow;

/// Smaller listings count as this size, which limits the number of rows in a run.
const ROW_BYTES_MIN: usize = 8 << 10;
/// A run ends at this multiple of the average size regardless of its IDs.
const OVERSIZE: usize = 3;

#[derive(Debug)]
pub(crate) struct Splitter {
    /// The average decompressed size of a run.
    average_bytes: usize,
    rows: Vec<ScannedRow>,
    bytes: usize,
}

impl Splitter {
    /// Creates a splitter. Segments that hold whole listings as plain text have fewer rows,
    /// because each slow client keeps several in memory.
    pub(crate) fn new(is_plain: bool) -> Splitter {
        let average_bytes = if is_plain { 160 << 10 } else { 512 << 10 };
        Splitter { average_bytes, rows: Vec::new(), bytes: 0 }
    }

    /// Adds a row, and returns the run that it completes.
    pub(crate) fn push(&mut self, row: ScannedRow) -> Option<Vec<ScannedRow>> {
        let bytes = row.raw_bytes().max(ROW_BYTES_MIN);
        self.bytes += bytes;
        // The chance of a boundary is proportional to the size of the row.
        let is_boundary = hash(&row.id) % (self.average_bytes as u64) < bytes as u64;
        self.rows.push(row);
        if is_boundary || self.bytes >= OVERSIZE * self.average_bytes { self.take() } else { None }
    }

    /// Returns the remaining rows, if there are any.
    pub(crate) fn take(&mut self) -> Option<Vec<ScannedRow>> {
        self.bytes = 0;
        Some(std::mem::take(&mut self.rows)).filter(|rows| !rows.is_empty())
    }
}

/// Returns the digest that a node computes for the same rows.
pub(crate) fn digest_of(rows: &[ScannedRow]) -> Digest {
    let mut hasher = RangeHasher::default();
    for row in rows {
        // Only the scan of a whole shard lacks digests, and its rows are not compared.
        let digest = row.digest.unwrap_or(Digest([0; 16]));
        hasher.add(&row.id, row.revision, digest, &row.summary);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Revision;

    use super::*;

    #[test]
    fn an_insertion_changes_only_one_run() {
        let split = |skipped: usize| -> Vec<Vec<ScannedRow>> {
            let row = |n: usize| ScannedRow { id: n.to_string().into(), ..ScannedRow::default() };
            let mut splitter = Splitter::new(false);
            (0..2_000).filter(|n| *n != skipped).filter_map(|n| splitter.push(row(n))).collect()
        };
        let (before, after) = (split(100), split(usize::MAX));
        assert!(after.len() > 15);
        assert_eq!(after.iter().filter(|run| !before.contains(run)).count(), 1);
    }

    #[test]
    fn the_digest_depends_on_everything_that_identifies_a_row() {
        let row = ScannedRow::default;
        for other in [
            ScannedRow { id: "a".into(), ..row() },
            ScannedRow { revision: Revision(1), ..row() },
            ScannedRow { digest: Some(Digest([1; 16])), ..row() },
            ScannedRow { summary: "a".into(), ..row() },
        ] {
            assert_ne!(digest_of(&[row()]), digest_of(&[other]));
        }
    }
}
