//! Decides whether a cluster may write to a location, and which series it may continue.
//!
//! A new series becomes the default for a restore, so it must not hide changes that only the backup
//! still has. Another cluster is therefore refused, as is one whose disks went back in time. But a
//! store also starts a new incarnation after it has repaired a replica, without losing a write. The
//! eras in the backup's last tokens tell the two apart.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use platbook_client::changes::Filter;
use platbook_client::{Client, Error, Token};
use platbook_protocol::history::marks::{marks_of, with_marks};
use platbook_protocol::problem::Code;
use platbook_protocol::token::Position;
use platbook_runtime::{ClusterIdentity, Gap, SinkError, decode_token, retry};

use crate::archive::{Archive, Series, newest};
use crate::name::Name;
use crate::writer::{Job, OTHER_CLUSTER};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the cluster's identity, and fails if the location has changes that the cluster lacks. A
/// new series has no resume token for the store to reject, so it needs this check.
pub(crate) async fn identify(job: &Job) -> anyhow::Result<ClusterIdentity> {
    let cluster = retry(&job.monitor, &job.stop, || ClusterIdentity::fetch(&job.client)).await?;
    let mut earlier = Vec::new();
    for partition in job.root.partitions().await? {
        let archive = job.root.partition(partition);
        for last in ends(&archive.series().await?) {
            let token = archive.trailer(&last).await?.token.into();
            // The writer of that file has already made this check.
            if ClusterIdentity::of_token(&token) == Some(cluster) {
                return Ok(cluster);
            }
            earlier.push(token);
        }
    }
    for token in &earlier {
        if !retry(&job.monitor, &job.stop, || is_in_history(&job.client, token)).await? {
            job.monitor.record_gap(Gap::ClusterReplaced);
            bail!(OTHER_CLUSTER);
        }
    }
    if !earlier.is_empty() {
        job.monitor.record_gap(Gap::Expired);
    }
    Ok(cluster)
}

/// Omits the series of earlier incarnations, which may have been read from a damaged replica.
pub(crate) async fn own_series(
    archive: &Archive,
    mut series: BTreeMap<u32, Series>,
    cluster: ClusterIdentity,
) -> anyhow::Result<BTreeMap<u32, Series>> {
    for last in ends(&series) {
        if ClusterIdentity::of_token(&archive.trailer(&last).await?.token.into()) != Some(cluster) {
            return Ok(series.split_off(&(last.series + 1)));
        }
    }
    Ok(series)
}

/// Returns the last files of the latest series and of the one that a restore would read.
fn ends(series: &BTreeMap<u32, Series>) -> Vec<Name> {
    let both = series.values().next_back().into_iter().chain(newest(series));
    let mut ends: Vec<Name> = both.filter_map(Series::last).collect();
    ends.dedup();
    ends
}

/// Returns whether the store proves that it has every change up to a token of an earlier
/// incarnation, by accepting the same positions and eras in the current one.
async fn is_in_history(client: &Client, token: &Token) -> Result<bool, SinkError> {
    let status = client.admin().cluster_status().await?;
    let marks = marks_of(token.as_str()).unwrap_or_default();
    let Some(mut token) = decode_token(token) else { return Ok(false) };
    // An even incarnation is a restore in progress. A position without an era is not checked.
    let is_provable = status.cluster == format!("{:032x}", token.cluster.0)
        && status.incarnation > token.incarnation
        && !status.incarnation.is_multiple_of(2)
        && token.shards.keys().all(|shard| marks.contains_key(shard));
    if !is_provable {
        return Ok(false);
    }
    token.incarnation = status.incarnation;
    // Shards that were split off later hold nothing that the token covers.
    token.epoch = status.epoch;
    token.shards.values_mut().for_each(|at| *at = Position::Follow { seq: at.seq() });
    let filter = token.shards.keys().copied().fold(Filter::new(), Filter::shard);
    let start = Token::from(with_marks(token.encode().map_err(SinkError::fatal)?, &marks));
    let request = client.changes().filter(filter).from(start).without_bodies().until_now();
    match request.give_up_after(TIMEOUT).follow().map_err(SinkError::fatal)?.try_next().await {
        Ok(_) => Ok(true),
        Err(error) if error.retryable() => Err(error.into()),
        // The eras are checked before the retention.
        Err(Error::Refused(problem)) => Ok(problem.is(Code::TokenTooOld)),
        Err(error) => Err(error.into()),
    }
}
