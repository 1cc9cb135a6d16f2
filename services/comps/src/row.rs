//! The part of a listing that the service stores.

use std::ops::RangeInclusive;

use bincode::{Decode, Encode};
use platbook_client::Change;
use platbook_client::changes::ChangeOp;
use platbook_criteria::strategy::activity::Activity;
use platbook_listing::price::is_slip;
use platbook_listing::sales::PRICE_MIN;
use platbook_listing::{
    Date, Field, HomeIdentity, Listing, Status, TimeOnMarket, Visibility, is_absent,
};
use platbook_protocol::correction::is_correction;
use platbook_protocol::{Revision, TimeMs, Zip};
use platbook_runtime::verify::Version;
use platbook_valuation::remarks::vocabulary::Words;
use platbook_valuation::{
    Abstention, BlockId, Caveat, Caveats, Facts, Home, Identity, MarketId, Sale, can_be_bought,
};
use serde::{Deserialize, Serialize};

use crate::costs::Costs;
use crate::history::History;
use crate::origin::Origin;
use crate::price_age::PriceAge;
use crate::profile::Profile;
use crate::stated_rent;

const ADDRESS_CHARS_MAX: usize = 200;
/// The closing day of a listing that has ended without a sale.
const NEVER: i32 = i32::MIN;
/// The bits of the ID hash that follow the bucket in the key of such a listing.
const UNSOLD_ID_BITS: u32 = 47;

/// The origin of a row's price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Closed = 1,
    /// A sale from `--sales`.
    Imported = 2,
    Offered = 3,
    /// An agreed or asking rent.
    Leased = 4,
    /// An offer without a usable living area. It has a payment, but no estimate.
    Unmeasured = 5,
    /// The last asking price of a listing that has left the market without a sale.
    Unsold = 6,
}

impl Source {
    pub(crate) fn of(sale: &Sale) -> Source {
        match sale {
            _ if sale.home.details().is_rental => Source::Leased,
            Sale { is_imported: true, .. } => Source::Imported,
            Sale { day: NEVER, .. } => Source::Unsold,
            _ if sale.home.area == 0 => Source::Unmeasured,
            Sale { day: 0, .. } => Source::Offered,
            _ => Source::Closed,
        }
    }

    fn is_offer(self) -> bool {
        matches!(self, Source::Offered | Source::Unmeasured)
    }

    /// Returns the keys of this source in one block.
    pub(crate) fn keys(self, BlockId(row, column): BlockId) -> RangeInclusive<Key> {
        let first =
            (self as Key) << 96 | Key::from(row as u16) << 80 | Key::from(column as u16) << 64;
        first..=first | Key::from(u64::MAX)
    }

    pub(crate) fn all_keys(self) -> RangeInclusive<Key> {
        (self as Key) << 96..=((self as Key + 1) << 96) - 1
    }
}

/// The encoding is stored, and the names are sent to other replicas.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode, Deserialize, Serialize,
)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Tenure {
    Sale,
    Lease,
}

impl Tenure {
    /// Leases come first, so that a market has its rents by the time that it has its flags.
    pub(crate) const ALL: [Tenure; 2] = [Tenure::Lease, Tenure::Sale];

    pub(crate) fn of(source: Source) -> Tenure {
        if source == Source::Leased { Tenure::Lease } else { Tenure::Sale }
    }

    /// Returns the dated prices.
    pub(crate) fn prices(self) -> Prices {
        if self == Tenure::Sale { Prices::Sales } else { Prices::Leases }
    }
}

/// The prices that serve as comparables together. The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub(crate) enum Prices {
    #[default]
    Sales,
    Leases,
    /// Asking prices, in a market with too few sales.
    Offers,
}

impl Prices {
    pub(crate) const ALL: [Prices; 3] = [Prices::Sales, Prices::Leases, Prices::Offers];

    /// Classifies the [evidence](Row::evidence) of a row.
    pub(crate) fn of(sale: &Sale) -> Prices {
        let source = Source::of(sale);
        if source == Source::Offered { Prices::Offers } else { Tenure::of(source).prices() }
    }

    pub(crate) fn tenure(self) -> Tenure {
        if self == Prices::Leases { Tenure::Lease } else { Tenure::Sale }
    }

    pub(crate) fn sources(self) -> &'static [Source] {
        match self {
            Prices::Sales => &[Source::Closed, Source::Imported],
            Prices::Leases => &[Source::Leased],
            Prices::Offers => &[Source::Offered],
        }
    }
}

/// The source, block and ID hash of a row, from the most significant bits. It is never 0.
pub(crate) type Key = u128;

