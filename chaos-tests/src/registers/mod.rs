//! A workload in which clients concurrently write, delete and read a few shared listings.
//!
//! [`run`](mod@run) starts the clients and checks that their histories are linearizable. The
//! simulator uses the same classification of [writes](write_answer) and [reads](seen).

mod client;
pub mod run;

pub use client::{seen, write_answer};
pub use run::{HistoryCheck, Registers};
