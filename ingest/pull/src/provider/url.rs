//! Resolves and judges the URLs that a provider sends. This module performs no I/O.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use http::Uri;
use platbook_http::{Endpoint, encode};
use platbook_protocol::loopback::is_loopback;

/// The scheme, host and port of an HTTP URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    is_secure: bool,
    host: String,
    port: u16,
}

impl Origin {
    pub(super) fn authority(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// Returns `None` for another scheme, or if the URL has a user name.
    pub(super) fn of(url: &str) -> Option<Origin> {
        let uri: Uri = url.parse().ok()?;
        let is_secure = uri.scheme_str()? == "https";
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?;
        (is_secure || uri.scheme_str()? == "http").then(|| Origin {
            is_secure,
            host: authority.host().to_ascii_lowercase(),
            port: authority.port_u16().unwrap_or(if is_secure { 443 } else { 80 }),
        })
    }

    /// Returns whether the API at this origin may have a photo downloaded from `other`.
    ///
    /// A name must prove itself with a certificate, which keeps internal services out of reach.
    pub(super) fn may_refer_to(&self, other: &Origin) -> bool {
        if is_loopback(&other.host) {
            return is_loopback(&self.host);
        }
        let is_address = other.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        self == other || other.is_secure && !is_address
    }
}

/// Checks a URL to which credentials are sent, and removes its trailing slash.
pub(crate) fn service_url(url: &str) -> Result<String> {
    let checked = Endpoint::parse(url)?.to_string();
    let origin = Origin::of(url).context("the URL must not contain credentials")?;
    ensure!(origin.is_secure || is_loopback(&origin.host), "use https, except on loopback");
    Ok(checked)
}

/// Resolves a link against the URL of its response, and escapes what a URL must not contain.
///
/// A link from HTTPS to HTTP keeps HTTPS. A server behind a TLS proxy often writes such links to
/// itself, and old records have them for photo hosts.
pub(super) fn resolve(base: &str, link: &str) -> String {
    let link = link.trim().split('#').next().unwrap_or_default();
    let escape = |c: char| {
        let is_allowed = c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c);
        if is_allowed { c.to_string() } else { encode(&c.to_string()) }
    };
    let link: String = link.chars().map(escape).collect();
    let path = base.split('?').next().unwrap_or_default();
    let (scheme, rest) = path.split_once("://").unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let has_scheme = link
        .split_once(':')
        .is_some_and(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphabetic()));
    let plain = link.split_at_checked(5).filter(|(start, _)| start.eq_ignore_ascii_case("http:"));
    if let Some((_, rest)) = plain {
        format!("{scheme}:{rest}")
    } else if has_scheme {
        link
    } else if link.starts_with("//") {
        format!("{scheme}:{link}")
    } else if link.starts_with('/') {
        format!("{scheme}://{authority}{link}")
    } else if link.starts_with('?') {
        format!("{scheme}://{authority}{path}{link}")
    } else {
        let directory = path.rsplit_once('/').unwrap_or_default().0;
        format!("{scheme}://{authority}{directory}/{link}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str = "https://api.example/odata/Property?$top=1";

    #[test]
    fn links_are_resolved_and_only_the_same_origin_is_equal() {
        for (link, resolved) in [
            ("Property?$filter=a eq 1", "https://api.example/odata/Property?$filter=a%20eq%201"),
            ("?t=03:04", "https://api.example/odata/Property?t=03:04"),
            ("http://api.example/x", "https://api.example/x"),
            ("/v2/x#y", "https://api.example/v2/x"),
            ("https://API.example:443/x", "https://API.example:443/x"),
        ] {
            assert_eq!(resolve(BASE, link), resolved);
            assert_eq!(Origin::of(resolved), Origin::of(BASE));
        }
        for other in [
            "//other.example/x",
            "http://api.example:80/x",
            "https://api.example:444/x",
            "https://api.example.other.example/x",
            "https://api.example@other.example/x",
            "https://api.example\\@other.example/x",
            "file:///x",
        ] {
            assert_ne!(Origin::of(&resolve(BASE, other)), Origin::of(BASE), "{other}");
        }
    }

    #[test]
    fn photos_come_only_from_named_hosts_with_a_certificate() {
        let allows = |url| Origin::of(BASE).unwrap().may_refer_to(&Origin::of(url).unwrap());
        assert!(allows("https://cdn.example/1.jpg"));
        for url in ["http://cdn.example", "https://192.0.2.1", "https://[::1]", "https://localhost"]
        {
            assert!(!allows(url), "{url}");
        }
    }
}
