//! The tests of `platbook` that need no cluster. The others are in `chaos-tests/system`.

mod command;
