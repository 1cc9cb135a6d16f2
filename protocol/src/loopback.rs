//! Detects loopback hosts.

use std::net::IpAddr;

/// Returns whether the host part of a URL is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_and_localhost_match() {
        for host in ["localhost", "LocalHost.", "127.0.0.1", "127.9.9.9", "[::1]", "::1"] {
            assert!(is_loopback(host), "{host}");
        }
        let others = ["", "0.0.0.0", "10.0.0.1", "[::2]", "localhost.example", "127.0.0.1.example"];
        for host in others {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
