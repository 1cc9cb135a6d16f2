//! Tests of the change stream RPC, called as a router would call it.

use crate::harness::{Cluster, TIMEOUT};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use platbook_protocol::follow::{Follow, FollowMessage, FollowStart};
use platbook_protocol::history::calls::{EraStart, FollowEras, era_of_message};
use platbook_protocol::level::{LEVELS_HEADER, Levels};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::token::Position;
use platbook_protocol::{NodeId, Seq, ShardId, TimeMs, Zip, codec};
use tokio::net::TcpStream;

const ZIP: Zip = Zip::Code(*b"98103");

/// A change stream from one shard on one node.
struct Stream {
    body: Incoming,
    held: Vec<u8>,
}

impl Stream {
    /// Opens an unfiltered stream that starts at the first change.
    async fn open(cluster: &Cluster, node: NodeId, shard: ShardId) -> Stream {
        let tcp = TcpStream::connect(cluster.address(node)).await.expect("it listens");
        let shaken = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tcp));
        let (mut client, connection) = shaken.await.expect("it speaks HTTP/2");
        tokio::spawn(connection);
        let (from, zips) = (Position::Follow { seq: Seq(0) }, Vec::new());
        let (deadline_ms, is_live, with_bodies, slots) = (5_000, true, false, Default::default());
        let follow = Follow { shard, deadline_ms, from, zips, is_live, with_bodies, slots };
        let request = http::Request::post("http://node/rpc/follow-eras")
            .header(LEVELS_HEADER, Levels::SPOKEN.to_string())
            .body(Full::new(Bytes::from(codec::encode(&FollowEras { era: None, follow }))));
        let response = client.send_request(request.expect("a request")).await.expect("an answer");
        let mut stream = Stream { body: response.into_body(), held: Vec::new() };
        let start: Result<EraStart, RpcError> =
            codec::decode(&stream.next().await).expect("a start");
        assert!(matches!(start, Ok(EraStart::Found { start: FollowStart::Serving, .. })));
        stream
    }

    async fn next(&mut self) -> Vec<u8> {
        loop {
            if let Some((length, rest)) = self.held.split_first_chunk::<4>() {
                let bytes = u32::from_le_bytes(*length) as usize;
                if let Some(message) = rest.get(..bytes) {
                    let message = message.to_vec();
                    self.held.drain(..4 + bytes);
                    if era_of_message(&message).is_some() {
                        continue;
                    }
                    return message;
                }
            }
            let frame = self.body.frame().await.expect("it goes on").expect("it is whole");
            self.held.extend_from_slice(&frame.into_data().expect("nothing but data"));
        }
    }

    /// The resolved timestamp after the next change.
    async fn moment_behind_a_change(&mut self) -> Option<TimeMs> {
        let mut is_behind = false;
        loop {
            match codec::decode_borrowed::<FollowMessage<'_>>(&self.next().await)
                .expect("a message")
            {
                FollowMessage::Change { .. } => is_behind = true,
                FollowMessage::Resolved { at, .. } if is_behind => return at,
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_has_caught_up_gets_growing_timestamps_during_writes() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ready().await;
    let shard = cluster.shard_of(ZIP);
    let mut stream = Stream::open(&cluster, NodeId(1), shard).await;
    let mut moments = Vec::new();
    let followed = async {
        for number in 0.. {
            cluster.put(&format!("listing-{number}"), ZIP, b"{}").await;
            let moment = stream.moment_behind_a_change().await;
            if let Some(at) = moment.filter(|at| moments.last() != Some(at)) {
                moments.push(at);
            }
            if moments.len() == 3 {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, followed).await.expect("moments come while it is written");
    assert!(moments.is_sorted(), "{moments:?}");
    cluster.stop_all().await;
}
