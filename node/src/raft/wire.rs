//! Encodings of Raft messages and of the Raft state persisted in the log and the store.
//!
//! Entries are sent as log records: a header that lists them, followed by their payloads. Payloads
//! are sent by reference, and only small ones are copied on receipt.

use bincode::{Decode, Encode};
use bytes::{Bytes, BytesMut};
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use openraft::vote::RaftVote;
use openraft::{EntryPayload, RaftTypeConfig};
use platbook_engine::log::Record;
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::{NodeId, ReplicaId};

use super::acked::End;
use super::types::{self, Command, Entry, LogId, Membership, StoredMembership, Types, Vote};
use crate::peer::pieces::Pieces;

/// Record kinds. Persisted: never renumber.
const KIND_BLANK: u8 = 0;
const KIND_COMMAND: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

type LogIdBytes = Option<(u64, u64)>;

fn log_id_out(id: Option<&LogId>) -> LogIdBytes {
    id.map(types::parts)
}

fn log_id_in(id: LogIdBytes) -> Option<LogId> {
    id.map(|(term, index)| types::log_id(term, index))
}

#[derive(Encode, Decode)]
struct VoteBytes {
    term: u64,
    voted_for: ReplicaId,
    committed: bool,
}

impl From<&Vote> for VoteBytes {
    fn from(vote: &Vote) -> VoteBytes {
        let leader = vote.leader_id();
        VoteBytes { term: leader.term, voted_for: leader.voted_for, committed: vote.is_committed() }
    }
}

impl VoteBytes {
    fn vote(self) -> Vote {
        let leader_id = leader_id_std::LeaderId { term: self.term, voted_for: self.voted_for };
        Vote::from_leader_id(leader_id, self.committed)
    }
}

pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    codec::encode(&VoteBytes::from(vote)).into()
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
    codec::decode::<VoteBytes>(bytes).map(VoteBytes::vote)
}

#[derive(Encode, Decode)]
struct MembershipBytes {
    configs: Vec<Vec<ReplicaId>>,
    nodes: Vec<(ReplicaId, NodeId)>,
}

pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    let configs = membership.get_joint_config();
    let bytes = MembershipBytes {
        configs: configs.iter().map(|config| config.iter().copied().collect()).collect(),
        nodes: membership.nodes().map(|(id, node)| (*id, *node)).collect(),
    };
    codec::encode(&bytes).into()
}

pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership, CodecError> {
    let found: MembershipBytes = codec::decode(bytes)?;
    let configs = found.configs.into_iter().map(|c| c.into_iter().collect()).collect();
    let nodes: std::collections::BTreeMap<_, _> = found.nodes.into_iter().collect();
    Membership::new(configs, nodes).map_err(|e| CodecError::Malformed { reason: e.to_string() })
}

/// Decodes a stored membership and the ID of the entry that established it.
pub(crate) fn stored_membership(
    kept: Option<(LogIdBytes, Bytes)>,
) -> Result<StoredMembership, CodecError> {
    match kept {
        None => Ok(StoredMembership::default()),
        Some((at, bytes)) => Ok(StoredMembership::new(log_id_in(at), decode_membership(&bytes)?)),
    }
}

pub(crate) fn record_of(entry: Entry) -> Record {
    let (leader, index) = entry.log_id_parts();
    let (term, index) = (**leader, index);
    let (kind, payload) = match entry.payload {
        EntryPayload::Blank => (KIND_BLANK, Bytes::new()),
        EntryPayload::Normal(command) => (KIND_COMMAND, command.0),
        EntryPayload::Membership(membership) => (KIND_MEMBERSHIP, encode_membership(&membership)),
    };
    Record { term, index, kind, payload }
}

pub(crate) fn entry_of(record: Record) -> Result<Entry, CodecError> {
    let payload = match record.kind {
        KIND_BLANK => EntryPayload::Blank,
        KIND_COMMAND => EntryPayload::Normal(Command(record.payload)),
        KIND_MEMBERSHIP => EntryPayload::Membership(decode_membership(&record.payload)?),
        other => {
            return Err(CodecError::Malformed { reason: format!("unknown entry kind {other}") });
        }
    };
    Ok(<Types as RaftTypeConfig>::Entry::new(types::log_id(record.term, record.index), payload))
}

#[derive(Encode, Decode)]
struct AppendHead {
    vote: VoteBytes,
    prev: LogIdBytes,
    commit: LogIdBytes,
    /// The exclusive end of the entries that the follower acknowledged to this leader.
    acked: End,
    /// Term, index, kind and payload length of each entry.
    entries: Vec<(u64, u64, u8, u32)>,
}

