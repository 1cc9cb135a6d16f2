//! Stage 3: turns the notifications of a due search into an email.
//!
//! [`enqueue`] puts them into the outbox as a draft. When that is sent, [`select`] reads and
//! chooses its [`listings`], and [`compose`] renders it with one [`card`] for each.

pub(crate) mod attribution;
pub(crate) mod card;
pub(crate) mod compose;
pub(crate) mod enqueue;
mod gaps;
pub(crate) mod listings;
pub(crate) mod select;
