//! Estimates the value of a home from comparable sales.
//!
//! 1. A hedonic regression over the [`Market`] prices the differences between two homes.
//! 2. The most similar nearby sales are adjusted to the subject and weighted by ordinary kriging.
//!    The home's own previous sale takes a fixed share of the weight.
//! 3. The market's recent out-of-time errors calibrate the interval and recentre the estimate.
//!
//! `blend` combines that estimate with an asking price, by weights that it fits to `repeats`.
//! `pricing` likewise learns closing prices and values after repair.
//! `index` measures a market's annual change with the same features. Between two fits, a service
//! edits its blocks, and repeats only the estimates whose `reach` includes a changed sale.
//!
//! The crate has no clock and does no I/O. A [`Model`] depends only on the set of sales before its
//! day, never on their order or on later sales. The subject is a [`Home`], which has no price.

#![deny(missing_docs)]

mod accuracy;
pub mod backtest;
pub mod blend;
pub mod block;
mod calibration;
mod candidates;
mod caveat;
mod cholesky;
pub mod condition;
pub mod confidence;
mod details;
mod estimate;
mod facts;
mod features;
mod hedonic;
mod home;
pub mod index;
pub mod kriging;
mod market;
pub mod model;
mod nearest;
mod normal;
pub mod pricing;
pub mod reach;
pub mod read;
pub mod remarks;
pub mod repair;
pub mod repeats;
#[cfg(test)]
mod tests;
mod unlocated;
mod view;
mod weights;
mod zips;

pub use accuracy::{Accuracy, FlagAccuracy};
pub use backtest::{backtest, multi_parcel_sales, zip_baseline};
pub use block::{Block, BlockId};
pub use candidates::Choice;
pub use caveat::{Caveat, Caveats};
pub use condition::Condition;
pub use details::Details;
pub use estimate::{
    Abstention, Basis, Comparable, Confidence, Estimate, Interval, Level, Relation,
};
pub use facts::Facts;
pub use home::{Home, HomeType, Identity, Sale};
pub use market::{Market, MarketId};
pub use model::Model;
pub use read::{Exclusion, can_be_bought, is_available, is_distressed};
pub use remarks::Remarks;
pub use zips::ZipIndex;

/// Identifies the method and its constants. Change it whenever estimates change.
pub const MODEL_VERSION: &str = "kriging-6";
