//! Batched leadership confirmation for linearizable reads.
//!
//! A deposed leader does not immediately know that it was replaced, so without a lease it must
//! contact a majority before serving a read. Standard Raft uses a heartbeat round per read and
//! shard. Here, one message per peer carries the queries of all shards, and the peer responds from
//! its replicas' stored votes without waking their Raft groups.

use std::time::Duration;

use bincode::{Decode, Encode};
use platbook_protocol::codec::{self, CodecError};
use platbook_protocol::{ReplicaId, ShardId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::debug;

use super::link::{Channel, Link, LinkError, response_of};
use super::message::Kind;

/// Maximum queued queries per peer. Further queries are dropped.
pub(super) const QUEUE_MAX: usize = 4096;
/// Maximum queries per message.
const QUESTIONS_MAX: usize = 1024;
/// Peers that respond within this time are queried first.
pub(crate) const PROMPT: Duration = Duration::from_millis(10);
/// Time after which a request is abandoned and its channel is reopened.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a replica to confirm that it has not voted in a term later than `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct TermQuery {
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    pub(crate) term: u64,
}

/// A query and the channel that receives the replica's ID if it confirms.
pub(crate) struct PendingQuery {
    pub(crate) question: TermQuery,
    pub(crate) yes: mpsc::Sender<ReplicaId>,
}

/// Sends queued queries to one peer until shutdown. One batch is in flight while the next
/// accumulates.
pub(super) async fn run(link: Link, mut queue: mpsc::Receiver<PendingQuery>) {
    let (mut asked, mut channel) = (Vec::new(), None);
    while queue.recv_many(&mut asked, QUESTIONS_MAX).await > 0 {
        let questions: Vec<TermQuery> = asked.iter().map(|asked| asked.question).collect();
        let began = Instant::now();
        let responses = ask(&link, &mut channel, &questions).await.unwrap_or_else(|error| {
            debug!(%error, "leadership not confirmed");
            Vec::new()
        });
        link.note_prompt(!responses.is_empty() && began.elapsed() <= PROMPT);
        // Dropping the sender without a message signals a negative result.
        for (PendingQuery { question, yes }, is_so) in asked.drain(..).zip(responses) {
            if is_so {
                // The reader drops the receiver once it has a quorum.
                let _ = yes.try_send(question.replica);
            }
        }
    }
}

async fn ask(
    link: &Link,
    open: &mut Option<Channel>,
    questions: &[TermQuery],
) -> Result<Vec<bool>, Box<dyn std::error::Error + Send + Sync>> {
    let mut channel = match open.take().filter(|channel| !channel.responses.is_closed()) {
        Some(channel) => channel,
        None => link.open(ShardId::SYSTEM, ReplicaId(0))?,
    };
    channel.sender.send(Kind::Confirm, vec![codec::encode(&questions).into()]).await?;
    let peer = link.peer();
    let response = tokio::time::timeout(TIMEOUT, channel.responses.recv()).await;
    let response = response.map_err(|_| LinkError::Timeout { peer, after: TIMEOUT })?;
    let responses = codec::decode(&response_of(response, peer)?)?;
    *open = Some(channel);
    Ok(responses)
}

/// Reads a message of [`Kind::Confirm`].
pub(crate) fn decode(questions: &[u8]) -> Result<Vec<TermQuery>, CodecError> {
    codec::decode(questions)
}
