//! Pages through a query, and recovers from links and pages that fail.

use anyhow::{Error, Result};
use http::StatusCode;

use super::{Kind, Provider, Rejected, TooLarge, TooSlow, Unavailable, status_of};
use crate::cursor::{Cursor, Paging, Query};
use crate::journal::{Journal, Priority};
use crate::record::Page;

/// The number of times that a query recovers from a failed link.
const RESTARTS_MAX: u32 = 20;
/// A page of more records than this is halved if it times out.
const SMALL_PAGE_SIZE: usize = 100;
/// The largest page that Bridge serves outside `/replication`.
const DIVERTED_PAGE_SIZE: usize = 200;

/// A query that is being paged through.
pub(crate) struct Scan {
    pub(crate) query: Query,
    pub(crate) cursor: Cursor,
    priority: Priority,
    /// Whether the query has moved from the replication path to the resource's own URL.
    pub(crate) is_diverted: bool,
    is_done: bool,
    restarts: u32,
    /// Whether the current link has already failed while the server was responding.
    is_link_suspect: bool,
}

impl Scan {
    pub(crate) fn new(query: Query, cursor: Cursor, priority: Priority) -> Scan {
        Scan {
            query,
            cursor,
            priority,
            is_diverted: false,
            is_done: false,
            restarts: 0,
            is_link_suspect: false,
        }
    }
}

impl Provider {
    /// Returns the next page of a scan, or `None` after the last one.
    pub(crate) async fn next(
        &mut self,
        journal: &mut Journal,
        scan: &mut Scan,
    ) -> Result<Option<Page>> {
        while !scan.is_done {
            self.check_feed(journal).await?;
            if let Some(paging) = self.diversion.filter(|_| self.filters_replication(scan)) {
                scan.query.url = self.settings.listings_url();
                scan.query.top = scan.query.top.min(DIVERTED_PAGE_SIZE);
                scan.cursor.switch_to(paging);
                scan.is_diverted = true;
            }
            let link = scan.cursor.link.clone();
            // The size of a linked page is fixed, and giving up the link can cost all progress.
            let may_shrink = link.is_none() && scan.query.top > SMALL_PAGE_SIZE;
            let kind = if may_shrink { Kind::LargePage } else { Kind::Json };
            let url = link.unwrap_or_else(|| scan.cursor.url(&scan.query));
            match self.collection(journal, &url, &scan.query, kind, scan.priority).await {
                Ok(page) => {
                    scan.is_done = !scan.cursor.advance(&scan.query, &page)?;
                    scan.is_link_suspect = false;
                    return Ok(Some(page));
                }
                Err(error) => self.recover(journal, scan, error).await?,
            }
        }
        Ok(None)
    }

    /// Returns whether the next request would send a filter by time to the replication path.
    fn filters_replication(&self, scan: &Scan) -> bool {
        let path = self.settings.preset.replication_path;
        !path.is_empty() && scan.query.url.ends_with(path) && scan.cursor.adds_filter()
    }

    /// Changes the scan so that another request may succeed, or returns the error.
    async fn recover(
        &mut self,
        journal: &mut Journal,
        scan: &mut Scan,
        error: Error,
    ) -> Result<()> {
        let has_link = scan.cursor.link.is_some();
        let status = status_of(&error);
        let is_invalid = !has_link && status == Some(StatusCode::BAD_REQUEST);
        if is_invalid && self.filters_replication(scan) {
            tracing::info!(%error, "filtering by time at the resource's own URL instead");
            self.diversion = Some(Paging::Keyset);
            return Ok(());
        }
        if is_invalid && scan.is_diverted && scan.cursor.paging == Paging::Keyset {
            self.diversion = Some(Paging::Links);
            scan.cursor.switch_to(Paging::Links);
            return Ok(());
        }
        if (error.is::<TooLarge>() || error.is::<TooSlow>()) && scan.query.top > 1 {
            scan.query.top /= 2;
        } else if !has_link || !(error.is::<Rejected>() || error.is::<Unavailable>()) {
            return Err(error);
        } else if error.is::<Unavailable>() && scan.cursor.paging == Paging::Links {
            // The link is all the progress, so it must outlast an outage. But some servers also
            // answer an expired link with 500, which shows when other requests succeed.
            let query = Query { top: 1, ..scan.query.clone() };
            let url = Cursor::new(Paging::Links, None).url(&query);
            self.collection(journal, &url, &query, Kind::Json, scan.priority).await?;
            if !std::mem::replace(&mut scan.is_link_suspect, true) {
                return Ok(());
            }
        }
        scan.restarts += 1;
        if scan.restarts > RESTARTS_MAX {
            return Err(error);
        }
        tracing::warn!(%error, page_size = scan.query.top, "repeating the query");
        if has_link {
            scan.cursor.drop_link();
        }
        Ok(())
    }
}
