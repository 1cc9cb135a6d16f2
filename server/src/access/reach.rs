//! What the access file leaves to a subject that is making no request, such as the recipient of an
//! email.

use super::rules::Rules;
use crate::security::Security;

/// The ZIPs whose listings a subject may receive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The access file sets no limit.
    Everywhere,
    /// Only ZIPs with one of these prefixes. A revoked subject has none.
    Prefixes(Vec<String>),
}

impl Reach {
    /// Returns whether the subject may receive the listings in `zip`.
    pub fn includes(&self, zip: &str) -> bool {
        match self {
            Reach::Everywhere => true,
            Reach::Prefixes(all) => all.iter().any(|prefix| zip.starts_with(prefix)),
        }
    }

    /// Credentials with the same name act for the same user, so the limits of all entries with that
    /// name add up.
    fn under(rules: &Rules, subject: &str) -> Reach {
        if rules.revoked.contains(subject, None) {
            return Reach::Prefixes(Vec::new());
        }
        let of_tokens = rules.issuers.values().filter_map(|issuer| issuer.subjects.get(subject));
        let entries = of_tokens.chain(rules.certificates.get(subject));
        let limits: Option<Vec<&[String]>> = entries.map(|entry| entry.zips.as_deref()).collect();
        let limits = limits.filter(|limits| !limits.is_empty());
        limits.map_or(Reach::Everywhere, |limits| Reach::Prefixes(limits.concat()))
    }
}

impl Security {
    /// Returns what the current access file leaves to a token's subject or a certificate's ID.
    pub fn reach(&self, subject: &str) -> Reach {
        let rules = self.access.as_ref().map(|access| access.rules());
        rules.map_or(Reach::Everywhere, |rules| Reach::under(&rules, subject))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_reaches_the_zips_of_its_entries_unless_it_is_revoked() {
        let text = r#"
            revoked.subjects = ["gone"]
            certificates.both.zips = ["100"]
            [issuers."https://id"]
            audience = "a"
            subjects = { ada.zips = ["981"], both.zips = ["981"], free.allow = ["account"] }
        "#;
        let rules = Rules::parse(text, None, &Rules::default()).unwrap();
        for (subject, expected) in [
            ("ada", [true, false, false]),
            ("both", [true, true, false]),
            ("free", [true; 3]),
            ("unlisted", [true; 3]),
            ("gone", [false; 3]),
        ] {
            let reach = Reach::under(&rules, subject);
            let found = ["98103", "10001", "60601"].map(|zip| reach.includes(zip));
            assert_eq!(found, expected, "{subject}");
        }
    }
}
