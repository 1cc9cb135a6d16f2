//! Keeps the present restrictions of all listings current, for all queries of a process.

use std::sync::{Arc, Once};
use std::time::Duration;

use platbook_warehouse::error::WarehouseError;
use platbook_warehouse::restrictions::Restrictions;
use platbook_warehouse::table::Table;

use crate::engine::Handle;

/// How often new commits are read between queries, so that a query rarely has to wait for one.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Present {
    pub(crate) restrictions: Arc<Restrictions>,
    /// `listing_changes` without its files.
    header: Handle,
    following: Once,
}

impl Present {
    pub(crate) fn new(header: Handle) -> Present {
        Present { restrictions: Arc::default(), header, following: Once::new() }
    }

    /// Starts to read the restrictions in the background, unless that has been done.
    pub(crate) fn follow(&self) {
        self.following.call_once(|| {
            tokio::spawn(follow(self.restrictions.clone(), self.header.clone()));
        });
    }

    /// Waits until the restrictions include those of a version of `listing_changes`.
    pub(crate) async fn reach(&self, header: &Table) -> Result<(), WarehouseError> {
        self.follow();
        let restrictions = self.restrictions.clone();
        let header = header.clone();
        // A task of its own finishes a long update even if the query times out.
        tokio::spawn(async move { restrictions.update(&header).await }).await?
    }
}

async fn follow(restrictions: Arc<Restrictions>, header: Handle) {
    loop {
        let updated = async { restrictions.update(&header.copy().await?).await };
        // A query that needs the restrictions repeats the update, and reports its failure.
        if let Err(error) = updated.await {
            tracing::debug!(%error, "cannot read the present visibility of the listings");
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}
