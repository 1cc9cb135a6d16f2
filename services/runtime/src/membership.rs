//! Who is a member of a private site.
//!
//! The console admits visitors by this rule, and the alerts service applies it to every email. Both
//! read it from the roster, in which the console publishes its [`Admission`]. Field names are
//! stored, and addresses are [normalized](normalize).

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const ADDRESS_BYTES_MAX: usize = 254;

/// What a member may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Uses the site.
    Member,
    /// Also manages its members, keys and settings.
    Administrator,
}

/// Someone who was invited or given a role.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Member {
    /// The role, which takes precedence over the rules.
    pub role: Role,
}

/// Whom the console's settings admit without an invitation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Admission {
    /// The values of `--members`.
    pub rules: Vec<Rule>,
    /// The values of `--administrator`.
    pub administrators: Vec<String>,
}

impl Admission {
    /// Returns the role of a normalized address, or `None` for a stranger. `members` and `removed`
    /// are the roster's fields of those names.
    pub fn role(
        &self,
        members: &BTreeMap<String, Member>,
        removed: &BTreeSet<String>,
        address: &str,
    ) -> Option<Role> {
        if self.administrators.iter().any(|listed| listed == address) {
            return Some(Role::Administrator);
        }
        if removed.contains(address) {
            return None;
        }
        let is_admitted = self.rules.iter().any(|rule| rule.admits(address));
        members.get(address).map(|member| member.role).or(is_admitted.then_some(Role::Member))
    }
}

/// One value of `--members`. It is stored as it is written there.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub enum Rule {
    /// Admits nobody by itself, so that a console can be private without naming anyone.
    Invited,
    /// Admits the plain addresses of a domain.
    Domain(String),
    /// Admits one address.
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

impl TryFrom<String> for Rule {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Rule, Self::Error> {
        text.parse()
    }
}

impl From<Rule> for String {
    fn from(rule: Rule) -> String {
        match rule {
            Rule::Invited => "invited".to_string(),
            Rule::Domain(domain) => format!("@{domain}"),
            Rule::Address(address) => address,
        }
    }
}

impl Rule {
    fn admits(&self, address: &str) -> bool {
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
pub fn normalize(address: &str) -> String {
    address.trim().to_ascii_lowercase()
}

fn has_labels(text: &str, symbols: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || symbols.contains(c);
    text.split('.').all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

fn is_domain(text: &str) -> bool {
    has_labels(text, "-")
}

/// Returns whether `text` is one email address in ASCII.
pub fn is_address(text: &str) -> bool {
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

    #[test]
    fn the_admission_has_a_fixed_format() {
        let text = r#"{"rules":["invited","@firm","a@b"],"administrators":["root@x"]}"#;
        let admission: Admission = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&admission).unwrap(), text);
    }
}
