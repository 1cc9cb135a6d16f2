//! Receives a snapshot into separate files, and passes it to the group once it is complete.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use platbook_engine::store::Installer;
use platbook_protocol::{ReplicaId, ShardId};
use platbook_server::blocking::blocking;
use tracing::{info, warn};

use super::service::{RpcResponse, bytes, text};
use crate::catch_up::room;
use crate::node::Node;
use crate::peer::snapshot::{Failure, Parts};
use crate::raft::RaftGroup;

/// The end of a transfer that did not fail.
enum Outcome {
    Installed { vote: Bytes },
    NoRoom { reason: String },
}

pub(super) async fn receive_snapshot(node: &Arc<Node>, request: Request<Incoming>) -> RpcResponse {
    let query = request.uri().query().unwrap_or_default().to_string();
    let number = |name: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|(found, _)| found == name).and_then(|(_, value)| value.parse::<u64>().ok())
    };
    let (Some(shard), Some(replica)) = (number("shard"), number("replica")) else {
        return text(StatusCode::BAD_REQUEST, "shard and replica are missing");
    };
    let group = u32::try_from(shard)
        .ok()
        .and_then(|shard| node.raft_groups().get(ShardId(shard), ReplicaId(replica)));
    let Some(group) = group else {
        return text(StatusCode::NOT_FOUND, "replica not found on this node");
    };
    let size = number("bytes").unwrap_or(0);
    match receive(node, &group, size, Parts::new(request.into_body())).await {
        Ok(Outcome::Installed { vote }) => {
            info!(shard, replica, "snapshot installed");
            bytes(StatusCode::OK, vote)
        }
        Ok(Outcome::NoRoom { reason }) => text(StatusCode::INSUFFICIENT_STORAGE, reason),
        Err(error) => {
            warn!(shard, replica, %error, "failed to install snapshot");
            text(StatusCode::UNPROCESSABLE_ENTITY, error.to_string())
        }
    }
}

async fn receive(
    node: &Arc<Node>,
    group: &RaftGroup,
    size: u64,
    mut parts: Parts,
) -> Result<Outcome, Failure> {
    let head = parts.next().await?.ok_or("the body is empty")?;
    group.on_snapshot_offered(&head)?;
    let reservation = match room::admit(node, group, size) {
        Ok(reservation) => reservation,
        Err(reason) => return Ok(Outcome::NoRoom { reason }),
    };
    let store = group.store().clone();
    let mut installer = blocking(move || store.install()).await??;
    let mut received = 0;
    while let Some(part) = parts.next().await? {
        received += part.len() as u64;
        if node.health().space().is_exhausted() {
            room::on_overflow(node, group, received);
            return Ok(Outcome::NoRoom { reason: "the receiver's disk is full".into() });
        }
        reservation.on_written(part.len() as u64);
        let (written, back): (Result<(), _>, Installer) =
            blocking(move || (installer.write(&part), installer)).await?;
        written?;
        installer = back;
    }
    // Raft treats a failed installation as fatal.
    installer.check_complete()?;
    Ok(Outcome::Installed { vote: group.on_snapshot(&head, installer).await? })
}
