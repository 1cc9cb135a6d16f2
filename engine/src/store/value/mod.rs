//! Encodings of stored values. Each starts with a version byte.

pub(super) mod effects;
pub(super) mod fences;
pub(super) mod group;
pub(super) mod journal;
pub(super) mod list;
pub(super) mod map;
pub(super) mod register;
pub(super) mod row;
pub(super) mod state;
pub(super) mod tally;
pub(super) mod unconfirmed;

pub use effects::{Change, Effects};