pub(crate) fn key(sale: &Sale) -> Key {
    let block = BlockId::of(&sale.home);
    let id = Key::from(sale.home.identity.listing);
    match Source::of(sale) {
        Source::Unsold => {
            let bucket = buckets(sale.home.home_identity()).next().unwrap_or(0);
            unsold_keys(block, bucket).start() | id >> (64 - UNSOLD_ID_BITS)
        }
        source => source.keys(block).start() | id,
    }
}

/// Returns the buckets that may have unsold listings of a home: that of its house number and unit,
/// and that of its parcel. A listing is stored in its first one, which is 0 for a partial address.
pub(crate) fn buckets(home: HomeIdentity) -> impl Iterator<Item = u32> {
    let by_door = (home.address != 0).then_some(home.address >> 16);
    let by_parcel = (home.parcel != 0).then_some(1 << 16 | home.parcel >> 16);
    // The home may have been listed on the same parcel before it had a number.
    let unnumbered = (by_parcel.is_some() && by_door != Some(0)).then_some(0);
    by_door.into_iter().chain(by_parcel).chain(unnumbered)
}

pub(crate) fn unsold_keys(block: BlockId, bucket: u32) -> RangeInclusive<Key> {
    let first = Source::Unsold.keys(block).start() | Key::from(bucket) << UNSOLD_ID_BITS;
    first..=first + ((1 << UNSOLD_ID_BITS) - 1)
}

/// Reads a home even if it has no usable living area, which is then 0. No model may see that.
pub(crate) fn any_home(id: &str, listing: &Listing<'_>, corrections: &Facts) -> Option<Home> {
    let found = Home::read_corrected(id, listing, corrections);
    if found != Err(Abstention::NoArea) {
        return found.ok();
    }
    let mut facts = *corrections;
    facts.area = Some(*Facts::AREAS.start());
    let mut home = Home::read_corrected(id, listing, &facts).ok()?;
    home.area = 0;
    Some(home)
}

/// Reads the asking price of a listing in any status. `day` selects its source.
pub(crate) fn asked(id: &str, listing: &Listing<'_>, day: i32) -> Option<Sale> {
    let price = listing.list_price().filter(|price| *price >= PRICE_MIN)?.try_into().ok()?;
    let home = any_home(id, listing, &Facts::default()).filter(|it| !it.details().is_rental)?;
    Some(Sale { home, price, day, is_imported: false })
}

/// Returns whether a listing has left the market without a known sale.
pub(crate) fn is_unsold(listing: &Listing<'_>) -> bool {
    listing.status().is_some_and(Status::is_off_market) || is_absent(listing)
}

/// Reads a listing of [`Source::Unsold`] or [`Source::Unmeasured`].
fn unmodelled(id: &str, listing: &Listing<'_>) -> Option<Sale> {
    if is_unsold(listing) {
        return asked(id, listing, NEVER).filter(|_| listing.visibility() == Visibility::Public);
    }
    let is_offered = can_be_bought(listing) && listing.is_public();
    is_offered.then(|| asked(id, listing, 0))?.filter(|sale| sale.home.area == 0)
}

/// Returns the day on which a listing left the market, or else that of its last change.
pub(crate) fn ended_on(listing: &Listing<'_>, stored_at: Option<TimeMs>) -> Option<i32> {
    let counted = || {
        let days = listing.number(Field::DaysOnMarket)?;
        Some(Date(listing.listed_on()?.0.saturating_add(days as i32)))
    };
    let changed = || listing.modified_at().or(stored_at).map(Date::of);
    let stated = listing.contract_on().filter(|_| listing.is_closed()).or(listing.status_on());
    stated.or_else(counted).or_else(changed).map(|date| date.0)
}

pub(crate) fn block_of(key: Key) -> BlockId {
    BlockId((key >> 80) as i16, (key >> 64) as i16)
}

/// Returns the block that stores the revision of a listing without a row. It is near the listing's
/// neighbours if possible, so that loading a market reads few other ZIPs.
fn block_near(zip: Zip, listing: &Listing<'_>) -> BlockId {
    const BLOCKS_PER_DEGREE: f64 = 4.0;
    /// A row of blocks beyond all homes, and the spacing that gives each block its own market.
    const NOWHERE: i16 = 1_202;
    const SPACING: i16 = 6;
    const BUCKETS: u64 = 64;
    let Some((latitude, longitude)) = listing.coordinates() else {
        return BlockId(NOWHERE, (Identity::hash(zip.as_str()) % BUCKETS) as i16 * SPACING + 2);
    };
    let [row, column] = [latitude, longitude].map(|at| (at * BLOCKS_PER_DEGREE).floor() as i16);
    BlockId(row, column)
}

