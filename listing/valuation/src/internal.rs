//! Items that only the comps service needs. They may change in any release.

pub use crate::backtest::test_served_models;
pub use crate::confidence::{Doubt, doubt, gross_adjustment, is_weak};
pub use crate::remarks::suspicion::{WordCounts, WordWeights};
pub use crate::remarks::vocabulary::Words;
pub use crate::repair::after_repair;
