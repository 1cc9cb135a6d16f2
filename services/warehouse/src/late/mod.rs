//! Makes a listing's history independent of the order in which its messages were sent or arrived.
//!
//! Suppose that the prices A, B and C are sent in this order, and that B arrives last. The store
//! reports A and C as changes, and B as a late message.
//!
//! 1. The writer saves that [`Report`] in the inbox of the private [`Ledger`] table.
//! 2. A round [resolves](resolve()) it. It [replays](replay::replay) the listing's messages and
//!    finds that B needs a row in `listing_changes`. The message moves to the listing's [`Record`].
//! 3. The round of each ZIP in the record runs the same replay, and replaces the derived rows that
//!    differ.
//!
//! If B was also *sent* last, it loses that replay, and [`place`] puts it between A and C by its
//! modification time or sequence number.
//!
//! Rows are never updated. The history is a function of a listing's rows and its record, and both
//! only grow, so every step can be repeated. A record also links the ZIPs of a listing that has
//! moved, which lets its events continue in the new ZIP.

mod detour;
mod fact;
pub(crate) mod forgotten;
mod join;
mod ledger;
mod misdated;
mod numbers;
mod place;
mod record;
mod replay;
mod resolve;
mod unplaced;

pub(crate) use self::fact::{Action, Fact, facts, facts_by_id};
pub(crate) use self::join::{Lead, join, split_archive};
pub(crate) use self::ledger::{Ledger, Records, TABLE};
pub(crate) use self::record::{Record, Report};
pub(crate) use self::replay::{Step, modified};
pub(crate) use self::resolve::{Resolution, resolve};
pub(crate) use self::unplaced::{
    Span, joined, record_unordered, record_unplaced, unplaced_periods,
};

/// The columns of `listing_changes` from which a [`Fact`] is read.
pub(crate) const FACT_COLUMNS: [&str; 15] = [
    "zip",
    "id",
    "revision",
    "changed_at",
    "op",
    "reason",
    "moved_to",
    "digest",
    "modification_timestamp",
    "effective_at",
    "origin",
    "list_price",
    "standard_status",
    "visibility",
    "unparsed_address",
];
