//! Decides whether a listing may be shown to the public.
//!
//! The rule fails closed. An absent or null permission imposes no restriction, an unreadable one
//! denies, and the most restrictive of several spellings wins. A column that may or may not be an
//! opt-out hides the listing until a mapping says what it is.

use crate::names::{contains_any, same};
use crate::value::{self, Unreadable};
use crate::{Access, DisplayFlag, Field, Listing, Record, Status, Subject, Verdict};

/// How much of a listing the public may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    /// All public fields.
    Public,
    /// All public fields except the street address and coordinates.
    AddressWithheld,
    /// Nothing.
    Hidden(HiddenReason),
}

/// The reason why a listing is hidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HiddenReason {
    /// The seller opted out of display on the internet.
    OptOut,
    /// The provider revoked the record (`MlgCanView`).
    Revoked,
    /// The record is not licensed for public (IDX) display.
    NotLicensed,
    /// The listing is a draft.
    Draft,
    /// The listing was nullified.
    Deleted,
    /// The body or a display permission cannot be interpreted.
    Unreadable,
    /// A column looks like a display flag, but its meaning is unclear.
    UnmappedFlag,
}

impl HiddenReason {
    /// Returns a stable identifier.
    pub fn name(self) -> &'static str {
        match self {
            HiddenReason::OptOut => "opt_out",
            HiddenReason::Revoked => "revoked",
            HiddenReason::NotLicensed => "not_licensed",
            HiddenReason::Draft => "draft",
            HiddenReason::Deleted => "deleted",
            HiddenReason::Unreadable => "unreadable",
            HiddenReason::UnmappedFlag => "unmapped_flag",
        }
    }
}

/// Returns whether one occurrence of a permission allows the display that it governs.
pub(crate) fn allows(field: Field, raw: &str) -> Result<bool, Unreadable> {
    match field {
        // Bridge sends an empty list unless the MLS has combined several feeds.
        Field::FeedTypes => {
            let mut is_empty = true;
            value::list(raw, |_| is_empty = false)?;
            Ok(is_empty || allows(Field::MlgCanUse, raw)?)
        }
        Field::MlgCanUse => {
            let mut is_allowed = value::scalar(raw) == Ok(None);
            value::list(raw, |usage| is_allowed |= same(usage, "IDX"))?;
            Ok(is_allowed)
        }
        Field::IDXOptOutYN
        | Field::HideAddressYN
        | Field::IDXMustRemovePhotosYN
        | Field::IDXMustRemovePrimaryPhotoYN => Ok(value::boolean(raw)? != Some(true)),
        _ => Ok(value::boolean(raw)? != Some(false)),
    }
}

/// Returns whether every occurrence of a permission allows display.
pub fn permits(record: &Record<'_>, permission: Field) -> bool {
    let mut all = record.permissions().iter();
    all.all(|(field, raw)| *field != permission || allows(*field, raw) == Ok(true))
        && record.display_flags().iter().all(|flag| denied(flag) != Some(permission))
}

/// Returns the standard permission that a flag with another name denies.
fn denied(flag: &DisplayFlag<'_>) -> Option<Field> {
    match flag.verdict {
        Verdict::Allows => None,
        Verdict::Denies(subject) => Some(subject.permission().0),
        Verdict::Unreadable => Some(flag.subject.permission().0),
    }
}

fn flag_denial(flag: &DisplayFlag<'_>) -> Option<HiddenReason> {
    match (flag.verdict, flag.subject) {
        _ if flag.withholds() => Some(HiddenReason::UnmappedFlag),
        (Verdict::Denies(Subject::Listing), _) => Some(HiddenReason::OptOut),
        (Verdict::Unreadable, Subject::Listing | Subject::Address) => {
            Some(HiddenReason::Unreadable)
        }
        _ => None,
    }
}

/// Returns the flag that was recognized by its meaning and best explains a listing's restrictions.
pub fn deciding_flag<'l, 'a>(listing: &'l Listing<'a>) -> Option<&'l DisplayFlag<'a>> {
    let mut flags = listing.display_flags().iter();
    match listing.visibility {
        Visibility::Hidden(reason) => flags.find(|flag| flag_denial(flag) == Some(reason)),
        Visibility::AddressWithheld => {
            flags.find(|flag| flag.verdict == Verdict::Denies(Subject::Address))
        }
        Visibility::Public => flags.find(|flag| flag.verdict != Verdict::Allows),
    }
}

