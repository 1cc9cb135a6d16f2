//! The router's HTTP API against nodes that run the real rules in memory.
//!
//! [`state`] is the cluster: registers and rows in maps, and [`feed`] its change streams. [`node`]
//! serves both under the protocol's paths, with the faults that a test injects. [`client`] sends
//! requests as users do.

mod changes;
mod client;
mod conditions;
mod faults;
mod feed;
mod framing;
mod memory;
mod node;
mod reads;
mod shapes;
mod state;
mod views;
mod writes;
