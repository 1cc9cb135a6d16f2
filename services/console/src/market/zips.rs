//! Lists the ZIPs of a search, including those beyond the limit of its facet.
//!
//! Search cannot skip ZIPs, so further requests name the ones that may be missing. The list is
//! complete once its ZIPs account for every match.

use std::collections::BTreeSet;

use axum::extract::Query;
use http::Uri;
use platbook_api::params;
use platbook_criteria::bad;
use platbook_http::encode;
use platbook_protocol::Zip;

use crate::facets::{FACET_VALUES_MAX, Facet, Faceted};
use crate::reply::ApiResult;
use crate::service::Service;

pub(super) const ZIPS_MAX: usize = 150;
/// Keeps a request's URL within 10 KB.
const CANDIDATES_MAX: usize = 1_000;

/// Some ZIPs, and whether there are more.
pub(super) type Found = (BTreeSet<Zip>, bool);

pub(super) fn known(facets: &[Facet]) -> impl Iterator<Item = Zip> {
    facets.iter().filter_map(|zip| Zip::try_parse(&zip.name)).filter(|zip| *zip != Zip::Unknown)
}

/// Returns the search for the ZIPs that `found` may lack: those that `path` names, which include
/// the caller's limit, or else those that begin like a found one.
fn remainder(path: &str, found: &[Facet]) -> ApiResult<Option<String>> {
    let uri: Uri = path.parse().map_err(|_| bad("the query is too long"))?;
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&uri)
        .map_err(|error| bad(error.body_text()))?;
    let (named, filters): (Vec<_>, Vec<_>) = pairs.iter().partition(|(name, _)| name == "zip");
    let mut candidates: BTreeSet<Zip> =
        named.iter().map(|(_, zip)| params::zip(zip)).collect::<Result<_, _>>()?;
    if named.is_empty() {
        let prefixes = BTreeSet::from_iter(known(found).map(|zip| format!("{:.3}", zip.as_str())));
        let all = prefixes.iter().flat_map(|it| (0..100).map(move |end| format!("{it}{end:02}")));
        candidates.extend(all.filter_map(|zip| Zip::try_parse(&zip)).take(CANDIDATES_MAX));
        candidates.insert(Zip::Unknown);
    }
    candidates.retain(|zip| found.iter().all(|facet| facet.name != zip.as_str()));
    let filters = filters.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let query = Vec::from_iter(filters.chain(candidates.iter().map(|zip| format!("zip={zip}"))));
    Ok((!candidates.is_empty()).then(|| format!("{}?{}", uri.path(), query.join("&"))))
}

/// Completes the `first` response to the search at `path`, up to the largest [`ZIPS_MAX`].
pub(super) async fn complete(search: &Service, path: &str, first: Faceted) -> ApiResult<Found> {
    let mut found = first.facets.zip;
    let is_cut = found.len() == FACET_VALUES_MAX;
    let lacks_some =
        |found: &[Facet]| is_cut && found.iter().map(|zip| zip.listings).sum::<u64>() < first.total;
    while lacks_some(&found) && found.len() <= ZIPS_MAX {
        let Some(rest) = remainder(path, &found)? else { break };
        let more = search.get::<Faceted>(&rest).await?.facets.zip;
        let is_last = more.len() < FACET_VALUES_MAX;
        found.extend(more);
        if is_last {
            break;
        }
    }
    let is_partial = lacks_some(&found) || known(&found).count() > ZIPS_MAX;
    Ok((known(&found).take(ZIPS_MAX).collect(), is_partial))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_search_keeps_the_filters_and_stays_within_the_named_zips() {
        let rest = |path| remainder(path, &[Facet { name: "60601".into(), listings: 1 }]).unwrap();
        assert_eq!(rest("/?zip=60601&q=a%26b&%7Aip=10001").unwrap(), "/?q=a%26b&zip=10001");
        assert_eq!(rest("/?zip=60601"), None);
        assert!(rest("/?city=Chicago").unwrap().contains("&zip=60600&zip=60602&"));
    }
}