/// The parts of an append message, to be written one after another.
pub(crate) fn encode_append(request: AppendEntriesRequest<Types>, acked: End) -> Vec<Bytes> {
    let records: Vec<Record> = request.entries.into_iter().map(record_of).collect();
    let head = AppendHead {
        vote: (&request.vote).into(),
        prev: log_id_out(request.prev_log_id.as_ref()),
        commit: log_id_out(request.leader_commit.as_ref()),
        acked,
        entries: records
            .iter()
            .map(|r| (r.term, r.index, r.kind, r.payload.len() as u32))
            .collect(),
    };
    let mut first = BytesMut::with_capacity(64 + records.len() * 12);
    let head = codec::encode(&head);
    first.extend_from_slice(&(head.len() as u32).to_le_bytes());
    first.extend_from_slice(&head);
    let payloads = records.into_iter().map(|r| r.payload).filter(|p| !p.is_empty());
    std::iter::once(first.freeze()).chain(payloads).collect()
}

/// A message's payloads are copied if they total at most this size. The log tail retains payloads,
/// and a small slice would pin the link's whole receive buffer, which mostly holds heartbeats.
/// Larger payloads arrive in separate buffers.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// Decodes an append request and the log end that the leader has seen this follower acknowledge.
pub(crate) fn decode_append(
    mut bytes: Pieces,
) -> Result<(AppendEntriesRequest<Types>, End), CodecError> {
    let cut = CodecError::Truncated { bytes: bytes.len() };
    let Some(len) = bytes.peek::<4>().map(u32::from_le_bytes) else { return Err(cut) };
    let Some(head) = bytes.take(4 + len as usize) else { return Err(cut) };
    let head: AppendHead = codec::decode(&head[4..])?;
    if bytes.len() <= COPIED_BYTES_MAX {
        bytes = Bytes::copy_from_slice(&bytes.into_bytes()).into();
    }
    let mut entries = Vec::with_capacity(head.entries.len().min(4096));
    for (term, index, kind, len) in head.entries {
        let Some(payload) = bytes.take(len as usize) else { return Err(cut) };
        entries.push(entry_of(Record { term, index, kind, payload })?);
    }
    if bytes.len() > 0 {
        return Err(CodecError::Trailing { bytes: bytes.len() });
    }
    let request = AppendEntriesRequest {
        vote: head.vote.vote(),
        prev_log_id: log_id_in(head.prev),
        entries,
        leader_commit: log_id_in(head.commit),
    };
    Ok((request, head.acked))
}

#[derive(Encode, Decode)]
enum AppendResponse {
    Matched(LogIdBytes),
    Conflict(LogIdBytes),
    HigherVote(VoteBytes),
}

pub(crate) fn encode_append_response(response: &AppendResult<Types>) -> Bytes {
    let response = match response {
        Ok(matched) => AppendResponse::Matched(log_id_out(matched.as_ref())),
        // Earlier releases cannot decode a hint. Without one, the leader bisects the log.
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            AppendResponse::Conflict(log_id_out(Some(log_id)))
        }
        Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote.into()),
    };
    codec::encode(&response).into()
}

pub(crate) fn decode_append_response(bytes: &[u8]) -> Result<AppendResult<Types>, CodecError> {
    match codec::decode::<AppendResponse>(bytes)? {
        AppendResponse::Matched(id) => Ok(Ok(log_id_in(id))),
        AppendResponse::Conflict(Some(id)) => {
            Ok(Err(AppendError::Conflict { log_id: types::log_id(id.0, id.1), hint: None }))
        }
        AppendResponse::Conflict(None) => {
            Err(CodecError::Malformed { reason: "conflict without a log id".into() })
        }
        AppendResponse::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.vote()))),
    }
}

#[derive(Encode, Decode)]
struct VoteRequestBytes {
    vote: VoteBytes,
    last: LogIdBytes,
    leadership_transfer: bool,
}

pub(crate) fn encode_vote_request(request: &VoteRequest<Types>) -> Bytes {
    let bytes = VoteRequestBytes {
        vote: (&request.vote).into(),
        last: log_id_out(request.last_log_id.as_ref()),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    };
    codec::encode(&bytes).into()
}

/// Decodes a request for the replica whose vote is `own`.
///
/// openraft wants to know which leader has handed over, but the message only says that one has. The
/// voter's own leader can stand in: a successor asks for the term after its predecessor's, and a
/// voter that follows any later leader has already voted in that term.
pub(crate) fn decode_vote_request(
    bytes: &[u8],
    own: Vote,
) -> Result<VoteRequest<Types>, CodecError> {
    let found: VoteRequestBytes = codec::decode(bytes)?;
    let mut request = VoteRequest::new(found.vote.vote(), log_id_in(found.last));
    request.leadership_transfer_from = found.leadership_transfer.then_some(own);
    Ok(request)
}

#[derive(Encode, Decode)]
struct VoteResponseBytes {
    vote: VoteBytes,
    granted: bool,
    last: LogIdBytes,
}

