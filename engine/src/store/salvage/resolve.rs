//! Decides the state of a listing whose register and rows come from different moments. Performs no
//! I/O.
//!
//! The newest surviving body wins, unless the register records a later delete. The register is then
//! rewritten to describe that body, with timestamps below those of any lost message, so that
//! redelivery or reconciliation can still apply the message.

use platbook_protocol::register::{Register, Upsert, Version};
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

/// A surviving body: a live row, or the body held by the register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) zip: Zip,
    pub(super) revision: Revision,
    pub(super) digest: Digest,
}

/// The part of a listing that was lost. See [`SalvageReport`](super::SalvageReport).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Reverted,
    Missing,
    Unordered,
}

/// Settles `register`, and returns the only body to keep and the loss, if any.
pub(super) fn resolve(
    register: &mut Register,
    candidates: impl Iterator<Item = Candidate>,
) -> (Option<Candidate>, Option<Loss>) {
    register.settle(register.revision);
    let undeleted = candidates.filter(|candidate| candidate.revision > register.died);
    let Some(winner) = undeleted.max_by_key(|candidate| candidate.revision) else {
        if !register.alive {
            return (None, None);
        }
        // Forget the upsert, so that any version, such as one from a backup, can be loaded.
        register.alive = false;
        register.upsert = None;
        return (None, Some(Loss::Missing));
    };
    let Candidate { zip, revision, digest } = winner;
    let unknown = Version { modified: TimeMs(0), sent: TimeMs(0), digest, zoneless: false };
    let mut version = register.upsert.map_or(unknown, |upsert| upsert.version);
    let loss = if register.alive && version.digest == digest {
        None
    } else if register.alive && revision < register.revision {
        version.modified.0 = version.modified.0.saturating_sub(1);
        Some(Loss::Reverted)
    } else {
        // The row is newer than every message that the register knows.
        version.sent.0 = version.sent.0.saturating_add(1);
        register.delete = register.delete.filter(|_| register.alive);
        Some(Loss::Unordered)
    };
    register.upsert = Some(Upsert { version: Version { digest, ..version }, zip });
    register.alive = true;
    register.zip = Some(zip);
    register.revision = revision;
    (Some(winner), loss)
}
