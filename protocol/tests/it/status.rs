//! Statuses keep their JSON form, and require every field that a router always sends.

use platbook_protocol::status::{ClusterStatus, GroupStatus, Renewal};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Checks the round trip, and removes each field of the objects at `paths` in turn.
fn check<T: Serialize + DeserializeOwned>(full: &Value, paths: &[&str], optional: &str) {
    assert_eq!(json!(T::deserialize(full).unwrap()), *full);
    for path in paths {
        for field in full.pointer(path).unwrap().as_object().unwrap().keys() {
            let mut damaged = full.clone();
            let object = damaged.pointer_mut(path).unwrap().as_object_mut().unwrap();
            object.remove(field);
            object.insert("of_a_newer_router".to_string(), json!(1));
            let is_optional = optional.split(' ').any(|name| name == field);
            assert_eq!(T::deserialize(&damaged).is_ok(), is_optional, "{path}/{field}");
        }
    }
}

#[test]
fn a_cluster_status_may_lack_only_splits_and_moves() {
    let up = json!({
        "id": 1, "address": "a:1", "zone": "", "draining": false, "reachable": true,
        "clock_offset_ms": -3, "read_only": false, "fsyncs": 9, "scrubbed": null, "damage": null,
    });
    let down = json!({
        "id": 2, "address": "b:1", "zone": "", "draining": true, "reachable": false, "error": "x",
    });
    let running = json!({
        "replica": 1, "node": 1, "change": null, "role": "leader", "term": 2, "leader": 1,
        "last_log": 8, "applied": 7, "seq": "18446744073709551615", "fault": null,
        "content": {"applied": 7, "hash": "ab"},
    });
    let unknown = json!({"replica": 2, "node": 2, "change": "leaving", "role": "unknown"});
    let shard = json!({
        "id": 2, "slots": {"first": 0, "last": 9}, "leader": null, "available": false,
        "split_from": {"shard": 1, "seq": "4"}, "splitting": false, "replicas": [running, unknown],
    });
    let status = json!({
        "cluster": "ab", "incarnation": 1, "epoch": 3, "format": 8, "ordering": "clocked",
        "dictionary": 0, "health": "unavailable", "unavailable_shards": [2], "problems": ["x"],
        "nodes": [up, down], "shards": [shard],
    });
    check::<ClusterStatus>(
        &status,
        &["", "/nodes/0", "/nodes/1", "/shards/0", "/shards/0/replicas/0", "/shards/0/replicas/1"],
        "split_from change",
    );
}

#[test]
fn a_group_status_may_lack_only_its_owner() {
    let shard = json!({
        "shard": 1, "seq": "4", "newest": "9", "state": false, "lag": "5", "lag_seconds": 2,
        "overtaken": false, "moved": null,
    });
    let status = json!({
        "name": "g", "state": "reading", "owner": null, "generation": "7", "query": {"zip": ["1"]},
        "lease_hours": 1, "lease_bytes": null, "lag": null, "lag_seconds": null, "overtaken": 0,
        "members": [{"member": "a", "until": 5, "shards": [1, 2]}],
        "shards": [shard, {"shard": 2, "error": "timeout"}],
    });
    check::<GroupStatus>(&status, &["", "/members/0", "/shards/0", "/shards/1"], "owner");
    let renewal = json!({"member": "a", "generation": "7", "shards": [1], "session": 6});
    check::<Renewal>(&renewal, &[""], "");
}
