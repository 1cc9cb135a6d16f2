//! The homes that a search has recently reported, so that neither another listing of one nor a
//! price that goes back and forth is news.
//!
//! The list is most of an aged search's state, so it is packed: a version byte, and for each home
//!
//! ```text
//! flags u8
//! ID u16 LE, address u32 LE, area number
//! if their flag is set: place u16 LE, status u16 LE, day number, parcel u32 LE, price number
//! ```
//!
//! A place, status or day is stored only if it differs from that of the preceding home. Earlier
//! formats stored a JSON array with hashes of 32 bits.

use platbook_listing::{Date, HomeIdentity, Listing};
use platbook_protocol::{TimeMs, Zip};
use serde::Deserialize;

use crate::database::Result;
use crate::database::codec::{Decoder, push_number};
use crate::model::notification::Notification;
use crate::users::saved::EventKind;

/// The list is rewritten with every email. It holds the homes of at least five full ones.
const HOMES_MAX: usize = 100;
const DAYS_MAX: i32 = 30;
/// The first byte of the packed form.
const VERSION: u8 = 1;

const HAS_PLACE: u8 = 1;
const HAS_STATUS: u8 = 1 << 1;
const HAS_DAY: u8 = 1 << 2;
const HAS_PARCEL: u8 = 1 << 3;
const HAS_PRICE: u8 = 1 << 4;
const IN_THOUSANDS: u8 = 1 << 5;
const IS_FLAGGED: u8 = 1 << 6;
/// Earlier releases ignore this flag.
const IS_REPRICED: u8 = 1 << 7;

/// What an email said about a home.
///
/// Sixteen bits suffice for the hashes, because they only tell apart the listings that already have
/// the same parcel or address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mention {
    /// The hash of the listing ID.
    id: u16,
    /// The hash of the ZIP and the market.
    place: u16,
    /// The parcel, the address and the area.
    home: [u32; 3],
    /// The hash of the status.
    status: u16,
    price: Option<u64>,
    flagged: bool,
    /// Whether a change of the price alone was the reason.
    is_repriced: bool,
    day: i32,
}

/// A mention in the JSON of earlier formats. Its `home` starts with the place.
#[derive(Deserialize)]
struct Unpacked {
    id: u32,
    home: [u32; 4],
    status: u32,
    price: Option<u64>,
    flagged: bool,
    day: i32,
}

impl From<Unpacked> for Mention {
    fn from(Unpacked { id, home, status, price, flagged, day }: Unpacked) -> Mention {
        let [place, home @ ..] = home;
        let [id, place, status] = [id, place, status].map(|hash| hash as u16);
        Mention { id, place, home, status, price, flagged, is_repriced: false, day }
    }
}

fn hash(text: &str) -> u16 {
    let [low, high, ..] = *blake3::hash(text.as_bytes()).as_bytes();
    u16::from_le_bytes([low, high])
}

impl Mention {
    pub(crate) fn new(
        id: &str,
        (zip, home): (Zip, HomeIdentity),
        listing: &Listing<'_>,
        event: &Notification,
    ) -> Mention {
        // Outside the United States, only the city separates equal street addresses.
        let city = (zip == Zip::Unknown).then(|| listing.address().city).flatten();
        let place = format!("{zip} {} {}", city.unwrap_or_default(), listing.market().name());
        Mention {
            id: hash(id),
            place: hash(&place),
            home: [home.parcel, home.address, home.area],
            status: hash(listing.status_name().unwrap_or_default()),
            price: listing.list_price(),
            flagged: event.kind == EventKind::Opportunity,
            is_repriced: event.price_before.is_some() && event.status_before.is_none(),
            day: Date::of(TimeMs(event.at)).0,
        }
    }

    fn is_same_home(&self, other: &Mention) -> bool {
        let identity = |[parcel, address, area]: [u32; 3]| HomeIdentity { parcel, address, area };
        let prices = [self.price, other.price].map(Option::unwrap_or_default);
        self.place == other.place
            && identity(self.home).is_same_offer(&identity(other.home), prices)
    }

    /// Unlike `is_same_home`, this needs no parcel or address, and allows any price.
    fn is_same_listing(&self, other: &Mention) -> bool {
        (self.id, self.place, self.home) == (other.id, other.place, other.home)
    }

    /// Returns whether this reports only another price of the listing in `earlier`.
    fn reprices(&self, earlier: &Mention) -> bool {
        self.is_repriced && self.is_same_listing(earlier) && self.status == earlier.status
    }

    /// Returns whether the listing has merely returned to a change of price that the reader knows.
    /// Other mentions do not count, because earlier releases stored them before the email was sent.
    fn is_back_at(&self, earlier: &Mention) -> bool {
        earlier.is_repriced && self.reprices(earlier) && self.price == earlier.price
    }

    /// Returns whether `other` is a different listing of this home, in the same status.
    pub(crate) fn is_twin(&self, other: &Mention) -> bool {
        self.id != other.id && self.status == other.status && self.is_same_home(other)
    }

