//! The bytes of the types in `command`. They never change, and no other module interprets them.
//!
//! Some meanings were added without bytes of their own, so decoding needs their context:
//! `MigrateRows` depends on the entry's level, and four outcomes on the operation that they answer.
//! A new meaning gets new bytes instead.

mod base;
pub(crate) mod entry;
pub(crate) mod operation;
pub(crate) mod outcome;
#[cfg(test)]
mod tests;

/// Removes the first `N` bytes from `rest`.
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (first, tail) = rest.split_first_chunk()?;
    *rest = tail;
    Some(*first)
}
