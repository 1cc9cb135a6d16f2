//! Summarizes a listing in a few bytes: its source, its home, its group and its size.

use std::collections::HashSet;

use platbook_listing::home::address_stem;
use platbook_listing::names::is_any;
use platbook_listing::{
    Field, HiddenReason, HomeIdentity, IGNORE_FLAGS, Listing, Mapping, Record, Status, Visibility,
    json, value,
};
use platbook_protocol::{TimeMs, Zip};
use xxhash_rust::xxh3::xxh3_64;

use super::flags::{self, Flags};

/// The size of an encoded profile.
pub const PROFILE_BYTES: usize = WORDS * 4;
const WORDS: usize = 18;
/// The number of column names that are remembered. A copy with more has every column.
const COLUMNS_MAX: usize = 100_000;
/// What a mapping puts before the name of an original field whose value it has replaced.
const DISPLACED: &str = "Source.";
/// The length of a hashed composite key.
const HASHED_KEY_BYTES: usize = 24;

/// The facts about one version of a listing. Labels are hashes, and 0 stands for an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// When the provider last changed the listing.
    pub modified: Option<TimeMs>,
    /// The `id_prefix`, if the record has kept its original key and so states it exactly.
    pub prefix: u32,
    /// The column from which the ID seems to be built, with the text before it.
    pub key_form: u32,
    /// The MLS that took the listing.
    pub origin: u32,
    /// The system that delivered it.
    pub system: u32,
    /// The label of its status.
    pub status: u32,
    /// The label of its property type.
    pub property_type: u32,
    /// The label of its ZIP.
    pub zip: u32,
    /// What identifies the home.
    pub home: HomeIdentity,
    /// The label of its address without a suffix such as `Ln`.
    pub street: u32,
    /// Its display flags.
    pub flags: Flags,
    /// For a stored listing, the kinds of flags in fields that no record of the copy has.
    pub unseen_flags: u8,
    /// The number of fields besides the ID.
    pub members: u32,
    /// The number of those that have a value.
    pub filled: u32,
    /// For a stored listing, the number of fields with a value that no record of the copy has.
    pub unseen: u32,
    /// For a stored listing, the number of fields that its mapping added. The counts omit them.
    pub appended: u16,
    /// Whether it is withheld until a mapping explains a column.
    pub has_unclear_flag: bool,
    /// Whether it states its status.
    pub has_status: bool,
    /// Whether it has a price.
    pub has_price: bool,
    /// Whether the public may not see it.
    pub is_hidden: bool,
    /// Whether the public may not see its address.
    pub withholds_address: bool,
    /// Whether it has a known status other than Active.
    pub is_inactive: bool,
    /// Whether it states that it has closed.
    pub is_closed: bool,
    /// Whether it states that it has left the market without closing.
    pub is_off_market: bool,
}

/// The names of the fields that the records of a copy have, even without a value.
#[derive(Debug, Default)]
pub struct Columns(HashSet<u32>);

impl Columns {
    /// Returns whether a record has the field, in any spelling.
    pub fn contains(&self, name: &str) -> bool {
        self.0.len() >= COLUMNS_MAX || self.0.contains(&column(name))
    }
}

/// Hashes text to a label that is never 0.
pub fn label(text: &str) -> u32 {
    (xxh3_64(text.as_bytes()) as u32).max(1)
}

/// Hashes a name with FNV-1a, regardless of case and word separators.
fn loose_label(name: &str) -> u32 {
    let letters = name.bytes().filter(|byte| !matches!(byte, b' ' | b'_' | b'-' | b'.' | b'?'));
    let step = |hash: u32, byte: u8| {
        (hash ^ u32::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0193)
    };
    letters.fold(0x811c_9dc5, step).max(1)
}

fn column(name: &str) -> u32 {
    loose_label(name.trim_start_matches(DISPLACED))
}

/// Returns whether a field is about the record, rather than about the listing.
fn is_annotation(name: &str) -> bool {
    name.contains('@') || name == IGNORE_FLAGS
}

pub(super) fn is_filled(raw: &str) -> bool {
    !matches!(raw, "null" | "\"\"" | "[]" | "{}")
}

/// Returns the names of the fields that have a value in `stored` and do not occur in `record`.
pub fn lacking_fields(record: &[u8], stored: &[u8]) -> Vec<String> {
    let mut present = HashSet::new();
    json::fields(&String::from_utf8_lossy(record), |name, _| {
        present.insert(column(name));
    });
    let mut lacking = Vec::new();
    json::fields(&String::from_utf8_lossy(stored), |name, raw| {
        if is_filled(raw) && !is_annotation(name) && !present.contains(&column(name)) {
            lacking.push(name.to_string());
        }
    });
    lacking
}

/// The top-level fields of a listing, apart from annotations such as `@odata.id`.
struct Members<'a> {
    /// The names, end to end.
    names: String,
    /// The end of each name, and its JSON value.
    values: Vec<(usize, &'a str)>,
}

