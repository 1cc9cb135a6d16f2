//! Parses and validates the TOML access file. A reload replaces all rules atomically.

use std::collections::HashMap;
use std::sync::Arc;

use platbook_tls::{Identity, Role};
use serde::Deserialize;

use super::issuer::IssuerKeys;
use super::permission::{Grant, Permissions};
use super::rate::Rate;
use super::revocation::Revoked;
use super::token::{OneOrMany, Provider};
use super::{OWN_AUDIENCE, OWN_ISSUER};

/// The access file before validation.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    issuers: HashMap<String, IssuerTable>,
    certificates: HashMap<String, EntryTable>,
    revoked: Revoked,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct IssuerTable {
    #[serde(default)]
    audience: OneOrMany,
    #[serde(default)]
    provider: Provider,
    jwks: Option<String>,
    #[serde(default)]
    subjects: HashMap<String, EntryTable>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct EntryTable {
    allow: Option<Vec<Grant>>,
    /// The role of a certificate whose SPIFFE ID does not contain one.
    role: Option<String>,
    zips: Option<Vec<String>>,
    requests_per_second: Option<u32>,
}

/// The permissions and limits of one token subject or certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    /// `None` in the access file leaves the permissions to the credential.
    pub(crate) allow: Option<Permissions>,
    pub(crate) role: Option<Role>,
    pub(crate) zips: Option<Arc<[String]>>,
    pub(crate) rate: Option<Arc<Rate>>,
}

impl Entry {
    pub(crate) fn permissions(&self) -> Permissions {
        self.allow.unwrap_or_default()
    }
}

/// A trusted token issuer.
#[derive(Debug)]
pub(crate) struct Issuer {
    pub(crate) audiences: Vec<String>,
    pub(crate) provider: Provider,
    /// The issuer's keys, or `None` to use those of the trusted CAs.
    pub(crate) keys: Option<Arc<IssuerKeys>>,
    pub(crate) subjects: HashMap<String, Entry>,
}

/// The validated contents of the access file.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    pub(crate) issuers: HashMap<String, Issuer>,
    pub(crate) certificates: HashMap<String, Entry>,
    pub(crate) revoked: Revoked,
}

impl Rules {
    /// Parses an access file, reusing the issuer keys cached in `before`.
    pub(crate) fn parse(
        text: &str,
        identity: Option<&Arc<Identity>>,
        before: &Rules,
    ) -> Result<Rules, String> {
        let document: Document = toml::from_str(text).map_err(|error| error.to_string())?;
        let mut issuers = HashMap::new();
        if identity.is_some() {
            issuers.insert(OWN_ISSUER.to_string(), Issuer::own());
        }
        for (name, table) in document.issuers {
            let issuer = issuer(&name, table, identity, before)
                .map_err(|error| format!("issuers.{name:?}: {error}"))?;
            issuers.insert(name, issuer);
        }
        let mut certificates = HashMap::new();
        for (id, table) in document.certificates {
            let entry = table.of_certificate(&id);
            let entry = entry.map_err(|error| format!("certificates.{id:?}: {error}"))?;
            certificates.insert(id, entry);
        }
        Ok(Rules { issuers, certificates, revoked: document.revoked })
    }

    /// Returns the roles of the certificates listed in the file, by SPIFFE ID.
    pub(crate) fn roles(&self) -> HashMap<String, Role> {
        let role = |(id, entry): (&String, &Entry)| Some((id.clone(), entry.role?));
        self.certificates.iter().filter_map(role).collect()
    }

    /// Returns whether any external token issuer is trusted.
    pub(crate) fn has_issuers(&self) -> bool {
        self.issuers.values().any(|issuer| issuer.keys.is_some())
    }
}

impl Issuer {
    fn own() -> Issuer {
        let audiences = vec![OWN_AUDIENCE.to_string()];
        Issuer { audiences, provider: Provider::Standard, keys: None, subjects: HashMap::new() }
    }
}

fn issuer(
    name: &str,
    table: IssuerTable,
    identity: Option<&Arc<Identity>>,
    before: &Rules,
) -> Result<Issuer, String> {
    let IssuerTable { audience, provider, jwks, subjects } = table;
    let mut entries = HashMap::new();
    for (subject, table) in subjects {
        let entry = match table.role {
            Some(_) => Err("only certificates have a `role`".to_string()),
            None => table.checked(),
        };
        let entry = entry.map_err(|error| format!("subjects.{subject:?}: {error}"))?;
        entries.insert(subject, entry);
    }
    if name == OWN_ISSUER && jwks.is_none() {
        if identity.is_none() {
            return Err("this issuer requires --tls, whose CAs verify its tokens".to_string());
        }
        return Ok(Issuer { subjects: entries, ..Issuer::own() });
    }
    let audiences = audience.as_slice().to_vec();
    if audiences.is_empty() {
        return Err("`audience` is missing; set it to the tokens' `aud` claim".to_string());
    }
    if jwks.is_none() && !name.starts_with("https://") && !name.starts_with("http://") {
        return Err("the issuer is not a URL; set `jwks` to the location of its keys".to_string());
    }
    let known = before.issuers.get(name).and_then(|issuer| issuer.keys.clone());
    let known = known.filter(|keys| keys.is_from(name, jwks.as_deref()));
    let keys = known.unwrap_or_else(|| Arc::new(IssuerKeys::new(name, jwks, identity.cloned())));
    Ok(Issuer { audiences, provider, keys: Some(keys), subjects: entries })
}

