//! What users store: saved searches, addresses and private entries.

pub(crate) mod address;
pub(crate) mod entry;
pub(crate) mod keywords;
pub(crate) mod refinements;
pub(crate) mod roster;
pub(crate) mod saved;
pub(crate) mod strategy;
pub(crate) mod throttle;