/// A comparable sale or lease, a home on the market, or one that has left it unsold.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub(crate) struct Row {
    pub(crate) sale: Sale,
    pub(crate) id: String,
    pub(crate) zip: Zip,
    pub(crate) address: String,
    /// Whether the public may see the listing together with its location.
    pub(crate) is_locatable: bool,
    pub(crate) allows_valuation: bool,
    /// Present if the home is on the market and not hidden.
    pub(crate) profile: Option<Box<Profile>>,
    /// Present if the home is on the market, unless the row predates format 3.
    pub(crate) price_age: Option<PriceAge>,
    /// The last asking price.
    pub(crate) asking_price: Option<u64>,
    /// Empty if the row predates format 6.
    pub(crate) words: Words,
    /// This and the following are unknown if the row predates format 7.
    pub(crate) exposure: Exposure,
    pub(crate) costs: Costs,
    pub(crate) history: History,
    /// The monthly rent of an offered home, since format 8.
    pub(crate) stated_rent: Option<u32>,
    /// Empty unless the home is on the market and the row has format 8.
    pub(crate) origin: Origin,
}

/// The stored form of the time on the market.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) enum Exposure {
    #[default]
    Unknown,
    Days(u32),
    /// Still growing since this date, in days since 1970.
    Since(i32),
    /// Stopped on this date.
    Ended {
        on: i32,
        days: Option<u32>,
    },
}

impl Exposure {
    fn read(listing: &Listing<'_>, stored_at: Option<TimeMs>) -> Exposure {
        match listing.time_on_market(stored_at) {
            None => Exposure::Unknown,
            Some(TimeOnMarket::Days(days)) => Exposure::Days(days),
            Some(TimeOnMarket::Since(date)) => Exposure::Since(date.0),
        }
    }

    /// Reads a listing that can no longer be bought.
    pub(crate) fn ended(listing: &Listing<'_>, stored_at: TimeMs) -> Exposure {
        let Some(on) = ended_on(listing, Some(stored_at)) else { return Exposure::Unknown };
        let counted = || Exposure::Since(listing.listed_on()?.0).days(on);
        Exposure::Ended { on, days: Exposure::read(listing, None).days(on).or_else(counted) }
    }

    pub(crate) fn days(self, today: i32) -> Option<u32> {
        match self {
            Exposure::Unknown => None,
            Exposure::Days(days) => Some(days),
            Exposure::Ended { days, .. } => days,
            Exposure::Since(day) => today.checked_sub(day)?.try_into().ok(),
        }
    }
}

/// The last asking price of a sold home, and its days on the market.
pub(crate) type LastOffer = (Option<u64>, Option<u32>);

pub(crate) fn words(listing: &Listing<'_>, caveats: Caveats) -> Words {
    listing.text(Field::PublicRemarks).map(|text| Words::read(&text, caveats)).unwrap_or_default()
}

impl Row {
    pub(crate) fn new(sale: Sale, id: &str, zip: Zip, listing: &Listing<'_>) -> Row {
        let is_offered = Source::of(&sale).is_offer();
        Row {
            sale,
            id: id.to_string(),
            zip,
            address: listing.address().to_string().chars().take(ADDRESS_CHARS_MAX).collect(),
            is_locatable: listing.visibility() == Visibility::Public,
            allows_valuation: listing.allows_valuation(),
            price_age: None,
            asking_price: listing.list_price(),
            words: words(listing, sale.home.details().caveats),
            exposure: Exposure::read(listing, None),
            costs: Costs::read(listing, Some(&sale.home)),
            history: History::read(listing),
            stated_rent: None,
            origin: if is_offered { Origin::of(id, listing) } else { Origin::default() },
            profile: if is_offered { Profile::of(listing).map(Box::new) } else { None },
        }
    }

    /// Returns `None` if the listing belongs to no [`Source`].
    pub(crate) fn read(id: &str, zip: Zip, listing: &Listing<'_>, at: TimeMs) -> Option<Row> {
        let sale = Sale::closed(id, listing).or_else(|_| Sale::offered(id, listing));
        let sale = sale.or_else(|_| Sale::leased(id, listing, Some(Date::of(at))));
        let sale = sale.ok().or_else(|| unmodelled(id, listing))?;
        let price_age = Source::of(&sale).is_offer().then(|| PriceAge::read(listing, at));
        let exposure = match Source::of(&sale) {
            Source::Unsold => Exposure::ended(listing, at),
            _ => Exposure::read(listing, Some(at)),
        };
        Some(Row { price_age, exposure, ..Row::new(sale, id, zip, listing) })
    }

