//! The IDs, digests and profiles of one side of a reconciliation, partitioned on disk.

use std::path::Path;

use anyhow::Context;
pub(super) use platbook_program::spill::PARTITIONS as PARTS;
use platbook_program::spill::{self, SpillWriter};
use platbook_protocol::Digest;
use platbook_source::replacement::{PROFILE_BYTES, Profile};

/// A tag, a digest and a profile.
const VALUE_BYTES: usize = 1 + 16 + PROFILE_BYTES;

/// One side's information about a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Side {
    /// Covers the ZIP, the timestamp and the body. It is `None` for an entry in a list of keys.
    pub(super) digest: Option<Digest>,
    pub(super) profile: Profile,
    /// Whether the record is a delete, which has neither a digest nor a profile.
    pub(super) is_deleted: bool,
}

impl Side {
    fn encode(self) -> [u8; VALUE_BYTES] {
        let mut value = [0; VALUE_BYTES];
        if self.is_deleted {
            value[0] = 2;
        } else if let Some(digest) = self.digest {
            value[0] = 1;
            value[1..17].copy_from_slice(&digest.0);
        }
        value[17..].copy_from_slice(&self.profile.encode());
        value
    }

    fn decode([tag, value @ ..]: [u8; VALUE_BYTES]) -> Side {
        let digest = Digest(*value.first_chunk().expect("the value starts with a digest"));
        let profile = Profile::decode(value.last_chunk().expect("the value ends with a profile"));
        Side { digest: (tag == 1).then_some(digest), profile, is_deleted: tag == 2 }
    }
}

/// Writes one side.
pub(super) enum Spill {
    Disk(SpillWriter<VALUE_BYTES>),
    /// A single partition, for tests that run many reconciliations.
    #[cfg(test)]
    Memory(Vec<(String, Side)>),
}

impl Spill {
    /// Creates the partition files in a new subdirectory of `dir`.
    pub(super) fn try_new(dir: &Path) -> anyhow::Result<Spill> {
        SpillWriter::create(dir).map(Spill::Disk).context("cannot partition the listings")
    }

    pub(super) fn put(&mut self, id: &str, side: Side) -> anyhow::Result<()> {
        match self {
            Spill::Disk(writer) => writer.push(id, side.encode()),
            #[cfg(test)]
            Spill::Memory(sides) => {
                sides.push((id.to_string(), Side::decode(side.encode())));
                Ok(())
            }
        }
    }

    /// Closes the files.
    pub(super) fn finish(self) -> anyhow::Result<Spilled> {
        match self {
            Spill::Disk(writer) => writer.finish().map(Spilled::Disk),
            #[cfg(test)]
            Spill::Memory(sides) => Ok(Spilled::Memory(sides)),
        }
    }
}

/// One complete side.
pub(super) enum Spilled {
    Disk(spill::Spill<VALUE_BYTES>),
    #[cfg(test)]
    Memory(Vec<(String, Side)>),
}

impl Spilled {
    /// Calls `visit` for every listing of a partition, in insertion order.
    pub(super) fn read(
        &self,
        part: usize,
        mut visit: impl FnMut(String, Side),
    ) -> anyhow::Result<()> {
        match self {
            Spilled::Disk(spill) => spill.read(part, |id, value| visit(id, Side::decode(value))),
            #[cfg(test)]
            Spilled::Memory(sides) => {
                let sides = sides.iter().filter(|_| part == 0);
                sides.for_each(|(id, side)| visit(id.clone(), *side));
                Ok(())
            }
        }
    }
}
