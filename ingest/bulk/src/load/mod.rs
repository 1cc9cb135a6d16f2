//! `platbook load`: a resumable bulk load from files.
//!
//! [`read`] groups records into chunks, with the help of [`repeats`] where a key occurs again.
//! [`guard`] holds back the records that would damage the listings which [`stored`] has fetched,
//! and [`mod@run`] sends the rest, several [batches](batch) at a time. Batches finish in any order,
//! so the checkpoint in [`state`] covers only the finished prefix. [`dry_run`] takes the same steps
//! but sends nothing.
//!
//! The guard also keeps a [`tally`] of each listing's [`change`]. It stops an input that is
//! [`older`] than the store, and is reported with the [`absent`] offers as the [`outlook`]. It
//! also stops an input whose homes are stored under [`other_keys`]. If the operator asks for it,
//! each listing keeps its [`history`], and the absent offers are finally taken [`off_market`].
//!
//! [`survey`] records how the listing model interprets the first records. [`census`] counts what
//! all of them are, and [`coverage`] which fields they have. [`dropped`] names the columns that
//! stored listings lose.

mod absent;
mod args;
mod batch;
mod census;
mod change;
mod coverage;
mod dropped;
mod dry_run;
mod guard;
mod history;
mod off_market;
mod older;
mod other_keys;
mod outlook;
mod progress;
mod read;
mod repeats;
mod run;
mod send;
mod state;
mod stored;
mod survey;
mod tally;

pub use args::LoadArgs;
pub(crate) use args::time;
pub(crate) use batch::{Batch, winning};
pub(crate) use history::keep_histories;
pub(crate) use run::now;
pub use run::run;
pub(crate) use send::{Loaded, Sending, load_batch};
pub(crate) use stored::Stored;
