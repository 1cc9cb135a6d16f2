//! What the executable needs from this library. It is not a stable interface.

pub use crate::program::main;
