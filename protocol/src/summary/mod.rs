//! Listing summaries: about 30 bytes stored with each frame for filters and listing cards.
//!
//! ```text
//!  0 version u8 = 1          4 beds u16         20 latitude i32, 1e-7 degrees
//!  1 present u8 (bits)       6 baths u16, 1/100 24 longitude i32, 1e-7 degrees
//!  2 status code u8          8 price u64        28 [length u8, status]    where its code is 255
//!  3 type code u8           16 area u32            [length u8, type text] where its code is 255
//! ```
//! Integers are little-endian, and are zero unless their bit in `present` is set: 0 price, 1 beds,
//! 2 baths, 3 area, 4 latitude, 5 longitude. Codes must never change; 0 is absent and 255 is
//! inline.

mod filter;
pub mod names;
mod property;
mod recent;
mod status;

pub use filter::{Matcher, matches};
pub use property::{Frequency, Market, PropertyType, mentions_lease, sub_type};
pub use status::Status;

/// Maximum size of a status or property type, in bytes. Longer values are truncated.
pub const TEXT_BYTES_MAX: usize = 64;

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 28;
const ABSENT: u8 = 0;
const INLINE: u8 = 255;

/// RESO `StandardStatus` values. The code is the index plus one, so only append to this list.
const STATUSES: [&str; 11] = [
    "Active",
    "Active Under Contract",
    "Canceled",
    "Closed",
    "Coming Soon",
    "Delete",
    "Expired",
    "Hold",
    "Incomplete",
    "Pending",
    "Withdrawn",
];

/// RESO `PropertyType` values. The code is the index plus one, so only append to this list.
const PROPERTY_TYPES: [&str; 9] = [
    "Business Opportunity",
    "Commercial Lease",
    "Commercial Sale",
    "Farm",
    "Land",
    "Manufactured In Park",
    "Residential",
    "Residential Income",
    "Residential Lease",
];

/// The values used by filters and listing cards. Missing or unusable values are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary<'a> {
    /// The price, truncated to whole currency units.
    pub price: Option<u64>,
    /// The status, in its standard spelling if it is a RESO value and otherwise as sent.
    pub status: Option<&'a str>,
    /// The property type, in its standard spelling if it is a RESO value and otherwise as sent.
    pub property_type: Option<&'a str>,
    /// Bedrooms.
    pub beds: Option<u16>,
    /// Bathrooms in hundredths: 250 is two and a half.
    pub baths_hundredths: Option<u16>,
    /// Living area in square feet.
    pub area: Option<u32>,
    /// Latitude in 1e-7 degrees.
    pub latitude_e7: Option<i32>,
    /// Longitude in 1e-7 degrees.
    pub longitude_e7: Option<i32>,
}

/// An error from decoding a summary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SummaryError {
    /// The summary is truncated or has trailing bytes.
    #[error("summary length of {bytes} bytes does not match its content")]
    Length {
        /// The actual size, in bytes.
        bytes: usize,
    },
    /// The summary version is not supported.
    #[error("summary has the unknown version {found}")]
    Version {
        /// The unsupported version.
        found: u8,
    },
    /// A status or property type code is unknown.
    #[error("summary has the unknown code {found}")]
    Code {
        /// The unknown code.
        found: u8,
    },
    /// An inline string is not valid UTF-8.
    #[error("summary contains invalid UTF-8")]
    Utf8,
}

/// Compares names, ignoring case, spaces, hyphens and underscores. RESO payloads may use
/// `ActiveUnderContract` for the dictionary's `Active Under Contract`.
fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        let letters = name.bytes().filter(|byte| !matches!(byte, b' ' | b'-' | b'_'));
        letters.map(|byte| byte.to_ascii_lowercase())
    }
    letters(one).eq(letters(other))
}

/// The encoded form of a status or property type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coded<'a> {
    Absent,
    Code(u8),
    Inline(&'a str),
}

