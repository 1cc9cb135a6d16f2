//! Administrative operations on the quarantine, the suspects list, nodes and shards.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method};
use platbook_protocol::status::{ClusterStatus, GroupList, GroupSummary};
use platbook_protocol::{ListingId, NodeId, ReplicaId, ShardId, TimeMs};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::{Client, JSON, NDJSON, is_not_found};
use crate::error::{AttemptError, Error, UnknownOutcome, WriteError, source};
use crate::transport::{Call, escape};
use crate::zip::ZipListings;

/// A handle for administrative operations, returned by [`Client::admin`].
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) client: Client,
}

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Page {
    /// The entries as returned by the router.
    pub items: Vec<Value>,
    /// Cursor of the next page; `None` on the last.
    pub next: Option<String>,
}

/// A message to quarantine because it could not be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinePut {
    /// The queue's message id.
    pub message_id: String,
    /// Stable code of the reason.
    pub code: String,
    /// A human-readable description.
    pub detail: String,
    /// The body as received.
    pub body: Bytes,
    /// Message attributes, names and text values.
    pub attributes: Vec<(String, String)>,
    /// The time at which the queue received the original message.
    pub sent: TimeMs,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Admin {
        Admin { client }
    }

    /// Streams every listing in a shard from one snapshot. The result's resume token is the
    /// snapshot's position in the change stream.
    pub async fn export_shard(&self, shard: ShardId) -> Result<ZipListings, Error> {
        let call = Call::get(format!("/v1/export?shard={}", shard.0), NDJSON);
        Ok(ZipListings::new(self.client.transport.open(&call).await?))
    }

    /// Like `export_shard`, but starts at `cursor` (empty for the beginning) and interleaves the
    /// listings with cursors, which are lines that hold a JSON string.
    pub async fn export_shard_from(
        &self,
        shard: ShardId,
        cursor: &str,
    ) -> Result<ZipListings, Error> {
        let path = format!("/v1/export?shard={}&cursor={}", shard.0, escape(cursor));
        Ok(ZipListings::new(self.client.transport.open(&Call::get(path, NDJSON)).await?))
    }

    /// Returns a page of quarantined messages.
    pub async fn quarantine_list(&self, limit: u32, cursor: Option<&str>) -> Result<Page, Error> {
        self.page("/v1/quarantine", limit, cursor).await
    }

    /// Returns a quarantined message, or `None` if it does not exist.
    pub async fn quarantine_get(&self, message_id: &str) -> Result<Option<Value>, Error> {
        match self.client.read_json(quarantine_path(message_id)).await {
            Err(error) if is_not_found(&error) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Reapplies a quarantined message, optionally with a corrected `body`. The message keeps its
    /// original position in the listing's order.
    pub async fn quarantine_retry(
        &self,
        message_id: &str,
        body: Option<Bytes>,
    ) -> Result<Value, WriteError> {
        let path = format!("{}/retry", quarantine_path(message_id));
        let (headers, body) = (HeaderMap::new(), body.unwrap_or_default());
        let call = Call { method: Method::POST, path, headers, body };
        self.client.write_json(&self.client.with_preference(call)).await
    }

    /// Deletes a quarantined message.
    pub async fn quarantine_drop(&self, message_id: &str) -> Result<(), WriteError> {
        self.remove(quarantine_path(message_id)).await
    }

    /// Puts messages into the quarantine; on success all of them are durable. Safe to repeat: the
    /// message id is the key.
    pub async fn quarantine_put(&self, messages: &[QuarantinePut]) -> Result<(), WriteError> {
        let mut body = Vec::new();
        for message in messages {
            message.push_line(&mut body);
        }
        let headers = [(CONTENT_TYPE, NDJSON)].into_iter().collect();
        let (path, body) = ("/v1/quarantine".to_string(), body.into());
        let call = Call { method: Method::POST, path, headers, body };
        // A plain 200 could come from a proxy: only this body proves that the router accepted them.
        let Quarantined { quarantined } = self.client.write_json(&call).await?;
        if quarantined != messages.len() {
            let source = source(format!("{quarantined} of {} messages", messages.len()));
            return Err(UnknownOutcome::new(1, AttemptError::BadAnswer { source }).into());
        }
        Ok(())
    }

    /// Returns a page of the listing IDs that need review.
    pub async fn suspects(&self, limit: u32, cursor: Option<&str>) -> Result<Page, Error> {
        self.page("/v1/suspects", limit, cursor).await
    }

    /// Takes an id off the suspects list.
    pub async fn suspect_clear(&self, id: &ListingId) -> Result<(), WriteError> {
        self.remove(format!("/v1/suspects/{}", escape(id.as_str()))).await
    }

    /// Returns all consumer groups with their lag.
    pub async fn group_summaries(&self) -> Result<Vec<GroupSummary>, Error> {
        Ok(self.client.read_json::<GroupList>("/v1/groups".to_string()).await?.groups)
    }

    /// Like [`Admin::group_summaries`], but returns untyped JSON.
    pub async fn groups(&self) -> Result<Vec<Value>, Error> {
        #[derive(Deserialize)]
        struct Untyped {
            groups: Vec<Value>,
        }
        Ok(self.client.read_json::<Untyped>("/v1/groups".to_string()).await?.groups)
    }

    /// Returns the status of the cluster's nodes, zones, shards, leaders and replicas.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Error> {
        self.client.read_json("/v1/cluster".to_string()).await
    }

    /// Like [`Admin::cluster_status`], but hashes each replica's data. This reads all data.
    pub async fn cluster_status_with_hashes(&self) -> Result<ClusterStatus, Error> {
        self.client.read_json("/v1/cluster?hashes=true".to_string()).await
    }

    /// Like [`Admin::cluster_status_with_hashes`], but hashes only the replicas of `shard`.
    pub async fn cluster_status_with_hashes_of(
        &self,
        shard: ShardId,
    ) -> Result<ClusterStatus, Error> {
        self.client.read_json(format!("/v1/cluster?hashes=true&shard={shard}")).await
    }

    /// Like [`Admin::cluster_status`], but returns untyped JSON.
    pub async fn cluster(&self) -> Result<Value, Error> {
        self.client.read_json("/v1/cluster".to_string()).await
    }

    /// Like [`Admin::cluster`], but includes a hash of each replica's data. This reads all data.
    pub async fn cluster_with_hashes(&self) -> Result<Value, Error> {
        self.client.read_json("/v1/cluster?hashes=true".to_string()).await
    }

    /// Transfers the leadership of `shard` to the node `to`.
    pub async fn transfer_leader(&self, shard: ShardId, to: NodeId) -> Result<Value, WriteError> {
        let order = json!({"shard": shard, "to": to});
        self.post_json("/v1/cluster/transfer-leader", &order).await
    }

    /// Rebuilds `replica` of `shard` on the node `on`, under a new id.
    pub async fn replace_replica(
        &self,
        shard: ShardId,
        replica: ReplicaId,
        on: NodeId,
    ) -> Result<Value, WriteError> {
        let order = json!({"shard": shard, "replica": replica, "on": on});
        self.post_json("/v1/cluster/replace-replica", &order).await
    }

    /// Raises the cluster's format level once all nodes run the new release, and returns the level
    /// in effect. Nodes cannot be downgraded afterwards.
    pub async fn finish_upgrade(&self) -> Result<Value, WriteError> {
        self.post_json("/v1/cluster/finish-upgrade", &json!({})).await
    }

    /// Registers a new node that is reachable at `address` (`host:port`). Start its process after
    /// this call.
    pub async fn add_node(
        &self,
        node: NodeId,
        address: &str,
        zone: &str,
    ) -> Result<Value, WriteError> {
        let order = json!({"node": node, "address": address, "zone": zone});
        self.post_json("/v1/cluster/add-node", &order).await
    }

    /// Starts moving all replicas off a node. [`Admin::cluster`] reports the progress.
    pub async fn drain_node(&self, node: NodeId) -> Result<Value, WriteError> {
        self.post_json("/v1/cluster/drain", &json!({"node": node})).await
    }

    /// Cancels the draining of a node.
    pub async fn stop_draining(&self, node: NodeId) -> Result<Value, WriteError> {
        self.post_json("/v1/cluster/drain", &json!({"node": node, "stop": true})).await
    }

    /// Removes a node that no longer has any replicas.
    pub async fn remove_node(&self, node: NodeId) -> Result<Value, WriteError> {
        self.post_json("/v1/cluster/remove", &json!({"node": node})).await
    }

    /// Starts splitting half of `shard` into the shard `new`, whose ID must be the highest existing
    /// ID plus one. [`Admin::cluster`] reports when the split is complete.
    pub async fn split_shard(&self, shard: ShardId, new: ShardId) -> Result<Value, WriteError> {
        self.post_json("/v1/cluster/split", &json!({"shard": shard, "new": new})).await
    }

    /// Returns the running replica moves and up to `steps` planned ones.
    pub async fn plan(&self, steps: u32) -> Result<Value, Error> {
        self.client.read_json(format!("/v1/cluster/plan?steps={steps}")).await
    }

    /// Posts a JSON document to an administrative `path` that starts with `/v1/`. The request may
    /// be sent more than once.
    pub async fn post_json(&self, path: &str, document: &Value) -> Result<Value, WriteError> {
        let headers = [(CONTENT_TYPE, JSON)].into_iter().collect();
        let (path, body) = (path.to_string(), document.to_string().into());
        self.client.write_json(&Call { method: Method::POST, path, headers, body }).await
    }

    /// Deletes the resource at an administrative path.
    pub(crate) async fn remove(&self, path: String) -> Result<(), WriteError> {
        let (headers, body) = (HeaderMap::new(), Bytes::new());
        self.client.write_confirmed(&Call { method: Method::DELETE, path, headers, body }).await
    }

    async fn page(&self, path: &str, limit: u32, cursor: Option<&str>) -> Result<Page, Error> {
        let mut path = format!("{path}?limit={limit}");
        if let Some(cursor) = cursor {
            path.push_str(&format!("&cursor={}", escape(cursor)));
        }
        let response = self.client.transport.read(&Call::get(path, NDJSON)).await?;
        let lines = response.body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let items = lines
            .map(serde_json::from_slice)
            .collect::<Result<Vec<_>, _>>()
            .map_err(Error::bad_response)?;
        let next = response.headers.get("platbook-next").and_then(|v| v.to_str().ok());
        Ok(Page { items, next: next.map(ToString::to_string) })
    }
}

