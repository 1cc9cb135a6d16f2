//! The suppression list: addresses that receive no email because they do not exist, or
//! because their owner complained.
//!
//! New entries are keyed by [`address::canonical`]. Earlier releases stored addresses as they were
//! reported, so lookups try both spellings.

use std::ops::Bound;

use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{SUPPRESSIONS, get, put};
use crate::database::Result;
use crate::database::suppressions::Suppression;
use crate::users::address;

pub(crate) fn add(write: &WriteTransaction, address: &str, reason: &str) -> Result<()> {
    put(&mut write.open_table(SUPPRESSIONS)?, &address::canonical(address), &reason)
}

/// Returns the reason if the address is suppressed.
pub(crate) fn reason(read: &ReadTransaction, address: &str) -> Result<Option<String>> {
    let table = read.open_table(SUPPRESSIONS)?;
    Ok(get(&table, address)?.or(get(&table, &address::canonical(address))?))
}

/// Returns up to `max` entries whose address sorts after `after`.
pub(crate) fn list(read: &ReadTransaction, after: &str, max: usize) -> Result<Vec<Suppression>> {
    let table = read.open_table(SUPPRESSIONS)?;
    let range: (Bound<&str>, Bound<&str>) = (Bound::Excluded(after), Bound::Unbounded);
    let mut page = Vec::new();
    for row in table.range(range)?.take(max) {
        let (address, reason) = row?;
        let reason = serde_json::from_slice(reason.value())?;
        page.push(Suppression { address: address.value().to_string(), reason });
    }
    Ok(page)
}

/// Removes an address from the list.
pub(crate) fn lift(write: &WriteTransaction, address: &str) -> Result<()> {
    let mut table = write.open_table(SUPPRESSIONS)?;
    table.remove(address)?;
    table.remove(address::canonical(address).as_str())?;
    Ok(())
}

/// Removes the entries whose reason contains `text`, and returns their count.
pub(crate) fn lift_by_reason(write: &WriteTransaction, text: &str) -> Result<u64> {
    let mut lifted = 0;
    write.open_table(SUPPRESSIONS)?.retain(|_, value| {
        let reason = serde_json::from_slice::<String>(value);
        let matches = reason.is_ok_and(|reason| reason.contains(text));
        lifted += u64::from(matches);
        !matches
    })?;
    Ok(lifted)
}
