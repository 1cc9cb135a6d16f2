//! The exceptions to the rule that every request needs a member.

use http::{Method, Uri};
use platbook_api::params;
use platbook_criteria::strategy::terms::Terms;

use super::roster::Purpose;
use crate::shares::{Guest, Sections, Shared};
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
        // An export takes the list of shards from the status. Its parameters ask for the hashes of
        // all stored data.
        ("GET", ["v1", "cluster"]) => purpose == Purpose::Read && uri.query().is_none(),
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
/// A shared link opens one report or one valuation, with its author's edits. With edits of their
/// own, its readers could page through the sales of the whole market.
pub(super) fn admit_guest(shared: &Shared, uri: &Uri) -> Option<Guest> {
    let pairs = |uri: &Uri| params::query(uri, &["include", "exclude"]).ok();
    let edits = format!("/?{}", shared.edits).parse().ok().and_then(|uri| pairs(&uri));
    let (edits, mut asked) = edits.zip(pairs(uri))?;
    let values = |name| edits.iter().filter(move |pair| pair.0 == name).map(|pair| &pair.1);
    let guest = match values("sections").next() {
        Some(names) => Guest::Report(Sections::parse(names)),
        None => Guest::Valuation,
    };
    // Terms only feed arithmetic on figures that the reader has anyway, unless they select the
    // firm's table of rents.
    let has_allowed_terms = (guest == Guest::Valuation || has_plan_of(&edits, &asked))
        && Terms::take(&mut asked).is_ok();
    let is_allowed = match (guest, &segments(uri)[..]) {
        (Guest::Report(sections), ["api", "map", ..]) => sections.has_map,
        // The name of a copy is a hash, which the reader knows only for the report's photos.
        (Guest::Report(sections), ["photos", _, _, _]) => sections.has_photos,
        (Guest::Valuation, ["api", "listings"]) => {
            let known = || values("include").chain(values("exclude")).chain([&shared.listing]);
            let is_known = |id: &String| known().any(|known| known == id);
            listings::named_ids(uri).is_ok_and(|ids| ids.iter().all(is_known))
        }
        (Guest::Valuation, ["api", "estimates", id])
        | (Guest::Report(_), ["api", "report", id])
            if has_allowed_terms =>
        {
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
    is_allowed.then_some(guest)
}

/// Returns whether a request has no plan, or the plan and the rents of the link's `edits`.
fn has_plan_of(edits: &[(String, String)], asked: &[(String, String)]) -> bool {
    fn value<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
        pairs.iter().find(|pair| pair.0 == name).map(|pair| pair.1.as_str())
    }
    value(asked, "plan").is_none_or(|plan| {
        plan == value(edits, "plan").unwrap_or("resale")
            && value(asked, "rent_table") == value(edits, "rent_table")
    })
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
    fn the_link_of_a_report_opens_neither_the_valuation_nor_another_plan() {
        let edits = "plan=home&sections=photos%2Coffer".into();
        let shared = Shared { listing: "a".into(), edits };
        let allows = |target: &str| admit_guest(&shared, &target.parse().unwrap()).is_some();
        assert!(allows("/api/report/a?plan=home&down=20") && allows("/photos/mls/0a/b?share=t"));
        for target in [
            "/api/report/b",
            "/api/report/a?max_km=1",
            "/api/report/a?plan=rental",
            "/api/report/a?plan=home&plan=rental",
            "/api/estimates/a",
            "/api/listings?ids=a",
            "/api/map/outlines",
        ] {
            assert!(!allows(target), "{target}");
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
