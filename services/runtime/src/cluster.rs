//! Detection of a replaced cluster.

use std::fmt;

use anyhow::Context;
use platbook_client::{Client, Token};
use platbook_protocol::token;

use crate::SinkError;

/// Identifies one history of changes. Resume tokens, sequence numbers and revisions are comparable
/// only within the same identity; a cluster restored from a backup has a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterIdentity {
    cluster: u128,
    incarnation: u64,
}

impl ClusterIdentity {
    /// Returns the identity of the cluster that issued `token`, or `None` if the token is invalid.
    pub fn of_token(token: &Token) -> Option<ClusterIdentity> {
        let token = decode_token(token)?;
        Some(ClusterIdentity { cluster: token.cluster.0, incarnation: token.incarnation })
    }

    /// Requests the identity of the cluster behind the router. Requires the `follow` permission.
    pub async fn fetch(client: &Client) -> Result<ClusterIdentity, SinkError> {
        let status = client.admin().cluster_status().await?;
        let cluster = u128::from_str_radix(&status.cluster, 16)
            .context("the response to GET /v1/cluster has no cluster id; check --router")
            .map_err(SinkError::Fatal)?;
        Ok(ClusterIdentity { cluster, incarnation: status.incarnation })
    }
}

/// Formats as `CLUSTER-INCARNATION`. Sinks store this text, so it must not change.
impl fmt::Display for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{}", self.cluster, self.incarnation)
    }
}

/// Decodes the per-shard positions of a resume token, ignoring the seal of a consumer group.
pub fn decode_token(token: &Token) -> Option<token::Token> {
    token::Token::decode(token.as_str().split('.').next()?).ok()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;
    use platbook_protocol::{Seq, ShardId};

    use super::*;

    #[test]
    fn plain_and_sealed_tokens_name_their_cluster() {
        let shards = [(ShardId(1), token::Position::Follow { seq: Seq(4) })].into();
        let token = token::Token { cluster: ClusterId(0xab), incarnation: 2, epoch: 1, shards };
        let plain = token.encode().unwrap();
        for text in [format!("{plain}.seal"), plain] {
            let identity = ClusterIdentity::of_token(&text.into()).unwrap();
            assert_eq!(identity.to_string(), "000000000000000000000000000000ab-2");
        }
        assert_eq!(ClusterIdentity::of_token(&"invalid".into()), None);
    }
}
