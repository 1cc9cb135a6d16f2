//! Summarizes the display flags of a listing, so that two versions can be compared.

use platbook_listing::visibility::permits;
use platbook_listing::{Field, Record};

use super::profile::is_filled;

/// The permissions, grouped by what they govern. Each group has one bit in [`Flags`].
const GROUPS: [&[Field]; 8] = [
    &[Field::InternetEntireListingDisplayYN, Field::IDXOptOutYN],
    &[Field::InternetAddressDisplayYN, Field::HideAddressYN],
    &[Field::InternetAutomatedValuationDisplayYN],
    &[Field::IDXMustRemovePhotosYN, Field::IDXMustRemovePrimaryPhotoYN],
    &[Field::IDXParticipationYN],
    &[Field::MlgCanView],
    &[Field::MlgCanUse],
    &[Field::FeedTypes],
];

/// The kinds of display flags that a listing has, as sets of bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Those that occur, even without a value.
    pub(super) named: u8,
    /// Those that have a value.
    pub(super) stated: u8,
    /// Those that restrict display.
    pub(super) denied: u8,
}

/// Returns the standard permission and the JSON of every flag.
fn occurrences<'a>(record: &Record<'a>) -> impl Iterator<Item = (Field, &'a str)> {
    let by_meaning = record.display_flags().iter().map(|one| (one.subject.permission().0, one.raw));
    record.permissions().iter().copied().chain(by_meaning)
}

fn bit(field: Field) -> u8 {
    GROUPS.iter().position(|group| group.contains(&field)).map_or(0, |at| 1 << at)
}

/// Returns the kinds of flags among some top-level fields.
pub(super) fn kinds<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> u8 {
    let record = Record::from_fields(platbook_listing::mapping(), fields);
    occurrences(&record).fold(0, |kinds, (field, _)| kinds | bit(field))
}

impl Flags {
    /// Summarizes a record that has the top-level `fields`.
    pub(super) fn of<'a>(
        record: &Record<'_>,
        fields: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Flags {
        let stated = occurrences(record).filter(|(_, raw)| is_filled(raw));
        let stated = stated.fold(0, |kinds, (field, _)| kinds | bit(field));
        let denied = GROUPS.into_iter().flatten().filter(|field| !permits(record, **field));
        // The model skips a blank field, so it needs a value to be recognized.
        let blank = fields.filter(|(_, raw)| !is_filled(raw)).map(|(name, _)| (name, "true"));
        Flags {
            named: stated | kinds(blank),
            stated,
            denied: denied.fold(0, |kinds, field| kinds | bit(*field)),
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_listing::Kind;

    use super::*;

    #[test]
    fn every_permission_has_a_group() {
        for field in Field::ALL {
            assert_eq!(bit(*field) != 0, field.kind() == Kind::Permission, "{field:?}");
        }
    }
}
