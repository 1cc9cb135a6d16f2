//! Replaces the URLs in a listing's Media. This module performs no I/O.

use platbook_http::encode;
use platbook_listing::json;
use platbook_listing::media::COPIED_PHOTOS;
use xxhash_rust::xxh3::xxh3_128;

use crate::record::{field, text, with_field};

/// A photo's copy and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    /// The name of the copy among those of its listing.
    pub(super) name: String,
    /// The path at which the console serves it.
    pub(super) path: String,
    pub(super) url: String,
}

/// Names an image so that the name changes with it, but not with the signature in its URL.
fn name(media: &str, url: &str) -> String {
    let get = |name| field(media, name).and_then(text);
    let changed = get("MediaModificationTimestamp").or_else(|| get("ModificationTimestamp"));
    let identity = match (get("MediaKey"), changed) {
        (Some(key), Some(changed)) => format!("{key} {changed}"),
        (Some(key), None) => format!("{key} {}", url.split('?').next().unwrap_or_default()),
        (None, changed) => format!("{url} {}", changed.unwrap_or_default()),
    };
    format!("{:032x}", xxh3_128(identity.as_bytes()))
}

/// Returns the listing with the paths of the copies for `source`, or without URLs if it is `None`.
pub(crate) fn rewrite(listing: String, id: &str, source: Option<&str>) -> (String, Vec<Link>) {
    let mut links = Vec::new();
    let mut records = Vec::new();
    let visit = |media: &str| {
        let Some(url) = field(media, "MediaURL").and_then(text) else {
            return records.push(media.to_string());
        };
        let path = source.map(|source| {
            let name = name(media, &url);
            let path = format!("{COPIED_PHOTOS}{source}/{name}/{}", encode(id));
            links.push(Link { name, path: path.clone(), url });
            format!("\"{path}\"")
        });
        records.push(with_field(media, "MediaURL", path.as_deref()));
    };
    if field(&listing, "Media").and_then(|media| json::elements(media, visit)).is_none() {
        return (listing, Vec::new());
    }
    (with_field(&listing, "Media", Some(&format!("[{}]", records.join(",")))), links)
}

/// Returns the listing with `null` in place of each path of a copy that `keeps` rejects. It works
/// on the text, because a mapping may have repeated a path in any field.
pub(crate) fn retain_links(listing: &str, source: &str, keeps: impl Fn(&str) -> bool) -> String {
    let opening = format!(":\"{COPIED_PHOTOS}{source}/");
    let mut result = String::with_capacity(listing.len());
    let mut copied = 0;
    // Inside a string, the quote after the colon would be escaped.
    for (colon, _) in listing.match_indices(&opening) {
        let path = listing[colon + 2..].split('"').next().unwrap_or_default();
        if colon >= copied && !path.contains('\\') && !keeps(path) {
            result.push_str(&listing[copied..=colon]);
            result.push_str("null");
            copied = (colon + path.len() + 3).min(listing.len());
        }
    }
    result + &listing[copied..]
}

/// Returns whether two versions of a listing are equal, apart from new URLs for the same images.
pub(crate) fn differs_only_in_signatures(one: &str, other: &str) -> bool {
    let unsigned = |listing: &str| rewrite(listing.to_string(), "", Some("")).0;
    other.contains("\"MediaURL\"") && unsigned(one) == unsigned(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(signature: u8, changed: u8) -> String {
        format!(
            r#"{{"Media":[{{"MediaKey":"m","MediaURL":"https://cdn.example/{signature}/1.jpg",
            "MediaModificationTimestamp":"{changed}"}}],"ListPrice":5}}"#
        )
    }

    #[test]
    fn a_copy_is_renamed_by_a_new_image_but_not_by_a_new_signature() {
        let stored = |signature, changed| rewrite(listing(signature, changed), "a/b", Some("s")).0;
        assert_eq!(stored(1, 1), stored(2, 1));
        assert_ne!(stored(1, 1), stored(1, 2));
        let photos = platbook_listing::read(stored(1, 1).as_bytes()).photos();
        assert!(photos[0].starts_with("/photos/s/") && photos[0].ends_with("/a%2Fb"), "{photos:?}");
    }

    #[test]
    fn a_new_signature_is_no_change_but_a_new_image_or_price_is() {
        assert!(differs_only_in_signatures(&listing(1, 1), &listing(2, 1)));
        assert!(!differs_only_in_signatures(&listing(1, 1), &listing(2, 2)));
        assert!(!differs_only_in_signatures(&listing(1, 1), &listing(2, 1).replace('5', "6")));
    }

    #[test]
    fn only_whole_paths_of_missing_copies_are_removed() {
        let listing = r#"{"a":"/photos/s/1","b":"/photos/s/2","c":":\"/photos/s/3\""}"#;
        let kept = retain_links(listing, "s", |path| path == "/photos/s/1");
        assert_eq!(kept, listing.replace(r#""/photos/s/2""#, "null"));
    }

    #[test]
    fn without_copies_no_url_is_kept() {
        let (stored, links) = rewrite(listing(1, 1), "a", None);
        assert!(links.is_empty() && stored.contains("MediaKey") && !stored.contains("cdn.example"));
    }
}
