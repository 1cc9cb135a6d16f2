//! Requests to the store about its shards and about the warehouse's consumer group.

use std::time::Duration;

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use platbook_client::group::Group;
use platbook_client::{Client, Error, Event, Token, WriteError};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::problem::Code;
use platbook_protocol::status::{GroupShard, Progress, Slots};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId, Slot, SlotRange};
use platbook_runtime::SinkError;
use serde_json::json;

use crate::position::{TablePosition, decode};
use crate::progress;

/// How long after a member's crash its shards move to the other members.
const SESSION: Duration = Duration::from_secs(8);

/// The shard map of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    pub(crate) epoch: u64,
    pub(crate) shards: BTreeMap<u32, Shard>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shard {
    pub(crate) slots: SlotRange,
    /// The parent's last sequence number, if a split created this shard.
    pub(crate) split_at: Option<u64>,
    pub(crate) is_splitting: bool,
}

impl Topology {
    pub(crate) async fn read(client: &Client) -> Result<Topology, SinkError> {
        let status = client.admin().cluster_status().await?;
        let shards = status.shards.iter().filter_map(|shard| {
            let Slots { first, last } = shard.slots?;
            let parsed = Shard {
                slots: SlotRange { first: Slot(first), last: Slot(last) },
                split_at: shard.split_at(),
                is_splitting: shard.splitting,
            };
            Some((shard.id.0, parsed))
        });
        Ok(Topology { epoch: status.epoch, shards: shards.collect() })
    }

    pub(crate) fn split_at(&self, shard: u32) -> Option<u64> {
        self.shards.get(&shard)?.split_at
    }
}

/// A member's share of the maintenance. It maintains the ranges that start in its shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    pub(crate) slots: Vec<SlotRange>,
    /// Whether another member holds a shard too.
    pub(crate) has_peers: bool,
    /// The slots of every shard.
    pub(crate) shards: Vec<SlotRange>,
    /// The offsets of the whole group.
    pub(crate) offsets: BTreeMap<u32, Option<Offset>>,
    /// The age of its oldest unacknowledged change, rounded down, if that is known.
    pub(crate) lag_seconds: Option<u64>,
}

/// The group's acknowledged position in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Offset {
    seq: u64,
    pub(crate) is_in_snapshot: bool,
    /// The shard's latest sequence number.
    pub(crate) newest: u64,
}

/// The store, as seen by one member of the warehouse's group.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) client: Client,
    pub(crate) group_name: String,
    pub(crate) member: String,
}

impl Source {
    pub(crate) fn group(&self) -> Group {
        self.client
            .group(&self.group_name)
            .member(&self.member)
            .session(SESSION)
            .owned()
            .with_late()
    }

    pub(crate) async fn topology(&self) -> Result<Topology, SinkError> {
        Topology::read(&self.client).await
    }

    /// Returns this member's share of the maintenance.
    pub(crate) async fn share(&self) -> Result<Share, SinkError> {
        let status = self.group().status().await?.unwrap_or_default();
        let Topology { shards, .. } = self.topology().await?;
        let all = shards.iter().filter(|(id, _)| **id != ShardId::SYSTEM.0);
        let mut share =
            Share { shards: all.map(|(_, shard)| shard.slots).collect(), ..Share::default() };
        for member in &status.summary.members {
            for shard in member.shards.iter().filter_map(|id| shards.get(&id.0)) {
                if member.member == self.member {
                    share.slots.push(shard.slots);
                } else {
                    share.has_peers = true;
                }
            }
        }
        let lag_seconds = status.summary.lag_seconds;
        Ok(Share { offsets: offsets_of(status.shards), lag_seconds, ..share })
    }

    /// Returns the offset in each shard, or `None` for a shard that is unavailable. The map is
    /// empty if the group does not exist.
    pub(crate) async fn offsets(&self) -> Result<BTreeMap<u32, Option<Offset>>, SinkError> {
        let status = self.group().status().await?.unwrap_or_default();
        Ok(offsets_of(status.shards))
    }