fn denial(field: Field, raw: &str) -> Option<HiddenReason> {
    match (field, allows(field, raw)) {
        (_, Ok(true))
        | (Field::InternetAddressDisplayYN | Field::HideAddressYN, Ok(false))
        | (Field::InternetAutomatedValuationDisplayYN, _)
        | (Field::IDXMustRemovePhotosYN | Field::IDXMustRemovePrimaryPhotoYN, _) => None,
        (_, Err(Unreadable)) => Some(HiddenReason::Unreadable),
        (Field::InternetEntireListingDisplayYN | Field::IDXOptOutYN, _) => {
            Some(HiddenReason::OptOut)
        }
        (Field::MlgCanView, _) => Some(HiddenReason::Revoked),
        _ => Some(HiddenReason::NotLicensed),
    }
}

fn status_denial(status: &str) -> Option<HiddenReason> {
    match Status::parse(status) {
        Some(Status::Incomplete) => Some(HiddenReason::Draft),
        Some(Status::Delete) => Some(HiddenReason::Deleted),
        Some(standard) if standard.name() == status => None,
        _ => contains_any(status, "priv|officeexclusive|withheld|delayedmarketing")
            .then_some(HiddenReason::NotLicensed),
    }
}

impl Visibility {
    pub(crate) fn of(record: &Record<'_>) -> Visibility {
        let statuses = [Field::StandardStatus, Field::MlsStatus, Field::Status];
        let by_status =
            statuses.into_iter().filter_map(|field| status_denial(&record.text(field)?));
        let by_flag = record.permissions().iter().filter_map(|(field, raw)| denial(*field, raw));
        // A certain reason is more useful than a possible one.
        let by_meaning = record.display_flags().iter().filter_map(flag_denial);
        let by_meaning = by_meaning.min_by_key(|reason| *reason == HiddenReason::UnmappedFlag);
        let shows_address = permits(record, Field::InternetAddressDisplayYN)
            && permits(record, Field::HideAddressYN);
        match by_status.chain(by_flag).chain(by_meaning).next() {
            Some(reason) => Visibility::Hidden(reason),
            None if shows_address => Visibility::Public,
            None => Visibility::AddressWithheld,
        }
    }
}

impl<'a> Listing<'a> {
    /// Returns how much of the listing the public may see.
    pub fn visibility(&self) -> Visibility {
        self.visibility
    }

    /// Applies the seller's present choice to this version, if it is the stricter one.
    pub fn restrict_to(&mut self, present: Visibility) {
        if self.is_public() && present != Visibility::Public {
            self.visibility = present;
        }
    }

    /// Returns whether the listing may be shown, with or without its address.
    pub fn is_public(&self) -> bool {
        !matches!(self.visibility, Visibility::Hidden(_))
    }

    /// Returns whether an automated valuation may be shown with the listing.
    pub fn allows_valuation(&self) -> bool {
        self.is_public() && permits(self, Field::InternetAutomatedValuationDisplayYN)
    }

    /// Returns `None` if the listing is hidden. If its address is withheld, removes the street
    /// address, the coordinates, the parcel number and any text that has the house number.
    pub fn into_public(mut self) -> Option<Listing<'a>> {
        if self.visibility == Visibility::AddressWithheld {
            let address = self.address();
            for field in [Field::PublicRemarks, Field::SubdivisionName] {
                if self.text(field).is_some_and(|text| address.is_quoted_in(&text)) {
                    self.record.remove(field);
                }
            }
            // Photos are often named after the address.
            let is_revealing = |url: &String| address.is_quoted_in(&url.replace("%20", " "));
            if self.photos().iter().any(is_revealing) {
                self.record.remove(Field::PrimaryPhoto);
                self.record.remove(Field::Media);
            }
            for field in Field::ALL.iter().filter(|field| field.access() == Access::Address) {
                self.record.remove(*field);
            }
            self.record.remove(Field::ParcelNumber);
        }
        self.is_public().then_some(self)
    }
}
