//! The latest known profile of each listing, and the progress of the snapshot that fills them.

use serde::{Deserialize, Serialize};

use crate::model::profile::{self, Profile};

/// The metadata key of the [`Baseline`].
pub(crate) const KEY: &str = "baseline";

/// The progress of the snapshot. Field names are part of the stored format.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Baseline {
    /// Incremented when the profiles are discarded, so that a superseded snapshot cannot commit.
    pub(crate) epoch: u64,
    pub(crate) fingerprint: u64,
    pub(crate) token: Option<String>,
    pub(crate) is_complete: bool,
}

/// What happens to the stored profiles after a batch of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retention {
    Keep,
    /// They are discarded, and the background snapshot replaces them.
    RefillFromBaseline,
    /// They are discarded, and the stream itself continues with a snapshot.
    RefillFromStream,
}

impl Baseline {
    /// Returns the progress after all profiles were discarded.
    pub(crate) fn restart(&self, retention: Retention) -> Baseline {
        Baseline {
            epoch: self.epoch + 1,
            fingerprint: profile::fingerprint(),
            token: None,
            is_complete: retention == Retention::RefillFromStream,
        }
    }
}

/// A listing's revision and its profile at that revision.
pub(crate) type Stored = (u64, Profile);

/// Applies a new version or a removal to a stored profile. Returns the profile to store, if any,
/// or `None` if the same or a later revision is already stored.
pub(crate) fn successor(
    stored: Option<&Stored>,
    revision: u64,
    profile: Option<&Profile>,
) -> Option<Option<Stored>> {
    match stored {
        Some((latest, _)) if *latest >= revision => None,
        Some((_, old)) => Some(profile.map(|new| (revision, new.or_price_of(old)))),
        None => Some(profile.map(|new| (revision, new.clone()))),
    }
}
