//! Isolated tests of the register, row rules, `If-Match` and the coordinator.

mod coordination;
mod if_match;
mod join;
mod row;
mod universe;
