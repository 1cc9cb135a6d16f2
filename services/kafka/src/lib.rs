//! A bridge that mirrors the listings into a compacted Kafka topic.
//!
//! The bridge treats a change only as a notification: it reads the listing from the store and
//! publishes its current state. The last message of a key is therefore correct even when the two
//! halves of a move arrive out of order. Changes are acknowledged after their messages have been
//! committed, so a crash can duplicate messages but not lose them.
//!
//! Reads are linearizable, so revisions cannot decrease as long as each Kafka partition has one
//! writer at a time. Two mechanisms ensure that. The work is divided into parts that own disjoint
//! partitions (`layout`), and a process fences all earlier writers of its partitions with Kafka
//! transactions before it reads anything (`publisher`). A fenced process stands by (`peers`).

mod batch_limit;
mod bridge;
pub mod broker;
pub mod follow;
mod layout;
pub mod message;
mod peers;
mod position;
mod program;
mod publisher;
mod recent;
mod tail;
mod topic;
pub mod verify;

pub use program::main;
