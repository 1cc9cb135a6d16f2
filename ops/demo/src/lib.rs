//! Simulates an MLS provider and computes the listings that the store must contain afterwards.
//!
//! Real [`sales`] are turned into [`messages`] and sent to the [`queue`]. The [`oracle`] derives
//! the expected listings without using the store's code, and [`answers`] compares them with the
//! router's responses. [`medians`] computes the expected price history.

pub mod answers;
mod args;
mod calendar;
mod chance;
mod listing;
mod market;
pub mod medians;
pub mod messages;
pub mod oracle;
mod plan;
mod present;
pub mod queue;
pub mod sales;
mod story;

pub use args::SalesArgs;
pub use calendar::timestamp;
pub use chance::Chance;
pub use market::Market;
pub use messages::Messages;
pub use oracle::Expected;
pub use queue::Queue;
pub use sales::Sales;

/// Returns the provider's wall-clock time, in milliseconds since the Unix epoch.
#[allow(clippy::disallowed_methods, reason = "the provider is outside the cluster")]
pub fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("the clock is past 1970").as_millis() as u64
}
