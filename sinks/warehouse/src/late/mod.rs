//! Makes a listing's history independent of the order in which its messages arrived.
//!
//! Suppose that the prices A, B and C are sent in this order, and that B arrives last. The store
//! reports A and C as changes, and B as a late message.
//!
//! 1. The writer saves that [`Report`] in the inbox of the private [`Ledger`] table.
//! 2. A round [resolves](resolve()) it. It [replays](replay()) the listing's messages and finds
//!    that B needs a row in `listing_changes`. The message moves to the listing's [`Record`].
//! 3. The round of each ZIP in the record runs the same replay, and replaces the derived rows that
//!    differ.
//!
//! Rows are never updated. The history is a function of a listing's rows and its record, and both
//! only grow, so every step can be repeated. A record also links the ZIPs of a listing that has
//! moved, which lets its events continue in the new ZIP.

mod fact;
mod ledger;
mod record;
mod replay;
mod resolve;

pub(crate) use self::fact::{Action, Fact, facts, facts_by_id};
pub(crate) use self::ledger::{Ledger, Records, TABLE};
pub(crate) use self::record::{Record, Report};
pub(crate) use self::replay::{Step, replay};
pub(crate) use self::resolve::{Resolution, resolve};

/// The columns of `listing_changes` from which a [`Fact`] is read.
pub(crate) const FACT_COLUMNS: [&str; 11] = [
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
];
