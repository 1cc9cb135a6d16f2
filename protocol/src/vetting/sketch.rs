//! Eight bytes that tell a new version of a listing from a fragment and from another home.

/// A listing with at most this many fields is worth a read of the one that it replaces.
const SPARSE_MEMBERS_MAX: u8 = 8;
/// The bit of [`Sketch::has_ended`], which is stored with the essentials.
const ENDED: u8 = 8;

/// The outline of one version of a listing. Sketches are stored, so the hashes must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sketch {
    /// The number of fields, up to 255.
    pub members: u8,
    /// The number of fields with a value, up to 255.
    pub filled: u8,
    /// Which of [`Sketch::ZIP`], [`Sketch::PRICE`] and [`Sketch::STATUS`] it has.
    pub essentials: u8,
    /// Whether it has closed or left the market. This is never set below
    /// format level 8.
    pub has_ended: bool,
    /// The subjects that the public may not see: one bit each for the listing, its address, its
    /// valuation and its photos.
    pub denied: u8,
    /// The subjects for which it has a display flag.
    pub flagged: u8,
    /// The hash of the MLS that took the listing, or 0.
    pub origin: u16,
    /// The hash of the street address, or 0.
    pub address: u16,
}

impl Sketch {
    /// The bit of a known ZIP.
    pub const ZIP: u8 = 1;
    /// The bit of a price.
    pub const PRICE: u8 = 2;
    /// The bit of a stated status.
    pub const STATUS: u8 = 4;
    /// The bit of the whole listing among the subjects.
    pub const LISTING: u8 = 1;

    /// Returns whether it looks like a fragment by itself. No other upsert is ever refused.
    pub fn is_sparse(&self) -> bool {
        self.essentials != Sketch::ZIP | Sketch::PRICE | Sketch::STATUS
            || self.members <= SPARSE_MEMBERS_MAX
    }

    fn is_hidden(&self) -> bool {
        self.denied & Sketch::LISTING != 0
    }

    /// Returns the restrictions of `older` that it ends merely by omitting their flags.
    fn omitted(&self, older: &Sketch) -> u8 {
        if self.is_hidden() { 0 } else { older.denied & !(self.flagged | self.denied) }
    }

    fn lacks_essentials(&self, older: &Sketch) -> bool {
        older.essentials & !self.essentials != 0
    }

    /// Returns whether it would lift a restriction, and cannot pass for a whole listing. Feeds omit
    /// empty fields, so a whole listing may drop a flag.
    pub(super) fn lifts(&self, stored: &Sketch) -> bool {
        let is_partial = self.essentials & Sketch::STATUS == 0
            || self.lacks_essentials(stored) && self.members < stored.filled;
        is_partial && self.omitted(stored) != 0
    }

    /// Returns whether it is an opt-out that must replace the newer `stored`, which would have been
    /// refused had it arrived second. A restriction of `stored` is never given up for that.
    pub fn overrules(&self, stored: &Sketch) -> bool {
        stored.lifts(self) && (self.is_hidden() || stored.denied & !self.denied == 0)
    }

    pub(super) fn is_fragment_of(&self, older: &Sketch) -> bool {
        // Providers withdraw a listing with a short record, by its status or its licence.
        let is_withdrawn = self.is_hidden() && self.flagged & Sketch::LISTING == 0;
        let (members, filled) = (self.members.into(), older.filled.into());
        // They also remove the price of an offer that has ended.
        let excused = if self.has_ended { Sketch::PRICE } else { 0 };
        let lacks_essentials = older.essentials & !(self.essentials | excused) != 0;
        !is_withdrawn && is_stub(members, filled, lacks_essentials)
            || self.omitted(older) & older.flagged != 0
    }

    pub(super) fn is_another_home(&self, other: &Sketch, zips_differ: bool) -> bool {
        let differ = |one: u16, other: u16| (one != 0 && other != 0).then_some(one != other);
        let addresses_differ = differ(self.address, other.address);
        match differ(self.origin, other.origin) {
            // An MLS may correct any fact about its own listing.
            Some(false) => false,
            // An MLS can also be renamed, so the same home is no conflict.
            Some(true) => zips_differ || addresses_differ != Some(false),
            // A correction changes the ZIP or the address, but hardly both.
            None => zips_differ && addresses_differ == Some(true),
        }
    }

    /// `[members][filled][has_ended * 8 + essentials][flagged * 16 + denied][origin u16 LE]
    /// [address u16 LE]`.
    pub fn to_bytes(self) -> [u8; 8] {
        let ([a, b], [c, d]) = (self.origin.to_le_bytes(), self.address.to_le_bytes());
        let essentials = self.essentials | if self.has_ended { ENDED } else { 0 };
        [self.members, self.filled, essentials, self.flagged << 4 | self.denied, a, b, c, d]
    }

    /// Reverses [`Sketch::to_bytes`].
    pub fn from_bytes([members, filled, essentials, display, a, b, c, d]: [u8; 8]) -> Sketch {
        let (origin, address) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        let (denied, flagged) = (display & 0xf, display >> 4);
        let (essentials, has_ended) = (essentials & !ENDED, essentials & ENDED != 0);
        Sketch { members, filled, essentials, has_ended, denied, flagged, origin, address }
    }
}

/// Returns whether a record with `members` fields is too small to be a new version of a listing
/// with `filled` values. A field that is null counts: that is how a provider clears it.
pub fn is_stub(members: u32, filled: u32, lacks_essentials: bool) -> bool {
    members < filled && (lacks_essentials || members <= filled / 2)
}
