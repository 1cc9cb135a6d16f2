//! The suppression list: addresses that receive no email because they do not exist, or because
//! their owner complained.

use serde::Serialize;

/// A suppressed address and the server reply that caused the suppression.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Suppression {
    pub(crate) address: String,
    pub(crate) reason: String,
}