    /// Returns the activity of this listing alone.
    pub(crate) fn activity(&self, today: i32) -> Activity {
        // A row of an earlier format has only its listing date.
        let earlier = || self.price_age?.days_listed(today);
        self.history.activity(self.exposure.days(today).or_else(earlier))
    }

    /// Returns the costs from which local estimates are made. A median can be one home's figure.
    pub(crate) fn public_costs(&self) -> Costs {
        if self.is_locatable { self.costs } else { Costs::default() }
    }

    pub(crate) fn last_offer(&self) -> LastOffer {
        (self.asking_price.filter(|price| *price > 0), self.exposure.days(self.sale.day))
    }

    /// Takes over the history of the price from the row that this one replaces.
    pub(crate) fn inherit(&mut self, old: &Row) {
        // What a relisting takes over from an unsold listing must be the same after a rebuild.
        if Source::of(&old.sale).is_offer() && Source::of(&self.sale) != Source::Unsold {
            let is_repriced = self.sale.price != old.sale.price;
            self.price_age = self.price_age.map(|age| age.after(old.price_age, is_repriced));
            // The public never saw the price of a hidden version.
            let is_cut = old.profile.is_some()
                && self.sale.price < old.sale.price
                && !is_slip(self.sale.price.into(), old.sale.price.into());
            self.history = self.history.after(old.history, is_cut);
        }
    }

    pub(crate) fn market(&self) -> MarketId {
        MarketId::of(BlockId::of(&self.sale.home))
    }

    fn has(&self, caveat: Caveat) -> bool {
        self.sale.home.details().caveats.contains(caveat)
    }

    /// Returns the price that models may use.
    pub(crate) fn evidence(&self) -> Option<Sale> {
        let is_modelled = !matches!(Source::of(&self.sale), Source::Unmeasured | Source::Unsold);
        (is_modelled && !self.has(Caveat::Distressed) && !self.has(Caveat::Fractional))
            .then_some(self.sale)
    }

    /// Returns everything that a fit reads, so that a change to it counts towards the next.
    pub(crate) fn fitted_part(&self) -> Option<(Sale, LastOffer, Words, Costs)> {
        Some((self.evidence()?, self.last_offer(), self.words, self.public_costs()))
    }
}

/// A version of a listing.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    pub(crate) id: String,
    pub(crate) version: Version,
    pub(crate) zip: Zip,
    /// Decides which replicas store the listing. A delete has no meaningful block.
    pub(crate) block: BlockId,
    pub(crate) row: Option<Row>,
    /// Whether the change has no previous version in its ZIP.
    pub(crate) is_new: bool,
}

impl Update {
    /// Reads a listing that was written at `at`, or records its delete.
    pub(crate) fn new(
        id: String,
        revision: Revision,
        zip: Zip,
        body: Option<&[u8]>,
        at: TimeMs,
    ) -> Update {
        let listing = body.map(platbook_listing::read);
        let mut row = listing.as_ref().and_then(|one| Row::read(&id, zip, one, at));
        if let Some((row, body)) = row.as_mut().filter(|row| row.profile.is_some()).zip(body) {
            row.stated_rent = stated_rent::read(body, row.sale.price.into());
        }
        let block = match (&row, &listing) {
            (Some(row), _) => BlockId::of(&row.sale.home),
            (None, Some(listing)) => block_near(zip, listing),
            (None, None) => BlockId(0, 0),
        };
        let version = Version { revision, is_live: body.is_some() };
        Update { id, version, zip, block, row, is_new: false }
    }

    pub(crate) fn of(change: &Change) -> Update {
        let id = change.id.to_string();
        // A revision stays ahead after a wrong clock has been corrected.
        let written_at = change.revision.time();
        let written_at = if is_correction(written_at, change.at) { change.at } else { written_at };
        let mut update = Update::new(id, change.revision, change.zip, body(change), written_at);
        if let Some((row, before)) = update.row.as_mut().zip(change.before.as_ref())
            && Source::of(&row.sale).is_offer()
        {
            row.history = row.history.after_status(before.status.as_deref());
        }
        Update { is_new: change.before.is_none(), ..update }
    }
}

/// Identifies a write.
pub(crate) fn write_hash(id: &str, revision: Revision) -> u64 {
    Identity::hash(&format!("{} {id}", revision.0))
}

/// Returns the listing after a change, unless it was removed.
pub(crate) fn body(change: &Change) -> Option<&[u8]> {
    let ChangeOp::Upsert(Some(listing)) = &change.what else { return None };
    Some(listing.body())
}
