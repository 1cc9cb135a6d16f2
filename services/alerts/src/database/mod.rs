//! The values that the stages exchange with their durable state, and the decisions that both back
//! ends make about them. The operations are in [`crate::backend`].

pub(crate) mod accounts;
pub(crate) mod codec;
pub(crate) mod digests;
mod error;
pub(crate) mod homes;
pub(crate) mod notifications;
pub(crate) mod outbox;
pub(crate) mod profiles;
pub(crate) mod recent_homes;
pub(crate) mod recipients;
pub(crate) mod records;
pub(crate) mod replicas;
pub(crate) mod searches;
pub(crate) mod suppressions;
pub(crate) mod transitions;

use serde::{Deserialize, Serialize};

pub(crate) use self::error::{Result, StateError};

/// The metadata key of the [`Position`].
pub(crate) const POSITION: &str = "position";

/// The metadata key of the position in the opportunity feed.
pub(crate) const OPPORTUNITY_CURSOR: &str = "opportunity_cursor";

/// The service's position in the change stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Position {
    /// The resume token, or `None` before the first commit.
    pub(crate) token: Option<String>,
}

/// The metadata key of the time at which the hold of alerts ends.
pub(crate) const HOLD: &str = "hold";
