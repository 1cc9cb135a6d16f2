//! Offers the events of a listing to the searches whose favourite is another listing of its home.

use crate::backend::Database;
use crate::database::Result;
use crate::homes;
use crate::matching::scan::{Scan, Subject};
use crate::model::history::Event;
use crate::model::index::{Bucket, listing_bucket};
use crate::model::notification::{Comparison, Versions};

struct HomeEvent {
    id: String,
    event: Event,
    versions: Versions,
    /// The buckets of the home's other listings.
    buckets: Vec<Bucket>,
}

/// Those events of a batch whose homes have other listings.
pub(crate) struct Relisted(Vec<HomeEvent>);

impl Relisted {
    pub(crate) async fn find(database: &Database, subjects: &[Subject<'_>]) -> Result<Relisted> {
        let ids = subjects.iter().map(|one| one.id.to_string()).collect();
        let homes = homes::of(database, ids).await?;
        let found = subjects.iter().filter_map(|Subject { id, event, .. }| {
            let others = homes.relatives(id);
            let event = event.continuing(others.first()?);
            let buckets = others.iter().map(|other| listing_bucket(&other.id)).collect();
            Some(HomeEvent { id: id.to_string(), versions: event.versions(), event, buckets })
        });
        Ok(Relisted(found.collect()))
    }

    pub(crate) fn parse(&self) -> Vec<Comparison<'_>> {
        self.0.iter().map(|one| one.versions.compare()).collect()
    }

    /// Adds the events to a scan, given the result of [`Relisted::parse`].
    pub(crate) fn add_to<'a>(&'a self, scan: &mut Scan<'a>, parsed: &'a [Comparison<'a>]) {
        for (HomeEvent { id, event, buckets, .. }, parsed) in self.0.iter().zip(parsed) {
            scan.add(Subject { id, event, parsed }, buckets);
        }
    }
}
