//! The changes that a consumer has read but not committed.

use std::collections::BTreeSet;

use platbook_client::changes::{Change, ChangeOp, Event};

use crate::backend::Database;
use crate::database::Result;
use crate::database::transitions::Update;
use crate::homes;
use crate::model::home::HomeListing;
use crate::model::index::{self, Bucket};
use crate::model::notification::is_backfill;
use crate::model::profile::Profile;
use crate::model::transition::Transition;

/// The number of buffered changes that forces a commit.
pub(crate) const BUFFER_MAX: usize = 5_000;

#[derive(Default)]
pub(crate) struct Buffer(Vec<Buffered>);

struct Buffered {
    update: Update,
    /// The buckets in which a search makes the change relevant. Empty if it cannot be news.
    buckets: Vec<Bucket>,
    /// Whether any digest does, because a digest can gain this place before it is due.
    is_for_digests: bool,
    /// `None` for the removal half of a move.
    version: Option<HomeListing>,
}

impl Buffer {
    pub(crate) fn extend(&mut self, events: Vec<Event>) {
        for event in events {
            if let Event::Change(change) = event {
                self.0.push(interpret(&change));
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= BUFFER_MAX
    }

    /// Empties the buffer, updates the followed homes, and marks the changes that a search may
    /// report as relevant. The number of queries does not depend on that of shards or batches.
    pub(crate) async fn take(&mut self, database: &Database) -> Result<Vec<Update>> {
        let versions = self.0.iter().filter_map(|one| one.version.clone()).collect();
        let homes = homes::observe(database, versions).await?;
        let has_digests =
            self.0.iter().any(|one| one.is_for_digests) && database.has_digests().await?;
        let mut all = BTreeSet::<Bucket>::new();
        for one in self.0.iter_mut().filter(|one| !one.buckets.is_empty()) {
            // A favourite may name another listing of the home.
            one.update.is_relevant |=
                (has_digests && one.is_for_digests) || !homes.relatives(&one.update.id).is_empty();
            if !one.update.is_relevant {
                all.extend(&one.buckets);
            }
        }
        if !all.is_empty() {
            let occupied = database.occupied(all.into_iter().collect()).await?;
            for Buffered { update, buckets, .. } in &mut self.0 {
                update.is_relevant |= buckets.iter().any(|bucket| occupied.contains(bucket));
            }
        }
        Ok(self.0.drain(..).map(|one| one.update).collect())
    }
}

fn interpret(change: &Change) -> Buffered {
    let id = change.id.as_str();
    let mut profile = None;
    let mut buckets = Vec::new();
    let mut is_for_digests = false;
    let mut version = HomeListing::gone(id, change.revision.0);
    if let ChangeOp::Upsert(Some(stored)) = &change.what {
        let listing = platbook_listing::read(stored.body());
        listing.count_warnings();
        if !change.is_state {
            buckets = index::buckets(change.zip, &listing);
            buckets.push(index::listing_bucket(id));
            is_for_digests = change.before.is_some() || !is_backfill(&listing, change.at.0);
        }
        profile = Some(Profile::new(change.zip, &listing));
        version = HomeListing::new(id, change.revision.0, change.zip, &listing);
    }
    let update = Update {
        id: change.id.to_string(),
        // A removal is always relevant: if the listing reappears within `--wait`, it is not new.
        is_relevant: !change.is_state && profile.is_none(),
        transition: Transition::new(change, profile),
        is_move: matches!(change.what, ChangeOp::MovedTo(_)),
    };
    Buffered { version: (!update.is_move).then_some(version), update, buckets, is_for_digests }
}
