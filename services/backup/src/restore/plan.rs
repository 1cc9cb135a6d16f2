//! Decides whether a restore may write to a cluster, and which files it reads.

use anyhow::{Context, bail, ensure};
use platbook_protocol::TimeMs;
use platbook_protocol::backup::{RestoreState, RestoreStatus};

use super::source::Source;
use crate::archive::shown;
use crate::partition::{self, Catalog, Selection};

/// What remains to be done.
pub(super) enum Plan<'a> {
    /// Write these files to the cluster.
    Load(Selection<'a>),
    /// The requested restore has finished already.
    Complete,
}

/// The command line of a restore.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) at: Option<TimeMs>,
    pub(super) resume: bool,
}

/// Compares the request with the cluster's state and the source that it has `recorded`.
pub(super) fn decide<'a>(
    catalog: &'a Catalog,
    request: Request,
    status: &RestoreStatus,
    recorded: Option<&str>,
) -> anyhow::Result<Plan<'a>> {
    let Request { at, resume } = request;
    match (status.state, recorded) {
        (RestoreState::Serving, Some(recorded)) if resume => {
            original_files(catalog, at, recorded, "was restored")?;
            Ok(Plan::Complete)
        }
        (RestoreState::Restoring, Some(recorded)) => {
            let selection = original_files(catalog, at, recorded, "is being restored")?;
            check_resume(status, resume)?;
            Ok(Plan::Load(selection))
        }
        (RestoreState::Restoring, None) => {
            let selection = partition::choose(catalog, at)?;
            check_resume(status, resume)?;
            // Refusing would discard the work of an earlier release, and no client uses this data.
            if status.has_listings {
                tracing::warn!(
                    "the cluster has no record of the interrupted restore's backup, because of its \
                     release or format level; --from and --at must be the same as before"
                );
            }
            Ok(Plan::Load(selection))
        }
        (RestoreState::Empty | RestoreState::Serving, _) => {
            let selection = partition::choose(catalog, at)?;
            check_new_target(status, resume)?;
            Ok(Plan::Load(selection))
        }
    }
}

fn check_resume(status: &RestoreStatus, resume: bool) -> anyhow::Result<()> {
    ensure!(
        resume || !status.has_listings,
        "the cluster has listings already: continue its restore with --resume"
    );
    Ok(())
}

/// Checks a cluster in which no restore is in progress. `--resume` is accepted for an empty one,
/// because the interruption may have come before the restore began.
fn check_new_target(status: &RestoreStatus, resume: bool) -> anyhow::Result<()> {
    if resume && status.token.is_some() {
        bail!(
            "cannot resume: the cluster's restore has finished, and it has no record of the backup \
             that was used; nothing was changed"
        );
    }
    if resume && status.state == RestoreState::Serving {
        bail!(
            "cannot resume: the cluster has listings and no restore is in progress; check \
             --router, or restore into an empty cluster"
        );
    }
    ensure!(
        !status.has_listings,
        "the cluster has listings already: restore into an empty cluster"
    );
    Ok(())
}

/// Returns the files of the recorded restore, if the request names the same backup and time.
pub(super) fn original_files<'a>(
    catalog: &'a Catalog,
    at: Option<TimeMs>,
    recorded: &str,
    state: &str,
) -> anyhow::Result<Selection<'a>> {
    let source = Source::parse(recorded).with_context(|| {
        format!("the cluster {state} by another program or a newer release; use that one")
    })?;
    let selection = source.find(catalog).with_context(|| {
        format!(
            "the cluster {state} from another backup, or from files that this one no longer has; \
             check --from and --router, or restore into an empty cluster"
        )
    })?;
    let flag = source.at.map_or("without --at".into(), |at| format!("with --at {}", shown(at)));
    ensure!(
        source.at == at,
        "the cluster {state} {flag}; use the same time, or restore into an empty cluster"
    );
    Ok(selection)
}
