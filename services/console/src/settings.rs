//! What an administrator can turn on in the browser. Both settings make browsers contact other
//! hosts, so both start off. They are stored in the roster, and so their field names are stored.

use platbook_criteria::bad;
use serde::{Deserialize, Serialize};

use crate::reply::ApiResult;

const URL_BYTES_MAX: usize = 1_000;
const ATTRIBUTION_CHARS_MAX: usize = 200;
/// What the map library replaces in a tile URL. It fails on any other name in braces.
const PLACEHOLDERS: [&str; 6] = ["{z}", "{x}", "{y}", "{-y}", "{s}", "{r}"];

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct SiteSettings {
    pub(crate) streets: Option<Streets>,
    /// The last choice while streets are off, so that the form offers it instead of another server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_streets: Option<Streets>,
    /// Whether pages load pictures from the hosts named in listings.
    pub(crate) photos: bool,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct Streets {
    /// The URL template of raster tiles.
    pub(crate) tiles: String,
    pub(crate) attribution: Option<String>,
}

impl Streets {
    /// Returns the tile server as a source for the content security policy, or `None` if the URL
    /// has anything there but a host and a port, which could add to the policy.
    pub(crate) fn origin(&self) -> Option<String> {
        let (scheme, rest) = self.tiles.split_once("://")?;
        let authority = rest.split_once('/')?.0;
        let (wildcard, host) =
            authority.strip_prefix("{s}.").map_or(("", authority), |it| ("*.", it));
        let is_plain = host.starts_with(|c: char| c.is_ascii_alphanumeric())
            && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-:".contains(c));
        (is_plain && ["http", "https"].contains(&scheme))
            .then(|| format!("{scheme}://{wildcard}{host}"))
    }

    /// Refuses what would leave the maps of the site at `site_origin` blank.
    pub(crate) fn check(&self, site_origin: &str) -> ApiResult<()> {
        let url = &self.tiles;
        let rest = PLACEHOLDERS.iter().fold(url.clone(), |rest, name| rest.replace(name, ""));
        let has = |name| url.contains(name);
        let fault = if url.len() > URL_BYTES_MAX {
            format!("the address of the tiles is limited to {URL_BYTES_MAX} bytes")
        } else if self.origin().is_none() || !url.chars().all(|c| c.is_ascii_graphic()) {
            "expected an address such as https://tiles.example/{z}/{x}/{y}.png".into()
        } else if !(has("{z}") && has("{x}") && (has("{y}") || has("{-y}"))) {
            "the address of the tiles must contain {z}, {x} and {y}".into()
        } else if rest.contains(['{', '}']) {
            format!("the address of the tiles may have only {} in braces", PLACEHOLDERS.join(", "))
        } else if site_origin.starts_with("https:") && url.starts_with("http:") {
            "browsers refuse unencrypted tiles on this site: use an https:// address".into()
        } else if self
            .attribution
            .as_ref()
            .is_some_and(|it| it.chars().count() > ATTRIBUTION_CHARS_MAX)
        {
            format!("the credit is limited to {ATTRIBUTION_CHARS_MAX} characters")
        } else {
            return Ok(());
        };
        Err(bad(fault))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn streets(tiles: &str) -> Streets {
        Streets { tiles: tiles.into(), attribution: None }
    }

    #[test]
    fn only_a_usable_tile_url_is_accepted_and_only_its_host_enters_the_policy() {
        let valid = streets("https://{s}.tiles.example:8443/{z}/{x}/{-y}{r}.png?key=a;b");
        assert!(valid.check("https://homes.example").is_ok());
        assert_eq!(valid.origin().unwrap(), "https://*.tiles.example:8443");
        for (url, cause) in [
            ("tiles.example/{z}/{x}/{y}", "such as"),
            ("ftp://tiles.example/{z}/{x}/{y}", "such as"),
            ("https://tiles.example; script-src */{z}/{x}/{y}", "such as"),
            ("https://user@tiles.example/{z}/{x}/{y}", "such as"),
            ("https://{s}./{z}/{x}/{y}", "such as"),
            ("https://tiles.example/map.png", "must contain"),
            ("https://tiles.example/{z}/{x}/{y}?key={key}", "in braces"),
            ("http://tiles.example/{z}/{x}/{y}", "unencrypted"),
        ] {
            let error = streets(url).check("https://homes.example").unwrap_err();
            assert!(error.detail().contains(cause), "{url}: {}", error.detail());
        }
    }
}