impl<'a> Members<'a> {
    fn get(&self, index: usize) -> (&str, &'a str) {
        let start = index.checked_sub(1).map_or(0, |before| self.values[before].0);
        let (end, raw) = self.values[index];
        (&self.names[start..end], raw)
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &'a str)> {
        (0..self.values.len()).map(|index| self.get(index))
    }

    /// Returns the label of the first of `names` that has a value.
    fn label_of(&self, names: &[&str]) -> Option<u32> {
        let text = |wanted: &&str| {
            let (_, raw) = self.iter().find(|(name, _)| is_any(name, wanted))?;
            value::text(raw).ok()?
        };
        names.iter().find_map(text).map(|text| loose_label(&text))
    }

    /// Returns the label of the MLS that a portal's export names.
    fn portal_origin(&self) -> Option<u32> {
        let (_, raw) = self.iter().find(|(name, _)| is_any(name, "Source|Mls|MlsName"))?;
        // Elsewhere, such a column holds the MLS number or a URL.
        let text = value::text(raw).ok()??;
        (!text.contains(|c: char| c.is_ascii_digit() || c == '/')).then(|| loose_label(&text))
    }

    /// Counts the fields that a mapping has appended, which are standard ones in catalog order.
    /// A corrected mapping may append others.
    fn appended(&self, id_name: &str) -> usize {
        let standard = |name: &str| Field::ALL.iter().position(|field| field.name() == name);
        let mut later = usize::MAX;
        let is_in_order = |(name, _): &(&str, &str)| {
            standard(name).is_some_and(|at| at < std::mem::replace(&mut later, at))
        };
        let count = self.iter().rev().take_while(is_in_order).count();
        let is_local =
            |name: &str| name.trim_start_matches(DISPLACED) != id_name && standard(name).is_none();
        if self.iter().any(|(name, _)| is_local(name)) { count } else { 0 }
    }
}

/// Returns the part of `id` before the value `raw`, if the ID ends with it.
fn before<'a>(id: &'a str, raw: &str) -> Option<&'a str> {
    let text = value::scalar(raw).ok()??;
    id.strip_suffix(text.strip_suffix(".0").unwrap_or(&text))
}

/// Finds how a mapping has built the ID from a column, which it keeps in front of the ID.
fn key_form(id: &str, id_name: &str, members: &Members<'_>) -> u32 {
    let is_prefix = |prefix: &&str| {
        !prefix.ends_with(char::is_alphanumeric) || prefix.chars().all(char::is_alphabetic)
    };
    // A count of bedrooms may equal the end of an ID by chance.
    let may_be_key = |name: &str| {
        !name.starts_with(DISPLACED)
            && matches!(
                Mapping::field_of(name),
                None | Some(Field::ListingId | Field::ParcelNumber)
            )
    };
    let candidates = members.iter().take_while(|(name, _)| *name != id_name);
    let by_column = candidates
        .filter(|(_, raw)| raw.len() <= id.len() + 4)
        .filter_map(|(name, raw)| Some((name, before(id, raw).filter(is_prefix)?)))
        .filter(|(name, prefix)| prefix.len() < id.len() && may_be_key(name))
        .min_by_key(|(_, prefix)| prefix.len());
    let by_hash = || {
        let (prefix, hash) = id.split_at_checked(id.len().checked_sub(HASHED_KEY_BYTES)?)?;
        (hash.bytes().all(|byte| byte.is_ascii_hexdigit()) && is_prefix(&prefix))
            .then_some(("", prefix))
    };
    by_column.or_else(by_hash).map_or(0, |(name, prefix)| (column(name) ^ label(prefix)).max(1))
}

impl Profile {
    /// Describes a record of a copy, and adds its fields to `columns`.
    pub fn of_record(id: &str, body: &[u8], columns: &mut Columns) -> Profile {
        let (profile, members) = Profile::read(id, body, false);
        if columns.0.len() < COLUMNS_MAX {
            columns.0.extend(members.iter().map(|(name, _)| column(name)));
        }
        profile
    }

    /// Describes a stored listing. `is_mapped` says that the copy is read with a mapping, which
    /// may differ from the one with which the listing was loaded.
    pub fn of_stored(id: &str, body: &[u8], columns: &Columns, is_mapped: bool) -> Profile {
        let (profile, members) = Profile::read(id, body, is_mapped);
        let unseen = members.iter().filter(|(name, raw)| is_filled(raw) && !columns.contains(name));
        let unseen: Vec<_> = unseen.collect();
        Profile {
            unseen: unseen.len() as u32,
            unseen_flags: flags::kinds(unseen.into_iter()),
            ..profile
        }
    }

