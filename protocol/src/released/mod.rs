//! Adapters between the store's types and those of earlier releases.
//!
//! A released type cannot gain a field, so earlier releases put new facts into existing fields.
//! Those forms remain in stored data, on the wire and in the public API. Only this module knows
//! them: the rules work on types that have a field for each fact, and that are free to change.

mod command;
mod group;
mod register;
pub(crate) mod write_key;