impl<'a> Coded<'a> {
    fn of_status(text: Option<&'a str>) -> Coded<'a> {
        Coded::of(text, &STATUSES)
    }

    fn of_property_type(text: Option<&'a str>) -> Coded<'a> {
        Coded::of(text, &PROPERTY_TYPES)
    }

    /// Like `of_status`, but also resolves local statuses such as `Sold`.
    fn of_local_status(text: Option<&'a str>) -> Coded<'a> {
        Coded::of_status(text.map(|text| Status::parse(text).map_or(text, |found| found.name())))
    }

    /// Like `of_property_type`, but also resolves local types such as `Townhouse`.
    fn of_local_type(text: Option<&'a str>) -> Coded<'a> {
        Coded::of_property_type(text.and_then(PropertyType::parse).map(PropertyType::name))
    }

    fn of(text: Option<&'a str>, known: &[&str]) -> Coded<'a> {
        let Some(text) = text else { return Coded::Absent };
        let usual = known.iter().position(|name| name.eq_ignore_ascii_case(text));
        match usual.or_else(|| known.iter().position(|name| is_same_name(name, text.trim()))) {
            Some(at) => Coded::Code(at as u8 + 1),
            None => Coded::Inline(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
        }
    }

    /// Converts an inline string to a code if possible. Releases up to 0.1 recognised only one
    /// spelling of each standard value and stored the others inline.
    fn again(self, of: fn(Option<&'a str>) -> Coded<'a>) -> Coded<'a> {
        match self {
            Coded::Inline(text) => of(Some(text)),
            Coded::Absent | Coded::Code(_) => self,
        }
    }

    fn byte(self) -> u8 {
        match self {
            Coded::Absent => ABSENT,
            Coded::Code(code) => code,
            Coded::Inline(_) => INLINE,
        }
    }

    fn text(self, known: &[&'static str]) -> Result<Option<&'a str>, SummaryError> {
        match self {
            Coded::Absent => Ok(None),
            Coded::Inline(text) => Ok(Some(text)),
            Coded::Code(code) => match known.get(usize::from(code) - 1) {
                Some(name) => Ok(Some(name)),
                None => Err(SummaryError::Code { found: code }),
            },
        }
    }
}

/// A partially decoded summary for filtering, with codes not yet resolved to strings.
#[derive(Clone, Copy, Debug)]
struct Encoded<'a> {
    price: Option<u64>,
    beds: Option<u16>,
    status: Coded<'a>,
    property_type: Coded<'a>,
    head: &'a [u8; HEAD_BYTES],
}

impl<'a> Encoded<'a> {
    fn parse(bytes: &'a [u8]) -> Result<Encoded<'a>, SummaryError> {
        match bytes.first() {
            Some(&VERSION) => {}
            Some(&found) => return Err(SummaryError::Version { found }),
            None => return Err(SummaryError::Length { bytes: 0 }),
        }
        let wrong_length = SummaryError::Length { bytes: bytes.len() };
        let Some((head, mut rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
            return Err(wrong_length);
        };
        let status = take_coded(head[2], &mut rest, &wrong_length)?;
        let property_type = take_coded(head[3], &mut rest, &wrong_length)?;
        if !rest.is_empty() {
            return Err(wrong_length);
        }
        let has = |bit: u8| head[1] >> bit & 1 == 1;
        Ok(Encoded {
            price: has(0).then(|| u64::from_le_bytes(part(head, 8))),
            beds: has(1).then(|| u16::from_le_bytes(part(head, 4))),
            status,
            property_type,
            head,
        })
    }
}

/// Returns the `N` header bytes at offset `at`.
fn part<const N: usize>(head: &[u8; HEAD_BYTES], at: usize) -> [u8; N] {
    *head[at..].first_chunk().expect("offsets are constants within the head")
}

fn take_coded<'a>(
    code: u8,
    rest: &mut &'a [u8],
    wrong_length: &SummaryError,
) -> Result<Coded<'a>, SummaryError> {
    match code {
        ABSENT => Ok(Coded::Absent),
        INLINE => {
            let (&length, tail) = rest.split_first().ok_or_else(|| wrong_length.clone())?;
            let (text, tail) =
                tail.split_at_checked(usize::from(length)).ok_or_else(|| wrong_length.clone())?;
            *rest = tail;
            std::str::from_utf8(text).map(Coded::Inline).map_err(|_| SummaryError::Utf8)
        }
        code => Ok(Coded::Code(code)),
    }
}

impl<'a> Summary<'a> {
    /// Encodes the summary.
    pub fn encode(&self) -> Vec<u8> {
        let status = Coded::of_status(self.status);
        let property_type = Coded::of_property_type(self.property_type);
        let present = [
            self.price.is_some(),
            self.beds.is_some(),
            self.baths_hundredths.is_some(),
            self.area.is_some(),
            self.latitude_e7.is_some(),
            self.longitude_e7.is_some(),
        ];
        let bits = present.iter().rev().fold(0, |bits, &bit| bits << 1 | u8::from(bit));
        let mut bytes = Vec::with_capacity(HEAD_BYTES);
        bytes.extend_from_slice(&[VERSION, bits, status.byte(), property_type.byte()]);
        bytes.extend_from_slice(&self.beds.unwrap_or(0).to_le_bytes());
        bytes.extend_from_slice(&self.baths_hundredths.unwrap_or(0).to_le_bytes());
        bytes.extend_from_slice(&self.price.unwrap_or(0).to_le_bytes());
        bytes.extend_from_slice(&self.area.unwrap_or(0).to_le_bytes());
        bytes.extend_from_slice(&self.latitude_e7.unwrap_or(0).to_le_bytes());
        bytes.extend_from_slice(&self.longitude_e7.unwrap_or(0).to_le_bytes());
        for coded in [status, property_type] {
            if let Coded::Inline(text) = coded {
                bytes.push(text.len() as u8);
                bytes.extend_from_slice(text.as_bytes());
            }
        }
        bytes
    }

    /// Decodes the output of [`Summary::encode`]. Trailing bytes are an error.
    pub fn decode(bytes: &'a [u8]) -> Result<Summary<'a>, SummaryError> {
        let encoded = Encoded::parse(bytes)?;
        let head = encoded.head;
        let has = |bit: u8| head[1] >> bit & 1 == 1;
        Ok(Summary {
            price: encoded.price,
            status: encoded.status.text(&STATUSES)?,
            property_type: encoded.property_type.text(&PROPERTY_TYPES)?,
            beds: encoded.beds,
            baths_hundredths: has(2).then(|| u16::from_le_bytes(part(head, 6))),
            area: has(3).then(|| u32::from_le_bytes(part(head, 16))),
            latitude_e7: has(4).then(|| i32::from_le_bytes(part(head, 20))),
            longitude_e7: has(5).then(|| i32::from_le_bytes(part(head, 24))),
        })
    }

    /// Returns the number of bathrooms, such as 2.5.
    pub fn baths(&self) -> Option<f64> {
        self.baths_hundredths.map(|hundredths| f64::from(hundredths) / 100.0)
    }

    /// Degrees north.
    pub fn latitude(&self) -> Option<f64> {
        self.latitude_e7.map(degrees)
    }

    /// Degrees east.
    pub fn longitude(&self) -> Option<f64> {
        self.longitude_e7.map(degrees)
    }

    /// Returns the names of the fields that differ in `is`, in change stream order. The binary and
    /// JSON streams share this function so that they report the same names.
    pub fn changed(&self, is: &Summary<'_>) -> Vec<&'static str> {
        let differing = [
            ("price", self.price != is.price),
            ("status", self.status != is.status),
            ("type", self.property_type != is.property_type),
            ("beds", self.beds != is.beds),
            ("baths", self.baths_hundredths != is.baths_hundredths),
            ("area", self.area != is.area),
            ("lat", self.latitude_e7 != is.latitude_e7),
            ("lon", self.longitude_e7 != is.longitude_e7),
        ];
        differing.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
    }
}

fn degrees(e7: i32) -> f64 {
    f64::from(e7) / 1e7
}

const _: () = assert!(TEXT_BYTES_MAX <= u8::MAX as usize, "a length is one byte");

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn summaries_match_the_stored_format() {
        let summary = Summary {
            price: Some(0x0102_0304_0506),
            status: Some("active under contract"),
            property_type: Some("Boat"),
            beds: Some(4),
            baths_hundredths: Some(250),
            area: Some(2_000),
            latitude_e7: Some(477_512_000),
            longitude_e7: Some(-1_222_570_000),
        };
        #[rustfmt::skip]
        let golden = [
            1, 0b11_1111, 2, 255, 4, 0, 250, 0,
            6, 5, 4, 3, 2, 1, 0, 0,
            0xd0, 0x07, 0, 0, 0x40, 0x41, 0x76, 0x1c, 0xf0, 0x0f, 0x21, 0xb7,
            4, b'B', b'o', b'a', b't',
        ];
        assert_eq!(summary.encode(), golden, "{:x?}", summary.encode());
        let read = Summary::decode(&golden).unwrap();
        assert_eq!(read, Summary { status: Some("Active Under Contract"), ..summary });
        let mut nothing = [0; HEAD_BYTES];
        nothing[0] = VERSION;
        assert_eq!(Summary::default().encode(), nothing);
    }

    #[test]
    fn codes_are_stable() {
        let code = |text| Coded::of_status(Some(text)).byte();
        assert_eq!(
            [code("ACTIVE"), code("Closed"), code("Pending"), code("Withdrawn")],
            [1, 4, 10, 11]
        );
        let code = |text| Coded::of_property_type(Some(text)).byte();
        assert_eq!(
            [code("Business Opportunity"), code("Land"), code("Residential Lease")],
            [1, 5, 9]
        );
        assert_eq!([code(" Residential Lease "), code("ResidentialLease")], [9, 9]);
        assert_eq!(code("Residential Leases"), INLINE);
    }

    #[test]
    fn readers_get_whole_units_and_the_names_of_changed_facts() {
        let was = Summary {
            price: Some(500_000),
            baths_hundredths: Some(250),
            latitude_e7: Some(477_512_000),
            longitude_e7: Some(-1_222_570_000),
            ..Summary::default()
        };
        let numbers = (was.baths(), was.latitude(), was.longitude());
        assert_eq!(numbers, (Some(2.5), Some(47.7512), Some(-122.257)));
        assert!(was.changed(&was).is_empty());
        let nothing = Summary::default();
        assert_eq!(nothing.baths(), None);
        assert_eq!(was.changed(&nothing), ["price", "baths", "lat", "lon"]);
        let is = Summary {
            price: Some(500_001),
            status: Some("Pending"),
            property_type: Some("Land"),
            beds: Some(3),
            baths_hundredths: Some(251),
            area: Some(2_000),
            latitude_e7: Some(477_512_001),
            longitude_e7: Some(-1_222_570_001),
        };
        let all = ["price", "status", "type", "beds", "baths", "area", "lat", "lon"];
        assert_eq!(was.changed(&is), all);
    }

    proptest! {
        #[test]
        fn summaries_round_trip(
            price: Option<u64>, beds: Option<u16>, baths_hundredths: Option<u16>,
            area: Option<u32>, latitude_e7: Option<i32>, longitude_e7: Option<i32>,
            status: Option<String>, property_type: Option<String>,
        ) {
            let cut = |text: &Option<String>| {
                text.as_ref().map(|t| t[..t.floor_char_boundary(TEXT_BYTES_MAX)].to_string())
            };
            let (status, property_type) = (cut(&status), cut(&property_type));
            let summary = Summary {
                price, status: status.as_deref(), property_type: property_type.as_deref(), beds,
                baths_hundredths, area, latitude_e7, longitude_e7,
            };
            let bytes = summary.encode();
            prop_assert_eq!(Summary::decode(&bytes), Ok(summary));
        }

        #[test]
        fn decoding_never_panics(mut bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _either = Summary::decode(&bytes);
            if let Some(version) = bytes.first_mut() {
                *version = VERSION;
            }
            if let Ok(summary) = Summary::decode(&bytes) {
                prop_assert!(bytes.len() >= HEAD_BYTES, "{:?}", summary);
            }
        }
    }
}
