//! What a sweep knows about each stored listing, and its join with the provider's keys.

use std::collections::HashMap;

use anyhow::Result;
use platbook_client::Revision;
use platbook_listing::json;
use platbook_program::spill::Spill;
use platbook_protocol::TimeMs;

use super::consent::short_hash;
use crate::mapper::{DEPARTED_FIELD, SOURCE_FIELD};
use crate::record::{SYSTEM_FIELD, Stamp, field, text};
use crate::settings::Settings;

pub(super) const ROW_BYTES: usize = 21;
/// Starts the key of a listing that this source wrote under an earlier `id_prefix`, and is followed
/// by its whole ID. No ID contains a control character.
pub(super) const FORMER: char = '\0';

/// What a listing in the store is to this source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    Deleted,
    Foreign,
    /// It came another way so recently that the API may not have it yet.
    Recent,
    /// The source has written it, but it no longer matches `--filter`.
    Departed,
    Own,
}

/// One version of a stored listing. The greatest is the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    pub(super) revision: Revision,
    pub(super) standing: Standing,
    /// The provider's timestamp, or zero.
    pub(crate) stamp: u64,
    /// A hash of the originating system.
    pub(super) system: u32,
}

impl Row {
    pub(super) fn encode(self) -> [u8; ROW_BYTES] {
        let mut bytes = [self.standing as u8; ROW_BYTES];
        bytes[..8].copy_from_slice(&self.revision.0.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.stamp.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.system.to_le_bytes());
        bytes
    }

    fn decode(bytes: [u8; ROW_BYTES]) -> Row {
        use Standing::{Deleted, Departed, Foreign, Own, Recent};
        let words = bytes.as_chunks().0;
        Row {
            revision: Revision(u64::from_le_bytes(words[0])),
            standing: [Deleted, Foreign, Recent, Departed, Own][usize::from(bytes[20])],
            stamp: u64::from_le_bytes(words[1]),
            system: u32::from_le_bytes(bytes.as_chunks().0[4]),
        }
    }

    pub(crate) fn is_own(&self) -> bool {
        matches!(self.standing, Standing::Departed | Standing::Own)
    }

    /// Describes the listing whose ID is the prefix and `key`.
    pub(crate) fn of(
        settings: &Settings,
        key: &str,
        body: &str,
        revision: Revision,
        now: TimeMs,
    ) -> Row {
        let mut source = None;
        let mut system = None;
        let mut original_key = None;
        let mut stamp = None;
        let mut is_departed = false;
        json::fields(body, |name, raw| {
            // A mapping keeps a field that it replaces under this prefix.
            let original = name.strip_prefix("Source.");
            if name == SOURCE_FIELD {
                source = text(raw);
            } else if name == DEPARTED_FIELD {
                is_departed = true;
            } else if name == SYSTEM_FIELD {
                system = text(raw);
            } else if original == Some(&settings.key_field) {
                original_key = text(raw);
            } else if original.unwrap_or(name) == settings.timestamp_field && stamp.is_none() {
                stamp = Stamp::parse(raw);
            }
        });
        // A listing from the queue or a file must prove that it belongs to this source.
        let has_prefix = !settings.id_prefix.is_empty() && original_key.as_deref() == Some(key);
        let is_same_source = match &settings.originating_system {
            Some(_) if system != settings.originating_system => false,
            Some(_) => has_prefix || settings.id_prefix.is_empty() && original_key.is_none(),
            None => has_prefix,
        };
        let standing = match source {
            Some(source) if source == settings.source && is_departed => Standing::Departed,
            Some(source) if source == settings.source => Standing::Own,
            None if is_same_source && !settings.is_partial => {
                let is_recent = revision.time().0 + settings.overlap_ms > now.0;
                if is_recent { Standing::Recent } else { Standing::Own }
            }
            Some(_) | None => Standing::Foreign,
        };
        let system = short_hash(&system.unwrap_or_default());
        Row { revision, standing, stamp: stamp.map_or(0, |stamp| stamp.at.0), system }
    }
}

/// Returns whether `source` has written the listing.
pub(crate) fn is_marked(body: &str, source: &str) -> bool {
    // Most listings belong to other sources, and the search is cheaper than parsing them.
    body.contains(source) && field(body, SOURCE_FIELD).and_then(text).as_deref() == Some(source)
}

/// The differences in one partition.
#[derive(Default)]
pub(super) struct Differences {
    pub(super) listed: u64,
    /// Listings of this source that the provider does not list.
    pub(super) extra: Vec<(String, Row)>,
    /// Keys that the store lacks, has in an older version, or takes to be outside the filter.
    pub(super) missed: Vec<String>,
}

/// Returns the current row of each key in a partition.
pub(super) fn current_rows(
    stored: &Spill<ROW_BYTES>,
    partition: usize,
) -> Result<HashMap<String, Row>> {
    let mut rows: HashMap<String, Row> = HashMap::new();
    stored.read(partition, |key, bytes| {
        let row = Row::decode(bytes);
        rows.entry(key).and_modify(|known| *known = row.max(*known)).or_insert(row);
    })?;
    Ok(rows)
}

pub(super) fn compare(
    stored: &Spill<ROW_BYTES>,
    listed: &Spill<8>,
    partition: usize,
) -> Result<Differences> {
    let mut rows = current_rows(stored, partition)?;
    let mut stamps: HashMap<String, u64> = HashMap::new();
    listed.read(partition, |key, stamp| _ = stamps.insert(key, u64::from_le_bytes(stamp)))?;
    let mut differences = Differences { listed: stamps.len() as u64, ..Differences::default() };
    for (key, stamp) in stamps {
        let is_absent = |row: Row| matches!(row.standing, Standing::Deleted | Standing::Departed);
        if rows.remove(&key).is_none_or(|row| is_absent(row) || row.stamp < stamp) {
            differences.missed.push(key);
        }
    }
    differences.extra = rows.into_iter().filter(|(_, row)| row.is_own()).collect();
    Ok(differences)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::settings;

    #[test]
    fn a_listing_belongs_to_the_source_only_by_its_mark_its_prefix_or_its_system() {
        let mine = r#""@platbook.source":"s""#;
        let metro = r#""OriginatingSystemName":"metro""#;
        let of_metro = "--originating-system metro";
        for (flags, prefix, fields, expected) in [
            ("", "", mine, Standing::Own),
            ("--filter x", "", mine, Standing::Own),
            ("", "", r#""@platbook.source":"t""#, Standing::Foreign),
            ("", "", metro, Standing::Foreign),
            (of_metro, "", metro, Standing::Own),
            (of_metro, "", r#""OriginatingSystemName":"coast""#, Standing::Foreign),
            (of_metro, "", &format!(r#"{metro},"Source.ListingKey":"1""#), Standing::Foreign),
            (&format!("{of_metro} --filter x"), "", metro, Standing::Foreign),
            ("", "a-", r#""Source.ListingKey":"k""#, Standing::Own),
            // Its prefix only starts like this source's.
            ("", "a-", r#""Source.ListingKey":"1""#, Standing::Foreign),
        ] {
            let mut settings = settings(&format!("--preset spark --source s {flags}")).unwrap();
            settings.id_prefix = prefix.to_string();
            let row =
                |now| Row::of(&settings, "k", &format!("{{{fields}}}"), Revision(1), TimeMs(now));
            assert_eq!(row(1 << 40).standing, expected, "{flags} {fields}");
            assert_eq!(Row::decode(row(5).encode()), row(5));
            assert_eq!(row(5).standing == Standing::Own, fields == mine, "{flags} {fields}");
        }
    }
}
