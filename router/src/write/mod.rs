//! The write path, which takes each message from request bytes to a verdict.
//!
//! # Design
//!
//! A listing has a register, sharded by ID, that orders its messages, and a row, sharded by ZIP,
//! that holds its body. The router coordinates the two without a distributed transaction. It admits
//! the message to the register and then carries out the register's decision: write the new row,
//! erase any rows in previous ZIPs and settle the register. A shard that holds both the register
//! and the rows performs all steps in one command.
//!
//! [`prepare`] parses, minifies and compresses messages, using a dictionary from [`trainer`].
//! [`pending_write`] is the I/O-free state machine for one message. [`write_batch`] drives many of
//! them and groups their operations by shard, while [`batch_step`] keeps those groups large.
//! During a [`reload`], compression is deferred until a row must be written.
//! A conditional write that the register refuses goes to [`arbitration`].
//! [`recheck`] has the rows of a write examined if one of them may have defeated it.
//! [`tally`] and [`warned`] collect a request's results and warnings. Quarantine and suspect
//! operations need only one step ([`slot_op`]); [`lines`] splits quarantine requests.
//!
//! # Invariants
//!
//! - A message is acknowledged only after its row is written and any old rows are erased.
//! - A late message is acknowledged only after the shard of its ID has logged it for history.
//! - Every step is idempotent, so a router may crash at any point. A later delivery or the shard's
//!   sweeper completes the write. The register holds the body for that purpose unless the client
//!   has promised to resend it.
//! - Once a step may have taken effect, a failure is reported as an unknown outcome, never as a
//!   rejection.

pub(crate) mod arbitration;
pub(crate) mod batch_step;
mod delivery;
pub(crate) mod lines;
pub(crate) mod ordering;
pub(crate) mod pending_write;
pub(crate) mod prepare;
mod recheck;
pub(crate) mod rejections;
pub(crate) mod reload;
pub(crate) mod slot_op;
pub(crate) mod tally;
pub(crate) mod trainer;
mod training;
pub(crate) mod warned;
pub(crate) mod write_batch;

pub(crate) use delivery::{Delivery, Mode};
pub(crate) use pending_write::WriteResult;
