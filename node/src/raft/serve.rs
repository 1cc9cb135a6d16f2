//! The server side of a link. Dispatches messages to Raft groups, in order within each channel.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use platbook_protocol::codec::{self, CodecError};
use tokio::sync::{Semaphore, mpsc};
use tracing::debug;

use super::beats::Beat;
use super::{RaftGroup, RaftGroups};
use crate::peer::message::{Kind, Message, Outgoing, Reassembler};
use crate::peer::pieces::Pieces;
use crate::peer::{Incoming as IncomingLink, confirm};
use crate::rejections::{Caller, RejectionKind, RejectionLog};

/// Maximum responses queued for one peer.
const RESPONSES_MAX: usize = 256;
/// Maximum appends queued per channel. Callers keep fewer than this in flight.
const APPENDS_MAX: usize = 64;
/// Maximum concurrent vote and leadership transfer requests per link.
const CALLS_MAX: usize = 256;

/// Serves a link in the background and returns the queue of responses.
pub(crate) fn serve(
    from: Caller,
    body: Incoming,
    groups: RaftGroups,
    rejections: RejectionLog,
    held: Option<IncomingLink>,
) -> mpsc::Receiver<Outgoing> {
    let (responses, queue) = mpsc::channel(RESPONSES_MAX);
    let session = Session {
        groups,
        responses,
        channels: HashMap::new(),
        calls: Arc::new(Semaphore::new(CALLS_MAX)),
    };
    tokio::spawn(async move {
        if let Err(error) = session.run(body).await {
            rejections.note(from, RejectionKind::Link, &error.to_string());
        }
        drop(held);
    });
    queue
}

struct Session {
    groups: RaftGroups,
    responses: mpsc::Sender<Outgoing>,
    channels: HashMap<u64, mpsc::Sender<Pieces>>,
    calls: Arc<Semaphore>,
}

impl Session {
    async fn run(
        mut self,
        mut body: Incoming,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut reassembler = Reassembler::default();
        while let Some(frame) = body.frame().await {
            let frame = match frame {
                Ok(frame) => frame,
                Err(error) => {
                    // The peer stopped or was disconnected. This is normal, and it will reconnect.
                    debug!(%error, "link ended");
                    return Ok(());
                }
            };
            if let Ok(chunk) = frame.into_data() {
                reassembler.push(chunk);
            }
            while let Some(message) = reassembler.next()? {
                self.on_message(message).await;
            }
        }
        Ok(())
    }

    async fn on_message(&mut self, message: Message) {
        match message.kind {
            Kind::Append => self.on_append(message).await,
            Kind::Close => drop(self.channels.remove(&message.channel)),
            Kind::Vote | Kind::PreVote | Kind::Transfer => self.on_call(message).await,
            Kind::Confirm => {
                let back = ReplySender { responses: self.responses.clone(), to: head_of(&message) };
                let response = confirmed(&self.groups, &message.body.into_bytes());
                back.send(response.map_err(|error| error.to_string())).await;
            }
            Kind::Beats => {
                let back = ReplySender { responses: self.responses.clone(), to: head_of(&message) };
                let response = codec::decode::<Vec<Beat>>(&message.body.into_bytes())
                    .map(|beats| codec::encode(&self.groups.on_beats(&beats)).into());
                back.send(response.map_err(|error| error.to_string())).await;
            }
            // Only the server side sends responses, so ignore these.
            Kind::Answer | Kind::Refused => {}
        }
    }

    async fn on_append(&mut self, mut message: Message) {
        let id = message.channel;
        if !self.channels.contains_key(&id) {
            let Some(group) = self.groups.get(message.shard, message.replica) else {
                return self.refuse(&message, "replica not found on this node").await;
            };
            let (appends, queue) = mpsc::channel(APPENDS_MAX);
            let back = ReplySender { responses: self.responses.clone(), to: head_of(&message) };
            tokio::spawn(async move { respond_to_appends(group, queue, back).await });
            self.channels.insert(id, appends);
        }
        let taken = self.channels[&id].try_send(std::mem::take(&mut message.body));
        if taken.is_err() {
            // The group has stopped serving this channel, for example after a log conflict.
            self.channels.remove(&id);
            self.refuse(&message, "channel is closed").await;
        }
    }

    async fn on_call(&mut self, message: Message) {
        let Some(group) = self.groups.get(message.shard, message.replica) else {
            return self.refuse(&message, "replica not found on this node").await;
        };
        let Ok(permit) = self.calls.clone().try_acquire_owned() else {
            return self.refuse(&message, "too many calls").await;
        };
        let back = ReplySender { responses: self.responses.clone(), to: head_of(&message) };
        tokio::spawn(async move {
            let body = message.body.into_bytes();
            let response = match message.kind {
                Kind::Vote => group.on_vote(&body).await,
                Kind::PreVote => group.on_pre_vote(&body).await,
                Kind::Transfer => group.on_transfer(&body).await,
                Kind::Append
                | Kind::Close
                | Kind::Confirm
                | Kind::Beats
                | Kind::Answer
                | Kind::Refused => {
                    unreachable!("only calls are handled here")
                }
            };
            back.send(response).await;
            drop(permit);
        });
    }

    async fn refuse(&self, message: &Message, reason: &'static str) {
        let back = ReplySender { responses: self.responses.clone(), to: head_of(message) };
        back.send(Err(reason.to_string())).await;
    }
}

/// Reports for each query whether the replica has not voted in a later term. A replica that is not
/// on this node does not confirm.
fn confirmed(groups: &RaftGroups, questions: &[u8]) -> Result<Bytes, CodecError> {
    let questions = confirm::decode(questions)?;
    let responses = questions.iter().map(|asked| {
        let voted = groups.voted_term(asked.shard, asked.replica);
        voted.is_some_and(|voted| voted <= asked.term)
    });
    Ok(codec::encode(&responses.collect::<Vec<bool>>()).into())
}

fn head_of(message: &Message) -> Outgoing {
    Outgoing {
        kind: Kind::Answer,
        channel: message.channel,
        shard: message.shard,
        replica: message.replica,
        parts: Vec::new(),
    }
}

/// Sends responses to the caller of one message or channel.
struct ReplySender {
    responses: mpsc::Sender<Outgoing>,
    to: Outgoing,
}

impl ReplySender {
    /// Sends a response, or a rejection that closes the channel. Ignores a disconnected caller.
    async fn send(&self, response: Result<Bytes, String>) {
        let mut message = self.to.clone();
        match response {
            Ok(body) => message.parts.push(body),
            Err(reason) => {
                message.kind = Kind::Refused;
                message.parts.push(reason.into());
            }
        }
        let _ = self.responses.send(message).await;
    }
}

async fn respond_to_appends(group: RaftGroup, queue: mpsc::Receiver<Pieces>, back: ReplySender) {
    let mut responses = std::pin::pin!(group.on_appends(queue));
    while let Some(response) = futures_util::StreamExt::next(&mut responses).await {
        let ends = response.is_err();
        back.send(response).await;
        if ends {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::{ReplicaId, ShardId};

    use super::*;
    use crate::peer::confirm::TermQuery;

    #[test]
    fn a_replica_that_is_not_here_confirms_nothing() {
        let question = TermQuery { shard: ShardId(1), replica: ReplicaId(2), term: u64::MAX };
        let responses =
            confirmed(&RaftGroups::default(), &codec::encode(&vec![question; 2])).unwrap();
        assert_eq!(codec::decode::<Vec<bool>>(&responses), Ok(vec![false, false]));
        assert!(confirmed(&RaftGroups::default(), b"?").is_err());
    }
}