    /// Returns whether this tells the reader nothing better than `earlier` did.
    pub(crate) fn repeats(&self, earlier: &Mention) -> bool {
        (self.is_twin(earlier) || self.is_back_at(earlier))
            && self.day - earlier.day <= DAYS_MAX
            && self.price.unwrap_or(u64::MAX) >= earlier.price.unwrap_or(u64::MAX)
            && (earlier.flagged || !self.flagged)
    }

    fn pack(&self, previous: &Mention, bytes: &mut Vec<u8>) {
        let [parcel, address, area] = self.home;
        let is_round = self.price.is_some_and(|price| price % 1_000 == 0);
        let flags = [
            (HAS_PLACE, self.place != previous.place),
            (HAS_STATUS, self.status != previous.status),
            (HAS_DAY, self.day != previous.day),
            (HAS_PARCEL, parcel != 0),
            (HAS_PRICE, self.price.is_some()),
            (IN_THOUSANDS, is_round),
            (IS_FLAGGED, self.flagged),
            (IS_REPRICED, self.is_repriced),
        ];
        let flags: u8 = flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum();
        bytes.push(flags);
        bytes.extend(self.id.to_le_bytes());
        bytes.extend(address.to_le_bytes());
        push_number(bytes, area.into());
        for (flag, hash) in [(HAS_PLACE, self.place), (HAS_STATUS, self.status)] {
            if flags & flag != 0 {
                bytes.extend(hash.to_le_bytes());
            }
        }
        if flags & HAS_DAY != 0 {
            push_number(bytes, self.day.cast_unsigned().into());
        }
        if flags & HAS_PARCEL != 0 {
            bytes.extend(parcel.to_le_bytes());
        }
        if let Some(price) = self.price {
            push_number(bytes, if is_round { price / 1_000 } else { price });
        }
    }

    fn unpack(previous: &Mention, input: &mut Decoder<'_>) -> Result<Mention> {
        let [flags] = input.array()?;
        let has = |flag: u8| flags & flag != 0;
        let id = u16::from_le_bytes(input.array()?);
        let address = u32::from_le_bytes(input.array()?);
        let area = input.number()? as u32;
        let mut mention =
            Mention { id, flagged: has(IS_FLAGGED), is_repriced: has(IS_REPRICED), ..*previous };
        for (flag, hash) in [(HAS_PLACE, &mut mention.place), (HAS_STATUS, &mut mention.status)] {
            if has(flag) {
                *hash = u16::from_le_bytes(input.array()?);
            }
        }
        if has(HAS_DAY) {
            mention.day = input.number()? as i32;
        }
        let parcel = if has(HAS_PARCEL) { u32::from_le_bytes(input.array()?) } else { 0 };
        let unit = if has(IN_THOUSANDS) { 1_000 } else { 1 };
        let price = has(HAS_PRICE).then(|| input.number()).transpose()?;
        let price = price.map(|price| price.saturating_mul(unit));
        Ok(Mention { home: [parcel, address, area], price, ..mention })
    }
}

/// The latest mention of each home, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentHomes(Vec<Mention>);

