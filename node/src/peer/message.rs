//! The message format of a link between two nodes.
//!
//! A link is one HTTP/2 stream whose request and response bodies are sequences of messages. A
//! message consists of its remaining length (u32 LE), kind (u8), channel (u64 LE), shard (u32 LE),
//! replica (u64 LE) and body. The caller chooses the channel ID, and responses echo it.

use bytes::{Buf, Bytes, BytesMut};
use platbook_protocol::{ReplicaId, ShardId};

use super::pieces::Pieces;

/// Maximum message size in bytes, enough for a batch of entries and its header.
pub(crate) const MESSAGE_BYTES_MAX: usize = 80 << 20;

const HEAD_BYTES: usize = 21;

/// The message type. The discriminants are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// Entries or a heartbeat, in order within the channel.
    Append = 1,
    /// The caller will send nothing more on the channel.
    Close = 2,
    /// A vote request.
    Vote = 3,
    /// A pre-vote request.
    PreVote = 4,
    /// A leadership transfer.
    Transfer = 5,
    /// A batch of leadership queries for any number of shards.
    Confirm = 6,
    /// The heartbeats of any number of quiet groups.
    Beats = 7,
    /// The response to a request.
    Answer = 16,
    /// The replica is absent or has stopped. This closes the channel.
    Refused = 17,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Kind> {
        [
            Kind::Append,
            Kind::Close,
            Kind::Vote,
            Kind::PreVote,
            Kind::Transfer,
            Kind::Confirm,
            Kind::Beats,
            Kind::Answer,
            Kind::Refused,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
    }
}

/// A received message. `body` refers to the buffers in which it arrived.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) channel: u64,
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    pub(crate) body: Pieces,
}

/// An outgoing message, whose body is the concatenation of `parts`.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub(crate) kind: Kind,
    pub(crate) channel: u64,
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    pub(crate) parts: Vec<Bytes>,
}

impl Outgoing {
    /// Writes the message. The header and small parts are copied into `gathered`; large parts are
    /// added to `chunks` without copying.
    pub(crate) fn write(self, gathered: &mut BytesMut, chunks: &mut Vec<Bytes>) {
        let len: usize = self.parts.iter().map(Bytes::len).sum();
        gathered.extend_from_slice(&((HEAD_BYTES + len) as u32).to_le_bytes());
        gathered.extend_from_slice(&[self.kind as u8]);
        gathered.extend_from_slice(&self.channel.to_le_bytes());
        gathered.extend_from_slice(&self.shard.0.to_le_bytes());
        gathered.extend_from_slice(&self.replica.0.to_le_bytes());
        for part in self.parts {
            if part.len() < PASS_ON_BYTES_MIN {
                gathered.extend_from_slice(&part);
            } else {
                chunks.push(gathered.split().freeze());
                chunks.push(part);
            }
        }
    }
}

/// Parts of at least this size are sent without copying.
const PASS_ON_BYTES_MIN: usize = 8 << 10;

/// A framing error in the bytes received from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    /// The length exceeds [`MESSAGE_BYTES_MAX`] or is too small for a header.
    #[error("message length is {bytes} bytes, expected {HEAD_BYTES} to {MESSAGE_BYTES_MAX}")]
    Length {
        /// The declared length.
        bytes: usize,
    },
    /// Unknown kind.
    #[error("message of unknown kind {found}")]
    Kind {
        /// Kind found.
        found: u8,
    },
}

/// Reassembles messages from the chunks of an HTTP body.
#[derive(Default)]
pub(crate) struct Reassembler {
    received: Pieces,
}

impl Reassembler {
    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.received.push(chunk);
    }

    /// Returns the next message if it has been received completely.
    pub(crate) fn next(&mut self) -> Result<Option<Message>, FrameError> {
        let Some(len) = self.received.peek::<4>() else { return Ok(None) };
        let len = u32::from_le_bytes(len) as usize;
        if !(HEAD_BYTES..=MESSAGE_BYTES_MAX).contains(&len) {
            return Err(FrameError::Length { bytes: len });
        }
        if self.received.len() < 4 + len {
            return Ok(None);
        }
        let whole = "the length was checked";
        let mut head = self.received.take(4 + HEAD_BYTES).expect(whole);
        head.advance(4);
        let found = head.get_u8();
        let kind = Kind::from_byte(found).ok_or(FrameError::Kind { found })?;
        let channel = head.get_u64_le();
        let shard = ShardId(head.get_u32_le());
        let replica = ReplicaId(head.get_u64_le());
        let body = self.received.split_to(len - HEAD_BYTES).expect(whole);
        Ok(Some(Message { kind, channel, shard, replica, body }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(messages: Vec<Outgoing>) -> Vec<u8> {
        let (mut gathered, mut chunks) = (BytesMut::new(), Vec::new());
        for message in messages {
            message.write(&mut gathered, &mut chunks);
        }
        chunks.push(gathered.freeze());
        chunks.concat()
    }

    fn outgoing(channel: u64, parts: Vec<Bytes>) -> Outgoing {
        let (shard, replica) = (ShardId(7), ReplicaId(9));
        Outgoing { kind: Kind::Append, channel, shard, replica, parts }
    }

    #[test]
    fn messages_round_trip_with_any_chunk_size() {
        let large = Bytes::from(vec![5; PASS_ON_BYTES_MIN + 1]);
        let bytes = written(vec![
            outgoing(1, vec![]),
            outgoing(2, vec![Bytes::from_static(b"ab"), large.clone(), Bytes::from_static(b"c")]),
        ]);
        for step in [1, 2, 3, 24, 25, 26, 1000, bytes.len()] {
            let mut reassembler = Reassembler::default();
            let mut found = Vec::new();
            for chunk in bytes.chunks(step) {
                reassembler.push(Bytes::copy_from_slice(chunk));
                while let Some(message) = reassembler.next().expect("bytes are well formed") {
                    found.push(message);
                }
            }
            assert_eq!(found.len(), 2, "step {step}");
            assert_eq!(found[0].channel, 1);
            assert_eq!(found[0].body.len(), 0);
            let body = found[1].body.clone().into_bytes();
            assert_eq!(body, [b"ab".as_slice(), &large, b"c"].concat());
            assert_eq!((found[1].shard, found[1].replica), (ShardId(7), ReplicaId(9)));
        }
    }

    #[test]
    fn invalid_frames_are_rejected_before_allocating() {
        let mut reassembler = Reassembler::default();
        reassembler.push(Bytes::from_static(b"GET / HTTP/1.1\r\n\r\n"));
        assert!(matches!(reassembler.next(), Err(FrameError::Length { .. })));
        let mut reassembler = Reassembler::default();
        reassembler.push(Bytes::from_static(&[21, 0, 0, 0, 99]));
        reassembler.push(Bytes::from_static(&[0; 20]));
        assert_eq!(reassembler.next().unwrap_err(), FrameError::Kind { found: 99 });
    }

    #[test]
    fn header_matches_the_wire_format() {
        let bytes = written(vec![outgoing(0x0102, vec![Bytes::from_static(b"!")])]);
        let expected = [
            [22, 0, 0, 0].as_slice(),
            &[1],
            &[2, 1, 0, 0, 0, 0, 0, 0],
            &[7, 0, 0, 0],
            &[9, 0, 0, 0, 0, 0, 0, 0],
            b"!",
        ];
        assert_eq!(bytes, expected.concat());
    }
}
