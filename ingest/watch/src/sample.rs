//! Reduces a listing to the results of the checks that apply to it.

use platbook_listing::names::is_any;
use platbook_listing::{
    Date, Field, Frequency, HiddenReason, Listing, PropertyType, Record, Status, Visibility, value,
};
use platbook_protocol::TimeMs;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::check::{Check, Group};

/// Older sales often predate the fields that the provider sends today.
const RECENT_SALE_DAYS: i32 = 90;
const ORIGIN_CHARS_MAX: usize = 32;

/// What a write did to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The listing is new or differs from the stored one.
    Changed,
    /// The store already had it, as in a reload, so it cannot have done any harm.
    Unchanged,
}

/// What the watch keeps of one listing.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) id: String,
    pub(crate) effect: Effect,
    /// The originating system, or the empty string.
    pub(crate) origin: String,
    /// The hash of the ZIP.
    pub(crate) place: u16,
    pub(crate) status: StatusReading,
    /// `None` for a listing, such as an expired one, of which only the status is checked.
    pub(crate) group: Option<Group>,
    /// Whether it passes each check of its group, apart from [`Check::Scale`].
    pub(crate) results: Vec<(Check, bool)>,
    /// The price, if its scale can be compared with that of the group.
    pub(crate) price: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusReading {
    Known,
    /// The hash of a code that is not understood.
    Unknown(u32),
    Absent,
    /// A sale from public records, which needs no status.
    Implied,
}

impl Sample {
    /// Reads a body as the services do. Returns `None` if it is not a JSON object.
    pub(crate) fn read(id: &str, body: &[u8], effect: Effect, now: TimeMs) -> Option<Sample> {
        let mut origin_name = None;
        let mut origin_id = None;
        let record = Record::read_with(platbook_listing::mapping(), body, &mut |name, raw| {
            if !name.starts_with(['O', 'o']) {
                return;
            }
            if is_any(name, "OriginatingSystemName") {
                origin_name = value::text(raw).ok().flatten();
            } else if is_any(name, "OriginatingSystemID") {
                origin_id = value::text(raw).ok().flatten();
            }
        })?;
        let listing = Listing::from(record);
        let origin = origin_name.or(origin_id).unwrap_or_default();
        let letters = origin.chars().filter(char::is_ascii_alphanumeric).take(ORIGIN_CHARS_MAX);
        let mut sample = Sample {
            id: id.to_string(),
            effect,
            origin: letters.collect::<String>().to_ascii_lowercase(),
            place: xxh3_64(listing.zip().as_str().as_bytes()) as u16,
            status: status_of(&listing),
            group: group_of(&listing, now),
            results: Vec::new(),
            price: None,
        };
        match sample.group {
            Some(Group::RecentSales) => sample.check_price(&listing, listing.close_price()),
            Some(_) => {
                sample.check_price(&listing, listing.list_price());
                sample.check_display(&listing);
            }
            None => {}
        }
        Some(sample)
    }

    fn check_price(&mut self, listing: &Listing<'_>, price: Option<u64>) {
        // Providers may blank the values of a listing that must not be shown.
        if price.is_some() || listing.is_public() {
            self.results.push((Check::Price, price.is_some()));
        }
        let is_comparable = listing.lease_frequency().is_none_or(|one| one == Frequency::Monthly);
        self.price = price.filter(|_| is_comparable);
    }

    fn check_display(&mut self, listing: &Listing<'_>) {
        let is_readable = !matches!(
            listing.visibility(),
            Visibility::Hidden(HiddenReason::Unreadable | HiddenReason::UnmappedFlag)
        );
        self.results.push((Check::ReadableFlags, is_readable));
        let is_public = listing.visibility() == Visibility::Public;
        if is_readable {
            self.results.push((Check::Public, is_public));
        }
        // Opt-outs may lack coordinates, and in some feeds only they have flags. Neither says
        // anything about the other listings.
        if !is_public {
            return;
        }
        let point = listing.coordinates();
        self.results.push((Check::Position, point.is_some()));
        self.results.extend(point.map(|point| (Check::Region, is_in_north_america(point))));
        let standard = listing.permissions().iter().map(|(field, _)| *field);
        let by_meaning = listing.display_flags().iter().map(|flag| flag.subject.permission().0);
        let present: Vec<Check> = standard.chain(by_meaning).filter_map(flag_check).collect();
        let flags = [Check::ListingFlag, Check::AddressFlag, Check::LicenceFlag];
        self.results.extend(flags.map(|check| (check, present.contains(&check))));
    }

    pub(crate) fn lacks_price_or_status(&self) -> bool {
        matches!(self.status, StatusReading::Unknown(_) | StatusReading::Absent)
            || self.results.contains(&(Check::Price, false))
    }

    /// Returns a hash that is equal for the versions of a listing that have the same results.
    pub(crate) fn fingerprint(&self) -> u64 {
        let digits = self.price.and_then(u64::checked_ilog10).unwrap_or(0);
        let passes = self.results.iter().map(|(_, passes)| *passes);
        let bits = passes.chain([self.status == StatusReading::Known]);
        let seed = bits.fold(u64::from(digits), |seed, bit| seed << 1 | u64::from(bit));
        xxh3_64_with_seed(self.id.as_bytes(), seed)
    }
}

fn status_of(listing: &Listing<'_>) -> StatusReading {
    match (listing.stated_status(), listing.status()) {
        (Some(_), Some(_)) => StatusReading::Known,
        (Some(code), None) => StatusReading::Unknown(xxh3_64(code.as_bytes()) as u32),
        (None, Some(Status::Closed)) => StatusReading::Implied,
        // A listing with a price is assumed to be active, which hides a renamed status field.
        (None, _) => StatusReading::Absent,
    }
}

fn group_of(listing: &Listing<'_>, now: TimeMs) -> Option<Group> {
    let group = match listing.property_type() {
        None | Some(PropertyType::Residential) => Group::Homes,
        Some(PropertyType::ResidentialLease) => Group::Rentals,
        Some(PropertyType::Land) => Group::Land,
        Some(PropertyType::CommercialSale) => Group::Commercial,
        Some(_) => return None,
    };
    match listing.status() {
        Some(Status::Active | Status::ActiveUnderContract | Status::Pending) => Some(group),
        Some(Status::Closed) => {
            let age_days = Date::of(now).0 - listing.date(Field::CloseDate)?.0;
            (group == Group::Homes && age_days <= RECENT_SALE_DAYS).then_some(Group::RecentSales)
        }
        // In a feed without statuses, an offer that loses its price is no longer assumed active.
        None if listing.stated_status().is_none() && listing.raw(Field::CloseDate).is_none() => {
            Some(group)
        }
        _ => None,
    }
}

fn flag_check(field: Field) -> Option<Check> {
    match field {
        Field::InternetEntireListingDisplayYN | Field::IDXOptOutYN => Some(Check::ListingFlag),
        Field::InternetAddressDisplayYN | Field::HideAddressYN => Some(Check::AddressFlag),
        Field::IDXParticipationYN | Field::MlgCanUse | Field::FeedTypes => Some(Check::LicenceFlag),
        _ => None,
    }
}

/// Swapped coordinates, a lost sign and radians all leave this box.
fn is_in_north_america((latitude, longitude): (f64, f64)) -> bool {
    (7.0..=84.0).contains(&latitude) && (-180.0..=-50.0).contains(&longitude)
}
