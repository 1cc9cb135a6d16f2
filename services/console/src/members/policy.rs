//! The exceptions to the rule that every request needs a member.

use http::{Method, Uri};
use platbook_api::params;
use platbook_criteria::strategy::terms::Terms;

use super::roster::Purpose;
use crate::shares::{Guest, Shared};
use crate::{files, listings, preload};

/// The comparables that a valuation shows, apart from those that its author has added.
const COMPARABLES_SHOWN: usize = 10;

#[derive(Debug, PartialEq)]
pub(super) enum Need {
    /// The response has no data, or its handler checks a secret in the request.
    Nothing,
    /// A document, for which a stranger is sent to sign in.
    Page,
    /// The data of the operations page, which must load while the alerts service is down.
    Viewer,
    Key,
    Member,
}

fn segments(uri: &Uri) -> Vec<&str> {
    uri.path().split('/').skip(1).collect()
}

pub(super) fn need(method: &Method, uri: &Uri) -> Need {
    let name = uri.path().strip_prefix('/').unwrap_or_default();
    match segments(uri)[..] {
        ["auth", "link" | "session" | "oidc" | "callback" | "setup" | "key"]
        | ["u" | "c" | "b", _] => Need::Nothing,
        ["v1", ..] => Need::Key,
        _ if !matches!(*method, Method::GET | Method::HEAD) => Need::Member,
        ["sign-in"] | ["api", "about"] | ["api", "shares", _] => Need::Nothing,
        ["valuation" | "report", _] if params::raw_value(uri, "share").is_some() => Need::Nothing,
        ["api", "operations"] => Need::Viewer,
        _ if files::is_embedded(name) => Need::Nothing,
        _ if preload::page_of(name).is_some() => Need::Page,
        _ => Need::Member,
    }
}

pub(super) fn key_allows(purpose: Purpose, method: &Method, uri: &Uri) -> bool {
    match (method.as_str(), &segments(uri)[..]) {
        ("GET", ["v1", "version"]) => purpose != Purpose::Sql,
        // An export takes the list of shards from the status.
        ("GET", ["v1", "cluster"]) => purpose == Purpose::Read,
        ("POST", ["v1", "listings" | "ingest"]) | ("PUT" | "DELETE", ["v1", "listings", _]) => {
            purpose == Purpose::Load
        }
        (
            "GET" | "POST",
            ["v1", "changes" | "search" | "estimates" | "opportunities" | "offers"],
        )
        | (
            "GET" | "HEAD",
            ["v1", "listings" | "export" | "suggest" | "clusters"]
            | ["v1", "listings" | "estimates", _]
            | ["v1", "zips", _, "listings"]
            | ["photos", _, _, _],
        ) => purpose == Purpose::Read,
        _ => false,
    }
}

/// Returns `None` unless a link allows a request.
///
/// A shared link opens one valuation with its author's edits. With edits of their own, its readers
/// could page through the sales of the whole market.
pub(super) fn admit_guest(shared: &Shared, uri: &Uri) -> Option<Guest> {
    let pairs = |uri: &Uri| params::query(uri, &["include", "exclude"]).ok();
    let edits = format!("/?{}", shared.edits).parse().ok().and_then(|uri| pairs(&uri));
    let (edits, mut asked) = edits.zip(pairs(uri))?;
    let values = |name| edits.iter().filter(move |pair| pair.0 == name).map(|pair| &pair.1);
    let is_report = values("sections").next().is_some();
    let has = |section| values("sections").any(|all| all.split(',').any(|one| one == section));
    // Terms only feed arithmetic on figures that the reader has anyway.
    let has_valid_terms = Terms::take(&mut asked).is_ok();
    let is_allowed = match segments(uri)[..] {
        ["api", "map", ..] => has("map"),
        // The name of a copy is a hash, which the reader knows only for the report's photos.
        ["photos", _, _, _] => has("photos"),
        ["api", "report", _] if !is_report => false,
        ["api", "listings"] => {
            let known = || values("include").chain(values("exclude")).chain([&shared.listing]);
            let is_known = |id: &String| known().any(|known| known == id);
            listings::named_ids(uri).is_ok_and(|ids| ids.iter().all(is_known))
        }
        ["api", "estimates" | "report", id] if has_valid_terms => {
            let rows = COMPARABLES_SHOWN + values("include").count();
            let is_allowed = |pair: &(String, String)| match pair.0.as_str() {
                "comparables" => pair.1 == rows.to_string(),
                "skip_unavailable" => true,
                _ => edits.contains(pair),
            };
            params::decode(id).is_ok_and(|id| id == shared.listing) && asked.iter().all(is_allowed)
        }
        _ => false,
    };
    // An offer is computed from the value after repair, so it would reveal that value anyway.
    let sees_repair = !is_report || has("repair") || has("offer");
    is_allowed.then_some(Guest { sees_repair, sees_map: has("map") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_nobody_has_thought_of_needs_a_member() {
        for path in ["/new", "/new.js", "/api/new", "/auth/new", "/api/about/x", "/u/a/b"] {
            assert_eq!(need(&Method::GET, &Uri::from_static(path)), Need::Member, "{path}");
        }
        assert_eq!(need(&Method::POST, &Uri::from_static("/api/about")), Need::Member);
    }

    #[test]
    fn a_shared_report_opens_its_own_sections() {
        let shared = Shared { listing: "a".into(), edits: "sections=photos%2Coffer".into() };
        let allows = |target: &str| admit_guest(&shared, &target.parse().unwrap()).is_some();
        assert!(allows("/api/report/a?plan=home&down=20") && allows("/photos/mls/0a/b?share=t"));
        for target in ["/api/report/b", "/api/report/a?max_km=1", "/api/map/outlines"] {
            assert!(!allows(target), "{target}");
        }
    }

    #[test]
    fn a_report_has_the_value_after_repair_only_if_its_author_chose_it() {
        for (edits, expected) in [
            ("sections=photos%2Cmap", false),
            ("sections=", false),
            ("sections=map%2Crepair", true),
            ("sections=offer", true),
            // A link without sections opens the valuation page, which is for partners.
            ("", true),
        ] {
            let shared = Shared { listing: "a".into(), edits: edits.into() };
            let guest = admit_guest(&shared, &Uri::from_static("/api/estimates/a")).unwrap();
            assert_eq!(guest.sees_repair, expected, "{edits}");
        }
    }

    #[test]
    fn a_shared_link_opens_only_its_own_valuation() {
        let shared = Shared { listing: "a/1".into(), edits: "include=b&set_beds=4".into() };
        let allows = |target: &str| admit_guest(&shared, &target.parse().unwrap()).is_some();
        assert!(allows("/api/estimates/a%2F1?include=b&set_beds=4&comparables=11"));
        assert!(allows("/api/listings?ids=a%2F1,b"));
        for target in [
            "/api/estimates/b",
            "/api/estimates/a%2F1?include=b&include=c",
            "/api/estimates/a%2F1?set_beds=5",
            "/api/estimates/a%2F1?comparables=100",
            "/api/listings?ids=b,c",
            "/api/listings?ids=b&ids=c",
            "/api/history/a%2F1",
            "/api/report/a%2F1",
            "/photos/mls/0a/b",
        ] {
            assert!(!allows(target), "{target}");
        }
    }
}
