//! Carries the time on the market and the cuts of a home over from its earlier listings.
//!
//! They are joined when they are read, so the order in which listings arrive does not matter.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use platbook_criteria::strategy::activity::Activity;
use platbook_listing::HomeIdentity;
use platbook_protocol::Zip;
use platbook_valuation::BlockId;

use crate::row::{Exposure, Row, buckets};

/// A home that stays off the market for longer starts afresh.
const GAP_DAYS_MAX: i64 = 90;
/// Keeps a ranking linear if a feed gives thousands of homes one parcel number.
const COMPARED_MAX: usize = 256;

/// One listing's time on the market.
#[derive(Clone, Copy)]
pub(crate) struct Spell {
    pub(crate) id_hash: u64,
    pub(crate) block: BlockId,
    pub(crate) zip: Zip,
    /// Unknown if the address is withheld, because another listing would reveal it.
    pub(crate) home: HomeIdentity,
    pub(crate) price: u64,
    pub(crate) activity: Activity,
    /// In days since 1970. It is today for a current offer.
    pub(crate) last_day: i32,
}

impl Spell {
    pub(crate) fn of(row: &Row, today: i32) -> Spell {
        let home = &row.sale.home;
        Spell {
            id_hash: home.identity.listing,
            block: BlockId::of(home),
            zip: row.zip,
            home: if row.is_locatable { home.home_identity() } else { HomeIdentity::default() },
            price: row.sale.price.into(),
            activity: row.activity(today),
            last_day: if let Exposure::Ended { on, .. } = row.exposure { on } else { today },
        }
    }

    fn first_day(&self) -> i64 {
        i64::from(self.last_day) - i64::from(self.activity.days_on_market.unwrap_or(0))
    }

    /// A home can return at any price, and with another area if its parcel and address agree.
    fn is_relative(&self, other: &Spell) -> bool {
        let homes = [self.home, HomeIdentity { area: 0, ..self.home }];
        self.id_hash != other.id_hash
            && self.zip == other.zip
            && homes.iter().any(|home| home.is_same(&other.home) == Some(true))
    }
}

/// Listings that have ended without a sale, by block and bucket.
#[derive(Default)]
pub(crate) struct Unsold(BTreeMap<(BlockId, u32), Vec<Spell>>);

impl Unsold {
    pub(crate) fn add(&mut self, spell: Spell) {
        let Some(bucket) = buckets(spell.home).next() else { return };
        self.0.entry((spell.block, bucket)).or_default().push(spell);
    }

    /// Returns the activity of a listing together with that of the listings that it continues.
    pub(crate) fn activity(&self, own: &Spell) -> Activity {
        let mut total = own.activity;
        if self.0.is_empty() {
            return total;
        }
        let lists = buckets(own.home).filter_map(|bucket| self.0.get(&(own.block, bucket)));
        let nearby = lists.flatten().filter(|it| it.zip == own.zip).take(COMPARED_MAX);
        let mut earlier: Vec<&Spell> = nearby.filter(|it| own.is_relative(it)).collect();
        earlier.sort_by_key(|it| Reverse((it.last_day, it.id_hash)));
        let mut next = own;
        for spell in earlier {
            let gap = next.first_day() - i64::from(spell.last_day);
            // Days on which both were listed count once.
            let days = next.first_day() - spell.first_day() - gap.max(0);
            let is_earlier = days > 0 || gap >= 0;
            if !is_earlier || gap > GAP_DAYS_MAX {
                continue;
            }
            if let Ok(days @ 1..) = u32::try_from(days) {
                total.days_on_market = Some(total.days_on_market.unwrap_or(0).saturating_add(days));
            }
            // Listings that mostly ran side by side are copies from two feeds, with the same cuts.
            if -gap <= days {
                // A listing that states a cut may count it from the earlier listing's price.
                let is_cut = next.price < spell.price && next.activity.cuts == 0;
                let cuts = spell.activity.cuts.saturating_add(is_cut.into());
                total.cuts = total.cuts.saturating_add(cuts);
                total.back_on_market = true;
            }
            next = spell;
        }
        total
    }
}
