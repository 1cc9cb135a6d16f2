//! Decides whether a listing may be shown to the public.
//!
//! The rule fails closed. An absent or null permission imposes no restriction, an unreadable one
//! denies, and the most restrictive of several spellings wins.

use crate::names::{contains_any, same};
use crate::value::{self, Unreadable};
use crate::{Access, Field, Listing, Record, Status};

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
pub(crate) fn permits(record: &Record<'_>, permission: Field) -> bool {
    let mut all = record.permissions().iter();
    all.all(|(field, raw)| *field != permission || allows(*field, raw) == Ok(true))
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
        let shows_address = permits(record, Field::InternetAddressDisplayYN)
            && permits(record, Field::HideAddressYN);
        match by_status.chain(by_flag).next() {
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

    /// Returns whether the listing may be shown, with or without its address.
    pub fn is_public(&self) -> bool {
        !matches!(self.visibility, Visibility::Hidden(_))
    }

    /// Returns whether an automated valuation may be shown with the listing.
    pub fn allows_valuation(&self) -> bool {
        self.is_public() && permits(self, Field::InternetAutomatedValuationDisplayYN)
    }

    /// Returns `None` if the listing is hidden. If its address is withheld, removes the street
    /// address, the coordinates, the parcel number and any text that quotes the address.
    pub fn into_public(mut self) -> Option<Listing<'a>> {
        if self.visibility == Visibility::AddressWithheld {
            let address = self.address();
            for field in [Field::PublicRemarks, Field::SubdivisionName] {
                if self.text(field).is_some_and(|text| address.is_quoted_in(&text)) {
                    self.record.remove(field);
                }
            }
            for field in Field::ALL.iter().filter(|field| field.access() == Access::Address) {
                self.record.remove(*field);
            }
            self.record.remove(Field::ParcelNumber);
        }
        self.is_public().then_some(self)
    }
}
