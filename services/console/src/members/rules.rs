//! Who the console's settings admit without an invitation.

use std::str::FromStr;

const ADDRESS_BYTES_MAX: usize = 254;

/// One value of `--members`.
#[derive(Clone, Debug)]
pub(crate) enum Rule {
    /// Admits nobody by itself, so that a console can be private without naming anyone.
    Invited,
    Domain(String),
    Address(String),
}

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Rule, Self::Err> {
        let text = normalize(text);
        match text.strip_prefix('@') {
            Some(domain) if is_domain(domain) => Ok(Rule::Domain(domain.to_string())),
            None if text == "invited" => Ok(Rule::Invited),
            None if is_address(&text) => Ok(Rule::Address(text)),
            _ => Err("expected @DOMAIN, an email address or `invited`"),
        }
    }
}

impl Rule {
    pub(super) fn admits(&self, address: &str) -> bool {
        match self {
            Rule::Invited => false,
            Rule::Address(own) => own == address,
            // With `+`, a removed member could return under another address of the same mailbox.
            // With `%` or `!`, some mail servers forward to another domain.
            Rule::Domain(own) => address
                .split_once('@')
                .is_some_and(|(name, domain)| domain == own && !name.contains(['+', '%', '!'])),
        }
    }
}

/// Returns the form in which addresses are stored and compared.
pub(super) fn normalize(address: &str) -> String {
    address.trim().to_ascii_lowercase()
}

fn has_labels(text: &str, symbols: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || symbols.contains(c);
    text.split('.').all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

fn is_domain(text: &str) -> bool {
    has_labels(text, "-")
}

pub(super) fn is_address(text: &str) -> bool {
    let is_valid = |(name, domain)| has_labels(name, "!#$%&'*+-/=?^_`{|}~") && is_domain(domain);
    text.len() <= ADDRESS_BYTES_MAX && text.split_once('@').is_some_and(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_admits_only_its_own_plain_addresses() {
        let rule: Rule = " @Example.com".parse().unwrap();
        assert!(rule.admits("o'neil@example.com"));
        let others = "a@sub.example.com a@notexample.com a@example.com.example a+b@example.com \
                      a%example.net@example.com a@example.net@example.com example.com";
        for address in others.split(' ') {
            assert!(!rule.admits(address), "{address}");
        }
    }

    #[test]
    fn a_mistyped_rule_is_refused() {
        for text in ["", "@", "example.com", "@*.example.com", "@a.com @b.com", "a@", "@ä.com"] {
            assert!(text.parse::<Rule>().is_err(), "{text}");
        }
    }
}
