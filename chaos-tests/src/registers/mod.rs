//! A workload in which clients concurrently write, delete and read a few shared listings.
//!
//! [`run`](mod@run) starts the clients and checks that their histories are linearizable. The
//! simulator uses the same classification of [writes](write_answer) and [reads](seen).

mod client;
pub mod run;

pub use client::{seen, write_answer};
pub use run::{HistoryCheck, Registers};

#[deprecated(note = "use `HistoryCheck`")]
#[doc(hidden)]
pub type Judgement = HistoryCheck;

#[deprecated(note = "use `write_answer`")]
#[doc(hidden)]
pub fn told<E>(response: &Result<crate::http::Answer, E>) -> crate::history::WriteAnswer {
    write_answer(response)
}