pub(crate) fn encode_vote_response(response: &VoteResponse<Types>) -> Bytes {
    let bytes = VoteResponseBytes {
        vote: (&response.vote).into(),
        granted: response.vote_granted,
        last: log_id_out(response.last_log_id.as_ref()),
    };
    codec::encode(&bytes).into()
}

pub(crate) fn decode_vote_response(bytes: &[u8]) -> Result<VoteResponse<Types>, CodecError> {
    let found: VoteResponseBytes = codec::decode(bytes)?;
    Ok(VoteResponse::new(found.vote.vote(), log_id_in(found.last), found.granted))
}

/// A leadership transfer request.
#[derive(Encode, Decode)]
struct HandoverBytes {
    vote: VoteBytes,
    to: ReplicaId,
    last: LogIdBytes,
}

pub(crate) fn encode_transfer(vote: &Vote, to: ReplicaId, last: Option<&LogId>) -> Bytes {
    codec::encode(&HandoverBytes { vote: vote.into(), to, last: log_id_out(last) }).into()
}

pub(crate) fn decode_transfer(
    bytes: &[u8],
) -> Result<(Vote, ReplicaId, Option<LogId>), CodecError> {
    let found: HandoverBytes = codec::decode(bytes)?;
    Ok((found.vote.vote(), found.to, log_id_in(found.last)))
}

#[derive(Encode, Decode)]
struct SnapshotHeadBytes {
    vote: VoteBytes,
    last: LogIdBytes,
    membership: Option<(LogIdBytes, Vec<u8>)>,
}

/// Encodes the header of a snapshot stream: the leader's vote and the snapshot metadata.
pub(crate) fn encode_snapshot_head(vote: &Vote, meta: &types::SnapshotMeta) -> Bytes {
    let membership = &meta.last_membership;
    let bytes = SnapshotHeadBytes {
        vote: vote.into(),
        last: log_id_out(meta.last_log_id.as_ref()),
        membership: Some((
            log_id_out(membership.log_id().as_ref()),
            encode_membership(membership.membership()).to_vec(),
        )),
    };
    codec::encode(&bytes).into()
}

pub(crate) fn decode_snapshot_head(
    bytes: &[u8],
) -> Result<(Vote, types::SnapshotMeta), CodecError> {
    let found: SnapshotHeadBytes = codec::decode(bytes)?;
    let kept = found.membership.map(|(at, bytes)| (at, Bytes::from(bytes)));
    let meta = types::SnapshotMeta {
        last_log_id: log_id_in(found.last),
        last_membership: stored_membership(kept)?,
    };
    Ok((found.vote.vote(), meta))
}

#[cfg(test)]
mod tests {
    use openraft::raft::ConflictHint;

    use super::*;

    #[test]
    fn a_handover_and_a_conflict_keep_the_bytes_of_earlier_releases() {
        let leader = Vote::new_committed(4, ReplicaId(1));
        let mut request = VoteRequest::new(Vote::new(5, ReplicaId(2)), Some(types::log_id(4, 9)));
        for (from, flag) in [(None, 0), (Some(leader), 1)] {
            request.leadership_transfer_from = from;
            // The codec's version, the vote, the last entry and the flag.
            let released = [1, 5, 2, 0, 1, 4, 9, flag];
            assert_eq!(encode_vote_request(&request), released[..]);
            assert_eq!(decode_vote_request(&released, leader), Ok(request.clone()));
        }
        let hint = Some(ConflictHint::new(vec![types::log_id(3, 7)]));
        let conflict = Err(AppendError::Conflict { log_id: types::log_id(4, 9), hint });
        // The codec's version, the variant and the entry.
        assert_eq!(encode_append_response(&conflict), [1, 1, 1, 4, 9][..]);
    }

    /// The log tail accounts only for payload bytes, so pinned buffers would far exceed its budget.
    #[test]
    fn a_small_payload_does_not_keep_the_links_buffer_in_memory() {
        for (bytes, is_copied) in [(40, true), (COPIED_BYTES_MAX + 1, false)] {
            let payload = Bytes::from(vec![7; bytes]);
            let sent = Record { term: 1, index: 1, kind: KIND_COMMAND, payload: payload.clone() };
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(1, ReplicaId(1)),
                prev_log_id: None,
                entries: vec![entry_of(sent).unwrap()],
                leader_commit: None,
            };
            let buffer = Bytes::from(encode_append(request, End::default()).concat());
            let (mut found, _) = decode_append(buffer.clone().into()).unwrap();
            let received = record_of(found.entries.remove(0)).payload;
            assert_eq!(received, payload);
            let is_inside = buffer.as_ptr_range().contains(&received.as_ptr());
            assert_eq!(is_inside, !is_copied, "{bytes} bytes");
        }
    }
}
