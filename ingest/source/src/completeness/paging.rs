//! Finds missing pages from the links and counts of the others, in whatever order they are given.

use std::collections::{BTreeMap, BTreeSet};

use platbook_input::json::Page;

use super::query::{filter, parameter};

/// Names of the parameters that count the records before a page.
const OFFSETS: &str = "skip|offset|resultOffset";
/// Names of the parameters that number the pages.
const NUMBERS: &str = "page|pageNumber|pageNo";

fn has_next(page: &Page) -> bool {
    page.next.is_some() || page.has_more
}

fn number(url: Option<&String>, names: &str) -> Option<u64> {
    parameter(url?, names)?.parse().ok()
}

/// Returns the size of the largest page that is followed by another.
pub(super) fn page_size(pages: &[Page]) -> Option<u64> {
    pages.iter().filter(|page| has_next(page)).map(|page| page.records).max()
}

/// Returns whether the pages are one download that states its total.
pub(super) fn is_counted(pages: &[Page]) -> bool {
    let total = pages.iter().filter_map(|page| page.total).max();
    total > page_size(pages) && pages.iter().filter(|page| !has_next(page)).count() == 1
}

/// Returns whether fewer downloads end than were started.
pub(super) fn lacks_last_page(pages: &[Page]) -> bool {
    // Each filter is a download of its own, unless it is a cursor that changes from page to page.
    let is_fixed =
        |text: &String| ![" gt ", " ge ", " lt ", " le "].iter().any(|op| text.contains(op));
    let downloads: BTreeSet<Option<String>> = pages
        .iter()
        .filter(|page| has_next(page))
        .map(|page| page.next.as_deref().and_then(filter).filter(is_fixed))
        .collect();
    let named = downloads.iter().flatten().count();
    pages.iter().filter(|page| !has_next(page)).count() < named.max(downloads.len().min(1))
}

/// Describes a missing first or middle page of a copy with `listings` distinct listings.
pub(super) fn gap(pages: &[Page], listings: u64) -> Option<String> {
    let total = pages.iter().filter_map(|page| page.total).max().unwrap_or(0);
    if listings < total {
        return Some(format!("the copy has {listings} listings, but its pages count {total}"));
    }
    offset_gap(pages).or_else(|| number_gap(pages)).or_else(|| token_gap(pages)).or_else(|| {
        let [only] = pages else { return None };
        let top = number(only.context.as_ref(), "top")?;
        (only.records == top && only.total.is_none())
            .then(|| format!("the copy is a single page that is cut off by $top={top}"))
    })
}

/// Checks that the pages whose position is known leave no records out.
fn offset_gap(pages: &[Page]) -> Option<String> {
    let mut downloads: BTreeMap<Option<String>, Vec<(u64, u64)>> = BTreeMap::new();
    for page in pages {
        // A server may drop records from a page after counting them, so it spans `$top` of them.
        let span = |url| number(url, "top|limit").unwrap_or(0).max(page.records);
        let (url, range) = match number(page.next.as_ref(), OFFSETS) {
            Some(end) => (&page.next, (end.saturating_sub(span(page.next.as_ref())), end)),
            None => {
                let Some(start) = number(page.context.as_ref(), OFFSETS).or_else(|| {
                    page.context.as_ref().filter(|url| parameter(url, "top").is_some()).map(|_| 0)
                }) else {
                    continue;
                };
                (&page.context, (start, start.saturating_add(span(page.context.as_ref()))))
            }
        };
        downloads.entry(url.as_deref().and_then(filter)).or_default().push(range);
    }
    downloads.into_values().find_map(|mut ranges| {
        ranges.sort_unstable();
        let mut covered = 0;
        for (start, end) in ranges {
            if start > covered {
                return Some(format!(
                    "the page with records {} to {start} is missing",
                    covered + 1
                ));
            }
            covered = covered.max(end);
        }
        None
    })
}

fn number_gap(pages: &[Page]) -> Option<String> {
    let linked: BTreeSet<u64> =
        pages.iter().filter_map(|page| number(page.next.as_ref(), NUMBERS)).collect();
    // Each page links to its successor, so the links name every page from the second on.
    let (expected, _) = (linked.first()?.min(&2).to_owned()..)
        .zip(&linked)
        .find(|(expected, found)| expected != *found)?;
    Some(format!("page {} is missing", expected.saturating_sub(1)))
}

/// A `$skiptoken` is opaque, but one that is always a multiple of the page size is an offset.
fn token_gap(pages: &[Page]) -> Option<String> {
    let size = page_size(pages).filter(|size| *size > 1)?;
    let linked = pages.iter().filter(|page| has_next(page));
    let tokens: Option<BTreeSet<u64>> = linked
        .map(|page| number(page.next.as_ref(), "skiptoken").filter(|token| token % size == 0))
        .collect();
    let tokens = tokens?;
    let (before, _) = tokens.iter().zip(tokens.iter().skip(1)).find(|(a, b)| *b - *a > size)?;
    Some(format!("the page at $skiptoken={before} is missing"))
}
