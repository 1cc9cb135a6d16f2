//! Fuzz targets for the bytes that a node receives from a peer.

use bytes::Bytes;
use platbook_protocol::{ReplicaId, codec};

use crate::peer::confirm;
use crate::peer::message::{Kind, Reassembler};
use crate::raft::beats::Beat;
use crate::raft::{Vote, wire};

/// Reassembles and decodes the messages of a link. The first input byte sets the chunk size.
pub fn link(input: &[u8]) {
    let Some((step, rest)) = input.split_first() else { return };
    let mut reassembler = Reassembler::default();
    for chunk in rest.chunks(usize::from(*step).max(1)) {
        reassembler.push(Bytes::copy_from_slice(chunk));
        loop {
            match reassembler.next() {
                Ok(None) => break,
                Ok(Some(message)) => body(message.kind, message.body.into_bytes()),
                // The link is closed.
                Err(_) => return,
            }
        }
    }
}

/// Decodes one message body, whose kind is selected by the first input byte. This bypasses the
/// framing, which a fuzzer rarely gets right.
pub fn message(input: &[u8]) {
    let Some((kind, rest)) = input.split_first() else { return };
    let kinds = [
        Kind::Append,
        Kind::Vote,
        Kind::PreVote,
        Kind::Transfer,
        Kind::Answer,
        Kind::Confirm,
        Kind::Beats,
    ];
    let kind = kinds[usize::from(*kind) % kinds.len()];
    body(kind, Bytes::copy_from_slice(rest));
}

fn body(kind: Kind, bytes: Bytes) {
    match kind {
        Kind::Append => drop(wire::decode_append(bytes.into())),
        Kind::Vote | Kind::PreVote => {
            let own = Vote::new_committed(1, ReplicaId(1));
            if let Ok(request) = wire::decode_vote_request(&bytes, own) {
                // Integers have non-canonical encodings, so compare the re-encoded forms.
                let sent = wire::encode_vote_request(&request);
                let again =
                    wire::decode_vote_request(&sent, own).expect("the value was just decoded");
                assert_eq!(wire::encode_vote_request(&again), sent, "round trip changed the vote");
            }
        }
        Kind::Transfer => drop(wire::decode_transfer(&bytes)),
        Kind::Confirm => drop(confirm::decode(&bytes)),
        Kind::Beats => drop(codec::decode::<Vec<Beat>>(&bytes)),
        Kind::Answer => {
            drop(wire::decode_append_response(&bytes));
            drop(wire::decode_vote_response(&bytes));
            drop(wire::decode_snapshot_head(&bytes));
            drop(wire::decode_membership(&bytes));
        }
        Kind::Close | Kind::Refused => {}
    }
}
