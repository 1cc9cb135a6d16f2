//! Replaces the roster, and finds the accounts of its members.

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{ACCOUNTS, ENTRIES, Embedded, entries};
use crate::database::Result;
use crate::database::accounts::Account;
use crate::users::entry::Entry;
use crate::users::roster::{HOLDER, ID, version};

impl Embedded {
    pub(crate) async fn replace_roster(&self, replaces: String, new: Entry) -> Result<bool> {
        let replace = move |write: &WriteTransaction| {
            let old = write
                .open_table(ENTRIES)?
                .get((HOLDER, new.kind.name(), ID))?
                .map(|json| serde_json::from_slice::<Entry>(json.value()))
                .transpose()?;
            if version(old.as_ref().map_or("", |old| &old.text)) != replaces {
                return Ok(false);
            }
            entries::insert(write, HOLDER, &new).map(|()| true)
        };
        self.state.write(replace).await
    }

    pub(crate) async fn accounts(&self, email: Option<String>, max: usize) -> Result<Vec<Account>> {
        let list = move |read: &ReadTransaction| {
            let mut found = Vec::new();
            for row in read.open_table(ACCOUNTS)?.iter()? {
                if found.len() == max {
                    break;
                }
                let account: Account = serde_json::from_slice(row?.1.value())?;
                let own = account.email.as_deref().unwrap_or_default();
                if email.as_ref().is_none_or(|email| email.eq_ignore_ascii_case(own)) {
                    found.push(account);
                }
            }
            Ok(found)
        };
        self.state.read(list).await
    }
}