    /// Returns whether the group has acknowledged changes that the table lacks. The table must have
    /// been read after `offsets`. Shards in a snapshot are checked when their first rows arrive.
    pub(crate) async fn is_ahead(
        &self,
        offsets: &BTreeMap<u32, Option<Offset>>,
        table: &TablePosition,
    ) -> Result<bool, SinkError> {
        let mut topology = Topology::default();
        if offsets.keys().any(|shard| table.is_unknown(*shard)) {
            topology = self.topology().await?;
        }
        Ok(offsets.iter().any(|(shard, offset)| {
            offset.is_some_and(|offset| {
                let start = Position::Follow { seq: Seq(offset.seq) };
                !offset.is_in_snapshot
                    && !table.continues_at(*shard, &start, topology.split_at(*shard))
            })
        }))
    }

    /// Returns the committed tokens that the group may not have acknowledged yet.
    ///
    /// The store refuses a connection that presents a token of a deleted group with the same name,
    /// so each token is tested by acknowledging it. That is safe, because it is committed.
    pub(crate) async fn resume_tokens(&self, table: &Snapshot) -> anyhow::Result<Vec<Token>> {
        let offsets = self.offsets().await?;
        let path = format!("/v1/groups/{}/ack", self.group_name);
        let mut tokens = Vec::new();
        for token in progress::tokens(table) {
            let is_ahead = decode(&token)?.shards.iter().any(|(shard, position)| {
                offsets.get(&shard.0).copied().flatten().is_some_and(|offset| {
                    (position.seq().0, true) > (offset.seq, !offset.is_in_snapshot)
                })
            });
            if !is_ahead {
                continue;
            }
            match self.client.admin().post_json(&path, &json!({"token": token})).await {
                Err(error) if is_one_of(&error, &[Code::AckPastDelivery, Code::TokenCluster]) => {}
                Err(error) if !is_one_of(&error, &[Code::StaleGeneration]) => {
                    return Err(error).context("cannot acknowledge the committed position");
                }
                _ => tokens.push(token),
            }
        }
        Ok(tokens)
    }

    /// Moves the group back to the table's position, or to a new snapshot if the store cannot
    /// resume from there.
    pub(crate) async fn rewind(&self, table: &TablePosition) -> Result<(), SinkError> {
        if let Some(token) = table.merged.as_ref().and_then(|token| token.encode().ok()) {
            let unusable = [Code::TokenTooOld, Code::TokenScope, Code::TokenFuture];
            match self.group().seek(&token, false).await {
                Ok(_) => return Ok(()),
                Err(error) if is_one_of(&error, &unusable) => {}
                // The router checks the permission first, so it has not validated the token.
                Err(error)
                    if is_one_of(&error, &[Code::Forbidden])
                        && !self.can_resume(&token, &unusable).await? => {}
                Err(error) => return Err(self.seek_error(error, &token)),
            }
        }
        self.restart_snapshot().await
    }

    /// Returns whether the store would accept `token` in a seek, by opening a stream at it.
    async fn can_resume(&self, token: &str, unusable: &[Code]) -> Result<bool, SinkError> {
        let changes = self.client.changes().from(Token::from(token)).without_bodies().until_now();
        match changes.follow().map_err(SinkError::fatal)?.try_next().await {
            Ok(first) => Ok(!matches!(first, Some(Event::StateBegin))),
            Err(Error::Refused(problem)) if unusable.iter().any(|code| problem.is(*code)) => {
                Ok(false)
            }
            Err(error) => Err(SinkError::transient(error)),
        }
    }

    pub(crate) async fn restart_snapshot(&self) -> Result<(), SinkError> {
        let result = self.group().seek("beginning", false).await;
        result.map(drop).map_err(|error| self.seek_error(error, "beginning"))
    }

    fn seek_error(&self, error: WriteError, to: &str) -> SinkError {
        SinkError::Transient(anyhow!(error).context(format!(
            "cannot rewind the consumer group; if this process does not own it, have an \
             operator run `platbook group seek {} --to {to}`",
            self.group_name
        )))
    }
}

fn offsets_of(shards: Vec<GroupShard>) -> BTreeMap<u32, Option<Offset>> {
    let offset =
        |Progress { seq, is_in_snapshot, newest, .. }| Offset { seq, is_in_snapshot, newest };
    shards.into_iter().map(|shard| (shard.shard.0, shard.progress.ok().map(offset))).collect()
}

fn is_one_of(error: &WriteError, codes: &[Code]) -> bool {
    error.problem().is_some_and(|problem| codes.iter().any(|code| problem.is(*code)))
}
