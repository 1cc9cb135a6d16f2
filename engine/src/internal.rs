//! Items that other Platbook crates need. They are not a stable API.

pub use crate::follow::events::{Event, Events, FollowedReport, read_events};
pub use crate::store::agreement::{
    ComparisonPage, DueComparison, Expectation, comparison_page, due_comparison, expectation,
    tenures, unsettled_register,
};
pub use crate::store::capture::{Capture, RangeHash};
pub use crate::store::checkpoints::{checkpoint_names, checkpoint_of};
pub use crate::store::command_sum::{AppliedCommands, CommandSum, applied_commands};
pub use crate::store::contents::check::{Check, is_counted, is_intact, lose_slots_for_test};
pub use crate::store::contents::condemned::Condemned;
pub use crate::store::contents::doubt::{Doubt, doubt_of};
pub use crate::store::eras::eras_of;
pub use crate::store::headcount::{Headcount, headcount};
pub use crate::store::lists::{standing, suspects};
pub use crate::store::ordering_cache::{
    OrderingCacheUsage, limit_ordering_cache, ordering_cache_usage,
};
pub use crate::store::reply::Reply;
pub use crate::store::silent_loss::{
    count_rows_for_test, lose_registers_for_test, lose_zip_for_test, store_command_sum_for_test,
};
pub use crate::store::times::times_of;
pub use crate::store::usage::{SlotUsage, compact_all, compact_slots, slot_usage};
