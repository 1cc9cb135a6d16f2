//! The console's members and keys, as one document that the console defines. This service reads
//! the firm's table of rents and its members from it, and takes from it what a restore must not
//! revive.
//!
//! It is stored as an entry of a reserved user, so backups and migrations carry it.

use std::collections::{BTreeMap, BTreeSet};

use platbook_runtime::membership::{Admission, Member, Role, normalize};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// No request can name this user.
pub(crate) const HOLDER: &str = "platbook:members";
pub(crate) const ID: &str = "roster";
pub(crate) const BYTES_MAX: usize = 1 << 20;

/// The fields that decide about access.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Roster {
    members: BTreeMap<String, Member>,
    removed: BTreeSet<String>,
    /// By the hash of the secret.
    keys: Map<String, Value>,
    setup_link: Option<Value>,
    /// The settings of the console. A public site has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    admission: Option<Admission>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// The access that is left after a withdrawal. Field names are stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
pub(crate) struct Remaining {
    keys: BTreeSet<String>,
    administrators: BTreeSet<String>,
    removed: BTreeSet<String>,
}

impl Roster {
    pub(crate) fn parse(text: &str) -> serde_json::Result<Roster> {
        if text.is_empty() { Ok(Roster::default()) } else { serde_json::from_str(text) }
    }

    /// Returns whether [`Roster::may_receive`] depends on the account.
    pub(crate) fn is_private(&self) -> bool {
        self.admission.is_some()
    }

    /// Returns whether listings may be emailed to the address `to` for a user. `account` is the
    /// address of the user's account, which may have none.
    ///
    /// A user without an account has never signed in. A back end has saved that user's searches and
    /// answers for them, so they stop only if the address was removed.
    pub(crate) fn may_receive(&self, to: &str, account: Option<Option<&str>>) -> bool {
        let Some(admission) = &self.admission else { return true };
        let is_member = |address: &str| {
            admission.role(&self.members, &self.removed, &normalize(address)).is_some()
        };
        let is_removed = self.removed.contains(&normalize(to)) && !is_member(to);
        !is_removed && account.is_none_or(|email| email.is_some_and(is_member))
    }

    pub(crate) fn remaining(&self) -> Remaining {
        let administrators = self.members.iter().filter(|(_, it)| it.role == Role::Administrator);
        Remaining {
            keys: self.keys.keys().cloned().collect(),
            administrators: administrators.map(|(address, _)| address.clone()).collect(),
            removed: self.removed.clone(),
        }
    }

    fn restrict_to(&mut self, left: &Remaining) {
        self.keys.retain(|hash, _| left.keys.contains(hash));
        self.removed.extend(left.removed.iter().cloned());
        self.members.retain(|address, _| !left.removed.contains(address));
        for (address, member) in &mut self.members {
            if !left.administrators.contains(address) {
                member.role = Role::Member;
            }
        }
    }
}

/// Returns the access that is left if replacing the text `old` ends any. An unchanged text counts
/// too, because it repeats a request that may have missed the backup.
pub(crate) fn left_after(old: &str, new: &str) -> Option<Remaining> {
    let left = Roster::parse(new).ok()?.remaining();
    let before = Roster::parse(old).unwrap_or_default();
    let mut after = before.clone();
    after.restrict_to(&left);
    (old == new || after != before).then_some(left)
}

/// Returns the text that a restore stores instead of that of its backup, if they differ.
pub(crate) fn restored<'a>(
    text: &str,
    later: impl Iterator<Item = &'a Remaining>,
) -> Option<String> {
    // A text that is no roster admits nobody.
    let old = Roster::parse(text).ok()?;
    // The link that makes its holder an administrator may have been used or replaced since.
    let mut new = Roster { setup_link: None, ..old.clone() };
    later.for_each(|left| new.restrict_to(left));
    (new != old).then(|| serde_json::to_string(&new).expect("the keys of its maps are strings"))
}

/// Returns the firm's table of rents, as the value of the term `rent_table`.
pub(crate) fn rent_table(text: &str) -> String {
    #[derive(Deserialize)]
    struct Rents {
        rent_table: String,
    }
    serde_json::from_str(text).map(|rents: Rents| rents.rent_table).unwrap_or_default()
}

/// Identifies a text. A counter could repeat after a restore, and match a different text.
pub(crate) fn version(text: &str) -> String {
    if text.is_empty() { String::new() } else { blake3::hash(text.as_bytes()).to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_private_site_emails_only_members_and_the_users_of_back_ends() {
        let mut roster = json!({
            "members": {"guest@x": {"role": "member"}}, "removed": ["gone@firm", "root@x"],
            "admission": {"rules": ["@firm"], "administrators": ["root@x"]},
        });
        let private = Roster::parse(&roster.to_string()).unwrap();
        roster["admission"].take();
        let public = Roster::parse(&roster.to_string()).unwrap();
        for (to, account, expected) in [
            ("Ada@Firm", Some(Some("Ada@Firm")), true),
            ("guest@x", Some(Some("guest@x")), true),
            ("root@x", Some(Some("root@x")), true),
            ("ada@firm", Some(Some("outsider@x")), false),
            ("ada@firm", Some(None), false),
            ("client@x", None, true),
            ("Gone@firm", None, false),
        ] {
            assert_eq!(private.may_receive(to, account), expected, "{to} {account:?}");
            assert!(public.may_receive(to, account));
        }
    }

    #[test]
    fn only_a_change_that_ends_access_or_its_repetition_is_a_withdrawal() {
        let old = r#"{"members":{"a":{"role":"administrator"}},"removed":["b"],"keys":{"k":{}}}"#;
        for (from, to, expected) in [
            (r#""k":{}"#, "", true),
            ("administrator", "member", true),
            (r#"["b"]"#, r#"["b","c"]"#, true),
            ("keys", "keys", true),
            (r#"["b"]"#, "[]", false),
            (r#""k":{}"#, r#""k":{"private":false},"new":{}"#, false),
            (r#""keys""#, r#""setup_link":{},"keys""#, false),
        ] {
            assert_eq!(left_after(old, &old.replace(from, to)).is_some(), expected, "{to}");
        }
    }

    #[test]
    fn a_restore_takes_away_only_what_was_withdrawn() {
        let [administrator, member] = ["administrator", "member"].map(|it| json!({"role": it}));
        let old = json!({
            "members": {"a@x": administrator, "demoted@x": administrator, "gone@x": member},
            "removed": ["back@x"], "keys": {"kept": {"private": true}, "revoked": {}},
            "setup_link": {"hash": "h"}, "rent_table": "98103-1500",
        });
        let later = json!({
            "members": {"a@x": administrator, "demoted@x": member, "back@x": administrator},
            "removed": ["gone@x", "gone@firm"], "keys": {"kept": {}, "new": {}},
        });
        let left = Roster::parse(&later.to_string()).unwrap().remaining();
        let text = restored(&old.to_string(), [&left].into_iter()).unwrap();
        let expected = json!({
            "members": {"a@x": administrator, "demoted@x": member},
            "removed": ["back@x", "gone@firm", "gone@x"], "keys": {"kept": {"private": true}},
            "setup_link": null, "rent_table": "98103-1500",
        });
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
        assert_eq!(restored(&text, [&left].into_iter()), None);
    }
}