    fn read<'a>(id: &str, body: &'a [u8], skips_appended: bool) -> (Profile, Members<'a>) {
        let mapping = platbook_listing::mapping();
        let id_name = mapping.keys().id.rsplit('/').next().unwrap_or_default();
        let mut members = Members { names: String::new(), values: Vec::new() };
        let record = Record::read_with(mapping, body, &mut |name, raw| {
            if !is_annotation(name) {
                members.names.push_str(name);
                members.values.push((members.names.len(), raw));
            }
        });
        let listing = Listing::from(record.unwrap_or_default());
        let appended = if skips_appended { members.appended(id_name) } else { 0 };
        members.values.truncate(members.values.len() - appended);
        let original =
            members.iter().find(|(name, _)| name.strip_prefix(DISPLACED) == Some(id_name));
        let prefix = original.and_then(|(_, raw)| before(id, raw)).filter(|text| !text.is_empty());
        let content =
            || members.iter().filter(|(name, _)| name.trim_start_matches(DISPLACED) != id_name);
        let origin = members.label_of(&["OriginatingSystemName", "OriginatingSystemID"]);
        let zip = Some(listing.zip()).filter(|zip| *zip != Zip::Unknown);
        let address = listing.home_address();
        let parcel = listing.text(Field::ParcelNumber);
        let profile = Profile {
            modified: listing.modified_at(),
            prefix: prefix.map_or(0, label),
            key_form: key_form(id, id_name, &members),
            origin: origin.or_else(|| members.portal_origin()).unwrap_or(0),
            system: members.label_of(&["SourceSystemName", "SourceSystemID"]).unwrap_or(0),
            status: listing.status_name().map_or(0, label),
            property_type: listing.type_name().map_or(0, label),
            zip: zip.map_or(0, |zip| label(zip.as_str())),
            home: HomeIdentity::new(parcel.as_deref(), address.as_deref(), listing.living_area()),
            street: address.map_or(0, |line| label(&address_stem(&line))),
            flags: Flags::of(&listing, members.iter()),
            unseen_flags: 0,
            has_unclear_flag: listing.visibility()
                == Visibility::Hidden(HiddenReason::UnmappedFlag),
            has_status: listing.stated_status().is_some(),
            members: content().count() as u32,
            filled: content().filter(|(_, raw)| is_filled(raw)).count() as u32,
            unseen: 0,
            appended: appended as u16,
            has_price: listing.price().is_some(),
            is_hidden: !listing.is_public(),
            withholds_address: listing.visibility() == Visibility::AddressWithheld,
            is_inactive: listing.status().is_some_and(|status| status != Status::Active),
            is_closed: listing.stated_status().is_some() && listing.is_closed(),
            is_off_market: listing.status().is_some_and(Status::is_off_market),
        };
        (profile, members)
    }

    /// Returns the form that temporary files hold.
    pub fn encode(&self) -> [u8; PROFILE_BYTES] {
        let modified = self.modified.unwrap_or_default().0;
        let Flags { named, stated, denied } = self.flags;
        let words: [u32; WORDS] = [
            modified as u32,
            (modified >> 32) as u32,
            self.prefix,
            self.key_form,
            self.origin,
            self.system,
            self.status,
            self.property_type,
            self.zip,
            self.home.parcel,
            self.home.address,
            self.home.area,
            self.members,
            self.filled,
            self.unseen,
            u32::from(self.has_price)
                | u32::from(self.is_hidden) << 1
                | u32::from(self.withholds_address) << 2
                | u32::from(self.is_inactive) << 3
                | u32::from(self.has_status) << 4
                | u32::from(self.has_unclear_flag) << 5
                | u32::from(self.is_closed) << 6
                | u32::from(self.is_off_market) << 7
                | u32::from(self.appended) << 16,
            self.street,
            u32::from_le_bytes([named, stated, denied, self.unseen_flags]),
        ];
        std::array::from_fn(|index| words[index / 4].to_le_bytes()[index % 4])
    }

    /// Reverses [`Profile::encode`].
    pub fn decode(bytes: &[u8; PROFILE_BYTES]) -> Profile {
        let word = |index: usize| u32::from_le_bytes(bytes.as_chunks().0[index]);
        let modified = u64::from(word(0)) | u64::from(word(1)) << 32;
        let [named, stated, denied, unseen_flags] = word(17).to_le_bytes();
        Profile {
            modified: (modified != 0).then_some(TimeMs(modified)),
            prefix: word(2),
            key_form: word(3),
            origin: word(4),
            system: word(5),
            status: word(6),
            property_type: word(7),
            zip: word(8),
            home: HomeIdentity { parcel: word(9), address: word(10), area: word(11) },
            members: word(12),
            filled: word(13),
            unseen: word(14),
            has_price: word(15) & 1 != 0,
            is_hidden: word(15) & 2 != 0,
            withholds_address: word(15) & 4 != 0,
            is_inactive: word(15) & 8 != 0,
            has_status: word(15) & 16 != 0,
            has_unclear_flag: word(15) & 32 != 0,
            is_closed: word(15) & 64 != 0,
            is_off_market: word(15) & 128 != 0,
            appended: (word(15) >> 16) as u16,
            street: word(16),
            flags: Flags { named, stated, denied },
            unseen_flags,
        }
    }
}
