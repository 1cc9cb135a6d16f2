//! Handles vote requests and leadership transfers.

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use platbook_protocol::{NodeId, ReplicaId};

use super::group::RaftGroup;
use super::lease::PROMISED;
use super::types::Types;
use super::{quorum, wire};

impl RaftGroup {
    fn vote_request(&self, body: &[u8]) -> Result<VoteRequest<Types>, String> {
        let own = self.raft.metrics().borrow_watched().vote;
        wire::decode_vote_request(body, own).map_err(|e| e.to_string())
    }

    pub(crate) async fn on_vote(&self, body: &[u8]) -> Result<Bytes, String> {
        let request = self.vote_request(body)?;
        let is_handed_over = request.leadership_transfer_from.is_some();
        if !is_handed_over && (!self.lease.may_vote() || self.is_led_quietly()) {
            return Err(PROMISED.into());
        }
        let response = self.raft.vote(request).await.map_err(|e| e.to_string())?;
        // A leader's message may have arrived in the meantime. Withholding the response keeps the
        // promise, because the candidate cannot count a vote that it does not receive.
        if !is_handed_over && !self.lease.may_vote() {
            return Err(PROMISED.into());
        }
        Ok(wire::encode_vote_response(&response))
    }

    pub(crate) async fn on_pre_vote(&self, body: &[u8]) -> Result<Bytes, String> {
        let request = self.vote_request(body)?;
        if !self.lease.may_vote() || self.is_led_quietly() {
            return Err(PROMISED.into());
        }
        let response = self.raft.pre_vote(request).await.map_err(|e| e.to_string())?;
        Ok(wire::encode_vote_response(&response))
    }

    fn reaches_quorum(&self) -> bool {
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        let members = members.membership();
        let is_connected = |node: &NodeId| self.peers.link(*node).stands();
        let is_reached =
            |id: &ReplicaId| *id == self.replica || members.get_node(id).is_some_and(is_connected);
        quorum::has_majorities(members.get_joint_config(), is_reached)
    }

    pub(crate) async fn on_transfer(&self, body: &[u8]) -> Result<Bytes, String> {
        let (vote, to, last) = wire::decode_transfer(body).map_err(|e| e.to_string())?;
        if to == self.replica && !self.health.may_lead() {
            return Err("this node is currently ineligible for leadership".into());
        }
        // The campaign would fail, and its term would later depose whichever replica has won.
        if to == self.replica && !self.reaches_quorum() {
            return Err("this node cannot reach a majority of the shard's voters".into());
        }
        let request = TransferLeaderRequest::new(vote, to, last);
        match self.raft.handle_transfer_leader(request).await {
            Ok(Ok(())) => {
                self.liveness.contacts().release();
                if to == self.replica {
                    self.health.on_leadership_received();
                }
                Ok(Bytes::new())
            }
            Ok(Err(e)) => Err(e.to_string()),
            Err(e) => Err(e.to_string()),
        }
    }
}
