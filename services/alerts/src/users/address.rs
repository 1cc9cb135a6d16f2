//! Validates and normalizes email addresses.

use lettre::Address;

pub(crate) const BYTES_MAX: usize = 254;

/// Parses a single address without a display name.
///
/// An internationalized domain is converted to Punycode, which every relay accepts. There is no
/// such encoding for the local part, so it must be ASCII.
pub(crate) fn parse(text: &str) -> Result<String, String> {
    let text = text.trim();
    let address = if text.is_ascii() { text.to_string() } else { canonical(text) };
    let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '<' | '>' | ',');
    let is_valid = address.len() <= BYTES_MAX
        && !text.contains(char::is_control)
        && address.chars().all(is_plain)
        && address.parse::<Address>().is_ok();
    if is_valid {
        return Ok(address);
    }
    Err(format!(
        "email: `{}` is not a valid address; expected one name@domain with an ASCII name",
        text.escape_debug()
    ))
}

/// Returns the address with its domain in lowercase ASCII. The local part is case-sensitive.
pub(crate) fn canonical(address: &str) -> String {
    if let Some((local, domain)) = address.rsplit_once('@')
        && let Ok(url::Host::Domain(domain)) = url::Host::parse(domain)
    {
        return format!("{local}@{domain}");
    }
    address.to_string()
}

/// Returns whether a host name or address denotes this machine, so that TLS is unnecessary.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_addresses_are_accepted_unchanged() {
        for address in ["buyer+homes@example.com", "O'Neil@Example.COM", "a/b=c@x.y.example"] {
            assert_eq!(parse(address).unwrap(), address);
        }
    }

    /// Such domains are not host names, but internal networks have them.
    #[test]
    fn a_domain_may_contain_an_underscore() {
        assert_eq!(parse("ada@mail_host.internal").unwrap(), "ada@mail_host.internal");
    }

    #[test]
    fn internationalized_domains_are_converted_to_punycode() {
        for domain in ["häuser", "HÄUSER", "ha\u{308}user", "xn--huser-gra"] {
            let address = parse(&format!("Ada@{domain}.example"));
            assert_eq!(address.unwrap(), "Ada@xn--huser-gra.example");
        }
    }

    #[test]
    fn conversion_does_not_admit_invalid_addresses() {
        for text in ["", "ada", "ä@b.c", "a@ä b.c", "a@ä.c\r\nx", "a@ä\u{ff0c}b.c", "a@b.c,d@ä.c"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