impl RecentHomes {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        let mut previous = Mention::default();
        for mention in &self.0 {
            mention.pack(&previous, &mut bytes);
            previous = *mention;
        }
        bytes
    }

    /// Reads the packed form, or the JSON of earlier formats.
    pub(crate) fn decode(bytes: &[u8]) -> Result<RecentHomes> {
        let Some((&VERSION, rest)) = bytes.split_first() else {
            let unpacked: Vec<Unpacked> = serde_json::from_slice(bytes)?;
            return Ok(RecentHomes(unpacked.into_iter().map(Mention::from).collect()));
        };
        let mut input = Decoder(rest);
        let mut homes = Vec::new();
        while !input.is_empty() {
            let previous = homes.last().copied().unwrap_or_default();
            homes.push(Mention::unpack(&previous, &mut input)?);
        }
        Ok(RecentHomes(homes))
    }

    /// Adds the homes of a later list.
    pub(crate) fn append(&mut self, later: RecentHomes) {
        if self.0.is_empty() {
            *self = later;
        } else {
            later.0.into_iter().for_each(|mention| self.add(mention));
        }
    }

    /// Returns whether `mention` repeats the latest news of its home in all of a recipient's lists.
    /// The order within a day is unknown, so each mention of that day must agree.
    pub(crate) fn cover(lists: &[&RecentHomes], mention: &Mention) -> bool {
        let mut all = lists.iter().flat_map(|list| &list.0);
        if all.any(|it| mention.is_back_at(it) && mention.repeats(it)) {
            return true;
        }
        let mut earlier: Vec<&Mention> = Vec::new();
        for list in lists {
            // Only the last price of a listing is compared with another listing of the home.
            let start = earlier.len();
            for it in list.0.iter().rev().filter(|it| it.is_same_home(mention)) {
                if !earlier[start..].iter().any(|later| later.is_same_listing(it)) {
                    earlier.push(it);
                }
            }
        }
        let latest = earlier.iter().map(|it| it.day).max();
        latest.is_some_and(|day| earlier.iter().all(|it| it.day < day || mention.repeats(it)))
    }

    pub(crate) fn add(&mut self, mention: Mention) {
        let is_replaced = |old: &Mention| {
            // Earlier cuts stay, because a price can alternate among more than two values.
            let is_other_cut =
                old.is_repriced && mention.reprices(old) && old.price != mention.price;
            (old.is_same_home(&mention) || old.is_same_listing(&mention)) && !is_other_cut
        };
        self.0.retain(|old| !is_replaced(old) && mention.day - old.day <= DAYS_MAX);
        // A record without a parcel or an address is recognized only by its own price changes.
        if mention.is_same_home(&mention) || mention.is_repriced {
            self.0.push(mention);
        }
        self.0.drain(..self.0.len().saturating_sub(HOMES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mention(id: &str, fields: &str, day: i32) -> Mention {
        let body =
            format!(r#"{{"Zip":98103,"Address":"1 Elm St #1","SqFt":900,"Price":500{fields}}}"#);
        let listing = platbook_listing::read(body.as_bytes());
        let event = Notification::new(EventKind::New, Date(day).start().0);
        Mention::new(id, (listing.zip(), listing.home()), &listing, &event)
    }

    #[test]
    fn another_listing_of_a_home_is_reported_only_if_it_is_news() {
        let mut homes = RecentHomes::default();
        homes.add(mention("a", "", 1));
        for (id, fields, day, is_news) in [
            ("b", "", 2, false),
            ("b", r#","ListPrice":510"#, 2, false),
            ("b", r#","ListPrice":490"#, 2, true),
            ("b", r#","Status":"Pending""#, 2, true),
            ("b", r#","UnitNumber":"2""#, 2, true),
            ("b", r#","PostalCode":"10001""#, 2, true),
            ("b", r#","PropertyType":"Rental""#, 2, true),
            ("b", r#","ListPrice":600"#, 2, true),
            ("b", "", 40, true),
            ("a", "", 2, true),
        ] {
            let is_covered = RecentHomes::cover(&[&homes], &mention(id, fields, day));
            assert_eq!(!is_covered, is_news, "{id} {fields} {day}");
        }
        assert!(!RecentHomes::cover(&[&homes], &Mention { flagged: true, ..mention("b", "", 2) }));
    }

    #[test]
    fn a_price_that_goes_back_and_forth_is_reported_once() {
        for home in ["", r#","Address":"Elm St""#] {
            let cut = |price: u64, day| {
                let fields = format!(r#"{home},"ListPrice":{price}"#);
                Mention { is_repriced: true, ..mention("a", &fields, day) }
            };
            let mut homes = RecentHomes::default();
            homes.add(cut(490, 1));
            homes.add(cut(485, 1));
            let homes = RecentHomes::decode(&homes.encode()).unwrap();
            let is_news = |mention| !RecentHomes::cover(&[&homes], &mention);
            let later = [cut(490, 2), cut(485, 2), cut(495, 2), cut(480, 2), cut(490, 40)];
            assert_eq!(later.map(is_news), [false, false, true, true, true], "{home}");
        }
    }

    #[test]
    fn a_relisting_is_news_if_another_search_has_since_reported_a_withdrawal() {
        let active = RecentHomes(vec![mention("a", "", 2)]);
        for (day, is_covered) in [(1, true), (2, false), (3, false)] {
            let ended = RecentHomes(vec![mention("a", r#","Status":"Canceled""#, day)]);
            assert_eq!(RecentHomes::cover(&[&active, &ended], &mention("b", "", 3)), is_covered);
        }
    }

    #[test]
    fn the_stored_forms_are_stable() {
        let homes = RecentHomes(vec![mention("a", "", 1)]);
        let json = concat!(
            r#"[{"id":3710875159,"home":[3014494872,0,937496501,900],"#,
            r#""status":311838581,"price":500,"flagged":false,"day":1}]"#
        );
        assert_eq!(RecentHomes::decode(json.as_bytes()).unwrap(), homes);
        let packed = [1, 23, 23, 118, 181, 15, 225, 55, 132, 7, 152, 138, 117, 71, 1, 244, 3];
        assert_eq!(homes.encode(), packed);
        assert_eq!(RecentHomes::decode(&packed).unwrap(), homes);
        assert!((2..packed.len()).all(|length| RecentHomes::decode(&packed[..length]).is_err()));
    }

    #[test]
    fn a_full_list_takes_about_sixteen_bytes_per_home() {
        let mut homes = RecentHomes::default();
        for number in 0..300 {
            let price = 400_000 + number * if number % 5 == 0 { 1_100 } else { 1_000 };
            let fields = format!(r#","ParcelNumber":"1{number}","ListPrice":{price}"#);
            let mention = mention(&number.to_string(), &fields, 20_000 + number / 5);
            homes.add(Mention { flagged: number % 7 == 0, ..mention });
        }
        assert_eq!(homes.0.len(), HOMES_MAX);
        assert!(homes.encode().len() <= 1_650, "{}", homes.encode().len());
        assert_eq!(RecentHomes::decode(&homes.encode()).unwrap(), homes);
    }
}