impl EntryTable {
    /// Builds the entry for a certificate.
    fn of_certificate(self, id: &str) -> Result<Entry, String> {
        let named = Role::of_id(id);
        if matches!(named, Some(Role::Node | Role::Router)) {
            return Err("nodes and routers need no permissions; remove this entry".to_string());
        }
        let role = match (&self.role, named) {
            (Some(_), Some(_)) => {
                return Err("the SPIFFE ID already contains a role; remove `role`".to_string());
            }
            (Some(role), None) => Some(role.parse()?),
            (None, named) => named,
        };
        Ok(Entry { role, ..self.checked()? })
    }

    fn checked(self) -> Result<Entry, String> {
        let EntryTable { allow, zips, requests_per_second, .. } = self;
        let is_start = |zip: &String| {
            let is_number = zip.len() <= 5 && zip.bytes().all(|byte| byte.is_ascii_digit());
            !zip.is_empty() && (is_number || zip == "unknown")
        };
        if let Some(bad) = zips.iter().flatten().find(|zip| !is_start(zip)) {
            return Err(format!("invalid ZIP prefix {bad:?}; use up to 5 digits, such as \"981\""));
        }
        if requests_per_second == Some(0) {
            return Err(
                "requests_per_second must be positive; use `allow` to restrict access".to_string()
            );
        }
        Ok(Entry {
            allow: allow.map(Permissions::from_iter),
            role: None,
            zips: zips.map(Arc::from),
            rate: requests_per_second.map(|most| Arc::new(Rate::per_second(most))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::permission::Permission;

    fn parse(text: &str) -> Result<Rules, String> {
        Rules::parse(text, None, &Rules::default())
    }

    #[test]
    fn a_complete_file_is_parsed() {
        let rules = parse(
            r#"
            [issuers."https://id.example.com"]
            audience = "platbook"
            [issuers."https://id.example.com".subjects.search]
            allow = ["read", "follow"]
            zips = ["981"]
            requests_per_second = 50
            [certificates."spiffe://prod/ns/db/sa/ingest"]
            allow = ["write"]
            [revoked]
            subjects = ["old"]
            "#,
        )
        .expect("the example of the documentation");
        let search = &rules.issuers["https://id.example.com"].subjects["search"].permissions();
        assert!(search.has(Permission::Follow) && !search.has(Permission::Write));
        assert!(rules.revoked.contains("old", None) && rules.has_issuers());
        assert!(
            rules.certificates["spiffe://prod/ns/db/sa/ingest"]
                .permissions()
                .has(Permission::Write)
        );
        let rules = parse("[certificates.\"spiffe://prod/ns/db/sa/store\"]\nrole = \"node\"");
        let roles = rules.expect("an external ID can have the node role").roles();
        assert_eq!(roles["spiffe://prod/ns/db/sa/store"], Role::Node);
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        for (text, said) in [
            ("[issuers.a]\naudience = \"x\"", "`jwks`"),
            ("[issuers.\"https://a\"]", "`audience`"),
            ("[issuers.platbook]", "--tls"),
            ("[certificates.a]\nallow = [\"fly\"]", "fly"),
            ("[certificates.a]\nzips = [\"98x\"]", "98x"),
            ("[certificates.a]\nzip = [\"981\"]", "zip"),
            ("[certificates.a]\nrequests_per_second = 0", "requests_per_second"),
            ("[certificates.\"spiffe://a/platbook/node/1\"]", "nodes"),
            ("[certificates.a]\nrole = \"king\"", "king"),
            ("[certificates.\"spiffe://a/platbook/client/1\"]\nrole = \"node\"", "already"),
            ("[issuers.\"https://a\"]\naudience = \"b\"\nsubjects.c.role = \"node\"", "`role`"),
            ("[revoked", "TOML"),
        ] {
            let error = parse(text).map(|_| ()).expect_err(text);
            assert!(error.contains(said), "{text}: {error}");
        }
        assert!(parse("").is_ok());
    }
}
