//! The stored members, keys and settings, and every decision about them. Field names are stored,
//! addresses are normalized, and times are in Unix milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use platbook_runtime::membership::{Admission, Member, Role, is_address};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::reply::ApiResult;
use crate::settings::SiteSettings;

const INVITED_MAX: usize = 1_000;
const KEYS_MAX: usize = 200;
const KEY_NAME_CHARS_MAX: usize = 80;
const SETUP_LINK_LIFETIME_MS: u64 = 24 * 3_600_000;

/// The unfinished part of a removal.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub(super) struct Erasure {
    pub(super) since: u64,
    /// Once an account is deleted, its address no longer leads to these.
    pub(super) users: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Purpose {
    Sql,
    Read,
    Load,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub(crate) struct Key {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) purpose: Purpose,
    pub(super) owner: String,
    /// The administrator who created the key, and has therefore seen its secret too.
    pub(super) creator: String,
    pub(super) created: u64,
    /// Whether the key has the grant `private`. Keys of releases up to 0.5.0 lack the field.
    #[serde(default, rename = "private")]
    pub(super) is_private: bool,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
struct SetupLink {
    hash: String,
    expires: u64,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Roster {
    /// Those who were invited or given a role.
    pub(super) members: BTreeMap<String, Member>,
    /// Those whom no rule admits until they are invited again.
    pub(super) removed: BTreeSet<String>,
    pub(super) erasures: BTreeMap<String, Erasure>,
    /// By the hash of the secret.
    pub(super) keys: BTreeMap<String, Key>,
    setup_link: Option<SetupLink>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<SiteSettings>,
    /// The firm's [rents](crate::rents). The alerts service reads this field too.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) rent_table: String,
    /// The consoles' settings, which the alerts service applies to emails. A public site has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    admission: Option<Admission>,
    /// Orders the settings of different replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    admission_since: Option<u64>,
}

/// The rank of a replica's settings among those that were published.
#[derive(Clone, Copy)]
pub(super) struct Claim(Option<u64>);

/// Secrets are random, so a fast hash suffices, and the time of a comparison reveals nothing.
fn hash(secret: &str) -> String {
    BASE64.encode(digest(&SHA256, secret.as_bytes()))
}

impl Roster {
    /// Returns `None` for a stranger.
    pub(super) fn role(&self, settings: &Admission, address: &str) -> Option<Role> {
        settings.role(&self.members, &self.removed, address)
    }

    /// Stores the settings of a replica that has just started. They replace those of all others.
    pub(super) fn claim_admission(&mut self, own: Option<&Admission>, now: u64) -> Claim {
        if self.admission.as_ref() != own {
            self.admission = own.cloned();
            self.admission_since = Some(now.max(self.admission_since.unwrap_or(0) + 1));
        }
        Claim(self.admission_since)
    }

    /// Returns whether a restore, or a console of an earlier release, has undone a claim.
    pub(super) fn has_lost(&self, claim: Claim) -> bool {
        self.admission_since < claim.0
    }

    /// Stores settings again, unless a replica that started later has replaced them.
    pub(super) fn renew_admission(&mut self, own: &Admission, claim: Claim) {
        if self.has_lost(claim) {
            (self.admission, self.admission_since) = (Some(own.clone()), claim.0);
        }
    }

    /// Returns the administrators other than those of the settings.
    pub(super) fn administrators(&self) -> impl Iterator<Item = &String> {
        let found = self.members.iter().filter(|(_, member)| member.role == Role::Administrator);
        found.map(|(address, _)| address)
    }

    pub(super) fn check_administrator(&self, settings: &Admission, actor: &str) -> ApiResult<()> {
        if self.role(settings, actor) == Some(Role::Administrator) {
            return Ok(());
        }
        Err(ApiError::new(
            Code::Forbidden,
            "only an administrator can manage members, keys and settings",
        ))
    }

    /// Nobody can remove or demote themselves, so one administrator always remains.
    pub(super) fn check_change(
        &self,
        settings: &Admission,
        actor: &str,
        address: &str,
    ) -> ApiResult<()> {
        self.check_administrator(settings, actor)?;
        let detail = if address == actor {
            "cannot change your own membership: ask another administrator"
        } else if settings.administrators.iter().any(|listed| listed == address) {
            "the settings name this administrator: remove the address from --administrator first"
        } else {
            return Ok(());
        };
        Err(ApiError::new(Code::Forbidden, detail))
    }

    /// Without a `role`, a member keeps the present one.
    pub(super) fn invite(&mut self, address: &str, role: Option<Role>) -> ApiResult<()> {
        if !is_address(address) {
            return Err(bad("expected one email address in ASCII, such as name@example.com"));
        }
        if self.members.len() >= INVITED_MAX && !self.members.contains_key(address) {
            let detail = format!("at most {INVITED_MAX} members can be invited: remove one first");
            return Err(ApiError::new(Code::GroupFull, detail));
        }
        self.removed.remove(address);
        // Otherwise the member's new account would be deleted.
        self.erasures.remove(address);
        let member = self.members.entry(address.into()).or_insert(Member { role: Role::Member });
        member.role = role.unwrap_or(member.role);
        Ok(())
    }

    pub(super) fn remove(&mut self, address: &str, erasure: Erasure) {
        self.members.remove(address);
        self.keys.retain(|_, key| key.owner != address && key.creator != address);
        self.removed.insert(address.to_string());
        self.erasures.entry(address.to_string()).or_insert(erasure);
    }

    /// A change of the settings can end a membership without a removal.
    pub(super) fn is_usable(&self, settings: &Admission, key: &Key) -> bool {
        [&key.owner, &key.creator].iter().all(|holder| self.role(settings, holder).is_some())
    }

    pub(super) fn key(&self, settings: &Admission, secret: &str) -> Option<&Key> {
        self.keys.get(&hash(secret)).filter(|key| self.is_usable(settings, key))
    }

    pub(super) fn add_key(
        &mut self,
        settings: &Admission,
        secret: &str,
        key: Key,
    ) -> ApiResult<()> {
        self.check_administrator(settings, &key.creator)?;
        let length = key.name.chars().count();
        if !(1..=KEY_NAME_CHARS_MAX).contains(&length) || key.name.contains(char::is_control) {
            return Err(bad(format!("name: expected 1 to {KEY_NAME_CHARS_MAX} characters")));
        }
        if key.is_private && key.purpose == Purpose::Load {
            return Err(bad("private: a key for loading reads nothing, so it takes no such grant"));
        }
        if self.keys.values().any(|other| other.name == key.name) {
            return Err(bad("name: another key has this name"));
        }
        if !is_address(&key.owner) || !self.is_usable(settings, &key) {
            return Err(bad("owner: expected the address of a member"));
        }
        if self.keys.len() >= KEYS_MAX {
            let detail = format!("there can be at most {KEYS_MAX} keys: revoke one first");
            return Err(ApiError::new(Code::GroupFull, detail));
        }
        self.keys.insert(hash(secret), key);
        Ok(())
    }

    /// Replaces the link that makes its holder an administrator.
    pub(super) fn offer_setup(&mut self, token: &str, now: u64) {
        let expires = now + SETUP_LINK_LIFETIME_MS;
        self.setup_link = Some(SetupLink { hash: hash(token), expires });
    }

    pub(super) fn redeem_setup(&mut self, token: &str, address: &str, now: u64) -> ApiResult<()> {
        let is_valid = |link: &SetupLink| link.hash == hash(token) && now < link.expires;
        if !self.setup_link.as_ref().is_some_and(is_valid) {
            let detail = "this link has expired or was used or replaced: \
                          run `platbook console invite` on the server for a new one";
            return Err(ApiError::new(Code::NotFound, detail));
        }
        self.invite(address, Some(Role::Administrator))?;
        self.setup_link = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Admission {
        Admission { rules: vec!["@firm".parse().unwrap()], administrators: vec!["root@x".into()] }
    }

    /// `a@x` is an administrator, and has created the key `secret` for `b@firm`.
    fn roster() -> Roster {
        let mut roster = Roster::default();
        roster.invite("a@x", Some(Role::Administrator)).unwrap();
        let [id, name, owner, creator] = ["1", "BI", "b@firm", "a@x"].map(String::from);
        let purpose = Purpose::Sql;
        let key = Key { id, name, purpose, owner, creator, created: 5, is_private: false };
        roster.add_key(&settings(), "secret", key).unwrap();
        roster
    }

    fn erasure() -> Erasure {
        Erasure { since: 7, users: vec!["u".into()] }
    }

    #[test]
    fn a_removal_overrides_the_rules_and_a_new_invitation_revives_no_key_or_role() {
        for address in ["a@x", "b@firm"] {
            let mut roster = roster();
            assert!(roster.key(&settings(), "secret").is_some());
            roster.remove(address, erasure());
            assert_eq!(roster.role(&settings(), address), None);
            roster.invite(address, None).unwrap();
            assert_eq!(roster.role(&settings(), address), Some(Role::Member));
            assert!(roster.key(&settings(), "secret").is_none() && roster.erasures.is_empty());
        }
    }

    #[test]
    fn a_key_stops_working_when_the_settings_no_longer_admit_its_owner() {
        assert!(roster().key(&Admission::default(), "secret").is_none());
    }

    #[test]
    fn the_settings_of_the_replica_that_started_last_apply_even_after_a_restore() {
        let mut roster = Roster::default();
        roster.claim_admission(None, 1);
        assert!(roster == Roster::default());
        let first = roster.claim_admission(Some(&Admission::default()), 9);
        let mut restored = roster.clone();
        // The clock of the second replica is behind.
        let second = roster.claim_admission(Some(&settings()), 2);
        roster.renew_admission(&Admission::default(), first);
        restored.renew_admission(&settings(), second);
        assert!(restored == roster && roster.admission == Some(settings()));
        let end =
            r#""admission":{"rules":["@firm"],"administrators":["root@x"]},"admission_since":10}"#;
        assert!(serde_json::to_string(&roster).unwrap().ends_with(end));

        // The site becomes public while a private replica is still running.
        roster.claim_admission(None, 3);
        roster.renew_admission(&settings(), second);
        assert_eq!(roster.admission, None);
    }

    #[test]
    fn one_administrator_always_remains() {
        let mut roster = roster();
        roster.invite("a@x", None).unwrap();
        let may = |actor, address| roster.check_change(&settings(), actor, address).is_ok();
        assert!(may("a@x", "b@firm") && may("root@x", "a@x"));
        assert!(!may("a@x", "a@x") && !may("a@x", "root@x") && !may("b@firm", "a@x"));
    }

    #[test]
    fn only_the_newest_setup_link_works_and_only_once_within_a_day() {
        let mut roster = Roster::default();
        roster.offer_setup("old", 0);
        roster.offer_setup("new", 0);
        let mut works = |token, address, now| roster.redeem_setup(token, address, now).is_ok();
        assert!(!works("old", "a@x", 1) && !works("new", "a@x", SETUP_LINK_LIFETIME_MS));
        assert!(!works("new", "typo", 1) && works("new", "a@x", 1) && !works("new", "b@x", 1));
        assert_eq!(roster.administrators().collect::<Vec<_>>(), ["a@x"]);
    }

    #[test]
    fn the_settings_have_a_fixed_format() {
        let text = concat!(
            r#"{"members":{},"removed":[],"erasures":{},"keys":{},"setup_link":null,"site":{"#,
            r#""streets":{"tiles":"https://t/{z}/{x}/{y}","attribution":"T"},"photos":true},"#,
            r#""rent_table":"98103-1500--2400"}"#,
        );
        let roster: Roster = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&roster).unwrap(), text);
    }

    #[test]
    fn the_roster_has_a_fixed_format_without_secrets() {
        let mut roster = roster();
        roster.remove("c@firm", erasure());
        roster.offer_setup("secret", 0);
        let text = concat!(
            r#"{"members":{"a@x":{"role":"administrator"}},"removed":["c@firm"],"#,
            r#""erasures":{"c@firm":{"since":7,"users":["u"]}},"keys":{"HASH":{"id":"1","#,
            r#""name":"BI","purpose":"sql","owner":"b@firm","creator":"a@x","created":5,"#,
            r#""private":false}},"setup_link":{"hash":"HASH","expires":86400000}}"#,
        );
        let text = text.replace("HASH", "K7gNU3sdo-OL0wNhqoVWhr3g6s1xYv72ol_pe_Unols");
        assert_eq!(serde_json::to_string(&roster).unwrap(), text);
        assert!(serde_json::from_str::<Roster>(&text).unwrap() == roster);
    }

    #[test]
    fn a_key_of_release_0_5_0_works_without_the_grant_private() {
        let text = concat!(
            r#"{"members":{"a@x":{"role":"administrator"}},"removed":[],"erasures":{},"keys":{"#,
            r#""K7gNU3sdo-OL0wNhqoVWhr3g6s1xYv72ol_pe_Unols":{"id":"1","name":"BI","#,
            r#""purpose":"sql","owner":"b@firm","creator":"a@x","created":5}},"setup_link":null}"#,
        );
        let stored: Roster = serde_json::from_str(text).unwrap();
        assert!(stored == roster() && !stored.key(&settings(), "secret").unwrap().is_private);
    }
}
