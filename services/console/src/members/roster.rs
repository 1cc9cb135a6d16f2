//! The stored members, keys and settings, and every decision about them. Field names are stored,
//! addresses are normalized, and times are in Unix milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::rules::{Rule, is_address};
use crate::reply::ApiResult;
use crate::settings::SiteSettings;

const INVITED_MAX: usize = 1_000;
const KEYS_MAX: usize = 200;
const KEY_NAME_CHARS_MAX: usize = 80;
const SETUP_LINK_LIFETIME_MS: u64 = 24 * 3_600_000;

/// The values of `--members` and `--administrator`.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) rules: Vec<Rule>,
    pub(super) administrators: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Member,
    Administrator,
}

#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub(super) struct Member {
    pub(super) role: Role,
}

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
}

/// Secrets are random, so a fast hash suffices, and the time of a comparison reveals nothing.
fn hash(secret: &str) -> String {
    BASE64.encode(digest(&SHA256, secret.as_bytes()))
}

impl Roster {
    /// Returns `None` for a stranger.
    pub(super) fn role(&self, settings: &Settings, address: &str) -> Option<Role> {
        if settings.administrators.iter().any(|listed| listed == address) {
            return Some(Role::Administrator);
        }
        if self.removed.contains(address) {
            return None;
        }
        let is_admitted = settings.rules.iter().any(|rule| rule.admits(address));
        self.members.get(address).map(|member| member.role).or(is_admitted.then_some(Role::Member))
    }

    /// Returns the administrators other than those of the settings.
    pub(super) fn administrators(&self) -> impl Iterator<Item = &String> {
        let found = self.members.iter().filter(|(_, member)| member.role == Role::Administrator);
        found.map(|(address, _)| address)
    }

    pub(super) fn check_administrator(&self, settings: &Settings, actor: &str) -> ApiResult<()> {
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
        settings: &Settings,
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
    pub(super) fn is_usable(&self, settings: &Settings, key: &Key) -> bool {
        [&key.owner, &key.creator].iter().all(|holder| self.role(settings, holder).is_some())
    }

    pub(super) fn key(&self, settings: &Settings, secret: &str) -> Option<&Key> {
        self.keys.get(&hash(secret)).filter(|key| self.is_usable(settings, key))
    }

    pub(super) fn add_key(&mut self, settings: &Settings, secret: &str, key: Key) -> ApiResult<()> {
        self.check_administrator(settings, &key.creator)?;
        let length = key.name.chars().count();
        if !(1..=KEY_NAME_CHARS_MAX).contains(&length) || key.name.contains(char::is_control) {
            return Err(bad(format!("name: expected 1 to {KEY_NAME_CHARS_MAX} characters")));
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

    fn settings() -> Settings {
        Settings { rules: vec!["@firm".parse().unwrap()], administrators: vec!["root@x".into()] }
    }

    /// `a@x` is an administrator, and has created the key `secret` for `b@firm`.
    fn roster() -> Roster {
        let mut roster = Roster::default();
        roster.invite("a@x", Some(Role::Administrator)).unwrap();
        let [id, name, owner, creator] = ["1", "BI", "b@firm", "a@x"].map(String::from);
        let key = Key { id, name, purpose: Purpose::Sql, owner, creator, created: 5 };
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
        assert!(roster().key(&Settings::default(), "secret").is_none());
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
            r#""name":"BI","purpose":"sql","owner":"b@firm","creator":"a@x","created":5}},"#,
            r#""setup_link":{"hash":"HASH","expires":86400000}}"#,
        );
        let text = text.replace("HASH", "K7gNU3sdo-OL0wNhqoVWhr3g6s1xYv72ol_pe_Unols");
        assert_eq!(serde_json::to_string(&roster).unwrap(), text);
        assert!(serde_json::from_str::<Roster>(&text).unwrap() == roster);
    }
}
