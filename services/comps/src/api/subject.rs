//! The listing that a request values.

use platbook_client::Versioned;
use platbook_criteria::Measure;
use platbook_listing::{Date, Listing, Visibility};
use platbook_protocol::{Revision, Zip};
use platbook_valuation::{Abstention, Caveat, Caveats, Facts, Home, MODEL_VERSION, MarketId};
use serde::{Deserialize, Serialize};

use super::App;
use super::params::View;
use crate::engine::Tenure;
use crate::row::any_home;
use crate::valuation::{NOTICE, Valuation};

/// A listing to be valued.
pub(super) struct Subject<'a> {
    pub(super) id: Option<String>,
    pub(super) revision: Option<Revision>,
    pub(super) zip: Zip,
    pub(super) listing: Listing<'a>,
    pub(super) body: &'a [u8],
}

pub(super) fn zip_text(zip: Zip) -> Option<String> {
    (zip != Zip::Unknown).then(|| zip.to_string())
}

/// A subject that can be sent to another thread or replica.
#[derive(Deserialize, Serialize)]
pub(super) struct OwnedSubject {
    id: Option<String>,
    revision: Option<u64>,
    zip: String,
    body: String,
}

impl OwnedSubject {
    pub(super) fn new(id: Option<String>, zip: Zip, body: &[u8]) -> OwnedSubject {
        let body = String::from_utf8_lossy(body).into_owned();
        OwnedSubject { id, revision: None, zip: zip.to_string(), body }
    }

    pub(super) fn stored(found: &Versioned) -> OwnedSubject {
        let subject = OwnedSubject::new(Some(found.id.to_string()), found.zip, found.body());
        OwnedSubject { revision: Some(found.revision.0), ..subject }
    }

    pub(super) fn read(&self) -> Subject<'_> {
        Subject {
            id: self.id.clone(),
            revision: self.revision.map(Revision),
            zip: Zip::try_parse(&self.zip).unwrap_or(Zip::Unknown),
            listing: platbook_listing::read(self.body.as_bytes()),
            body: self.body.as_bytes(),
        }
    }

    pub(super) fn market(&self, app: &App) -> Option<MarketId> {
        app.engine.market_of(Tenure::Sale, &self.read().any_home(&Facts::default())?).ok()
    }
}

impl Subject<'_> {
    pub(super) fn home(&self, corrections: &Facts) -> Result<Home, Abstention> {
        Home::read_corrected(self.id.as_deref().unwrap_or_default(), &self.listing, corrections)
    }

    pub(super) fn any_home(&self, corrections: &Facts) -> Option<Home> {
        any_home(self.id.as_deref().unwrap_or_default(), &self.listing, corrections)
    }

    /// Returns the fields that do not depend on an estimate.
    pub(super) fn describe(&self, today: i32) -> Valuation {
        let listing = &self.listing;
        let time_on_market = listing.time_on_market(self.revision.map(Revision::time));
        let caveats = Caveats::of(listing);
        Valuation {
            id: self.id.clone(),
            revision: self.revision.map(|revision| revision.to_string()),
            zip: zip_text(self.zip),
            asking_price: listing.list_price(),
            distressed: caveats.contains(Caveat::Distressed),
            caveats: caveats.iter().collect(),
            price_cut: Measure::PriceCut.of(listing),
            days_on_market: time_on_market.and_then(|time| time.days(Date(today))),
            listing: listing.public_json(),
            model: MODEL_VERSION.to_string(),
            notice: NOTICE.to_string(),
            ..Valuation::default()
        }
    }

    /// Comparables would reveal a withheld address through their distances and weights.
    pub(super) fn is_locatable(&self, view: &View) -> bool {
        view.is_full || self.listing.visibility() == Visibility::Public
    }
}