/// The response to `POST /v1/quarantine`.
#[derive(Deserialize)]
struct Quarantined {
    quarantined: usize,
}

fn quarantine_path(message_id: &str) -> String {
    format!("/v1/quarantine/{}", escape(message_id))
}

impl QuarantinePut {
    /// Appends this message as an NDJSON line. A body that is not UTF-8 is encoded as base64.
    pub(crate) fn push_line(&self, out: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Line<'a> {
            message_id: &'a str,
            code: &'a str,
            detail: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            body: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            body_base64: Option<String>,
            attributes: serde_json::Map<String, serde_json::Value>,
            sent: u64,
        }
        let text = std::str::from_utf8(&self.body).ok();
        let attributes = self.attributes.iter().map(|(k, v)| (k.clone(), v.as_str().into()));
        let line = Line {
            message_id: &self.message_id,
            code: &self.code,
            detail: &self.detail,
            body: text,
            body_base64: text.is_none().then(|| BASE64_STANDARD.encode(&self.body)),
            attributes: attributes.collect(),
            sent: self.sent.0,
        };
        serde_json::to_writer(&mut *out, &line).expect("strings and numbers always serialise");
        out.push(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_non_utf8_body_is_sent_as_base64() {
        let mut put = QuarantinePut {
            message_id: "m".into(),
            code: "bad_json".into(),
            detail: "d".into(),
            body: Bytes::from_static(b"\xff"),
            attributes: vec![("a".into(), "b".into())],
            sent: TimeMs(7),
        };
        let mut out = Vec::new();
        put.push_line(&mut out);
        put.body = Bytes::from_static(b"x\n");
        put.push_line(&mut out);
        assert_eq!(
            String::from_utf8(out).expect("text"),
            concat!(
                r#"{"message_id":"m","code":"bad_json","detail":"d","body_base64":"/w==","#,
                r#""attributes":{"a":"b"},"sent":7}"#,
                "\n",
                r#"{"message_id":"m","code":"bad_json","detail":"d","body":"x\n","#,
                r#""attributes":{"a":"b"},"sent":7}"#,
                "\n"
            )
        );
    }
}
