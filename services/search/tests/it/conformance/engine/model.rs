//! A model of OpenSearch's index management and write semantics. Every query matches all public
//! documents.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Reply;

#[derive(Default)]
pub(super) struct Model {
    indexes: BTreeMap<String, Index>,
    snapshot: Index,
    /// The replication settings of an index template.
    replication: Value,
}

#[derive(Clone, Default)]
struct Index {
    metadata: Value,
    documents: BTreeMap<String, Value>,
    /// External versions, including those of deleted documents.
    versions: BTreeMap<String, u64>,
    sequence: u64,
    is_blocked: bool,
}

fn error(status: u16, kind: &str) -> Reply {
    (status, json!({"error": {"type": kind}}))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

impl Model {
    pub(super) fn execute(&mut self, method: &str, uri: &str, raw: &str) -> Reply {
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let path: Vec<&str> = path.split('/').skip(1).collect();
        let body: Value = raw.parse().unwrap_or_default();
        match (method, path.as_slice()) {
            (_, ["_search", "scroll"]) => {
                // The first page has had every document.
                return (200, json!({"hits": {"total": {"value": 0}, "hits": []}}));
            }
            (_, ["_snapshot", _] | [_, "_close"]) => {}
            (_, ["_snapshot", _, _]) => {
                self.snapshot = self.indexes[text(&body["indices"])].clone()
            }
            (_, ["_snapshot", _, _, "_restore"]) => {
                self.snapshot.metadata["settings"]["index"]["history"]["uuid"] = "restored".into();
                self.indexes.insert(text(&body["indices"]).to_string(), self.snapshot.clone());
            }
            (_, ["_index_template", _]) => {
                self.replication = body["template"]["settings"]["replication"].clone();
            }
            (_, ["_aliases"]) => self.update_aliases(body["actions"].as_array().unwrap()),
            (_, [target, "_bulk"]) => return self.bulk(target, query, raw),
            ("GET", [pattern]) if pattern.ends_with('*') => {
                let all = self.indexes.iter().map(|(name, index)| (name, index.metadata.clone()));
                return (200, all.collect());
            }
            ("PUT", [name]) if self.resolve(name).is_some() => {
                return error(400, "resource_already_exists_exception");
            }
            ("PUT", [name]) => self.create(name, body),
            ("DELETE", [name]) => drop(self.indexes.remove(*name)),
            (_, [name, rest @ ..]) => {
                if method == "PUT" && self.resolve(name).is_none() {
                    self.create(name, Value::Null);
                }
                return match self.resolve(name) {
                    Some(index) => index.execute(method, name, rest, query, body),
                    None => error(404, "index_not_found_exception"),
                };
            }
            _ => return error(400, "illegal_argument_exception"),
        }
        (200, json!({}))
    }

    fn create(&mut self, name: &str, mut metadata: Value) {
        metadata["settings"]["index"]["uuid"] = rand::random::<u64>().to_string().into();
        metadata["settings"]["index"]["replication"] = self.replication.clone();
        self.indexes.insert(name.to_string(), Index { metadata, ..Index::default() });
    }

    fn resolve(&mut self, target: &str) -> Option<&mut Index> {
        self.indexes.iter_mut().find_map(|(name, index)| {
            (name == target || index.metadata["aliases"].get(target).is_some()).then_some(index)
        })
    }

    fn update_aliases(&mut self, actions: &[Value]) {
        for (verb, action) in actions.iter().flat_map(|action| action.as_object().unwrap()) {
            let aliases = &mut self.resolve(text(&action["index"])).unwrap().metadata["aliases"];
            aliases[text(&action["alias"])] = json!({});
            if verb == "remove" {
                aliases.as_object_mut().unwrap().remove(text(&action["alias"]));
            }
        }
    }

    fn bulk(&mut self, target: &str, query: &str, body: &str) -> Reply {
        let requires_alias = query.contains("require_alias=true") && body.contains(r#"{"index":"#);
        if self.resolve(target).is_none() && !requires_alias {
            self.create(target, Value::Null);
        }
        let mut lines = body.lines().map(|line| line.parse::<Value>().unwrap());
        let mut items = Vec::new();
        while let Some(line) = lines.next() {
            let (verb, action) = line.as_object().unwrap().iter().next().unwrap();
            let source = if verb == "index" { lines.next() } else { None };
            let (status, mut result) = match self.resolve(target) {
                Some(index) => index.write(action, source),
                None => error(404, "index_not_found_exception"),
            };
            result["status"] = status.into();
            items.push(json!({verb: result}));
        }
        (200, json!({"items": items}))
    }
}

impl Index {
    fn execute(
        &mut self,
        method: &str,
        name: &str,
        path: &[&str],
        query: &str,
        body: Value,
    ) -> Reply {
        let reply = match (method, path) {
            (_, []) => json!({name: self.metadata}),
            (_, ["_refresh"]) => json!({}),
            (_, ["_count"]) => json!({"count": self.documents.len()}),
            (_, ["_settings"]) => {
                self.is_blocked = body["index.blocks.write"] == true;
                json!({})
            }
            (_, ["_stats", _]) => json!({"indices": {name: {"shards": {"0": [
                {"routing": {"primary": true}, "seq_no": {
                    "max_seq_no": self.sequence, "global_checkpoint": self.sequence,
                }},
            ]}}}}),
            (_, ["_search"]) => {
                let mut hits: Vec<_> = self.documents.keys().map(|id| self.get(id)).collect();
                if body["query"]["bool"]["filter"]["term"]["found"] == true {
                    hits.retain(|hit| hit["_source"]["found"] == true);
                }
                for (position, hit) in hits.iter_mut().enumerate() {
                    hit["sort"] = json!([0, position]);
                }
                json!({"hits": {"total": {"value": hits.len()}, "hits": hits}})
            }
            (_, ["_mget"]) => {
                let ids = body["ids"].as_array().unwrap();
                json!({"docs": ids.iter().map(|id| self.get(text(id))).collect::<Value>()})
            }
            ("GET", ["_doc", id]) if self.documents.contains_key(*id) => self.get(id),
            ("GET", ["_doc", id]) => return (404, self.get(id)),
            ("PUT", ["_doc", id]) if !self.meets(id, query) => {
                return error(409, "version_conflict_engine_exception");
            }
            ("PUT", ["_doc", id]) => return self.write(&json!({"_id": id}), Some(body)),
            ("DELETE", ["_doc", id]) => return self.write(&json!({"_id": id}), None),
            _ => return error(400, "illegal_argument_exception"),
        };
        (200, reply)
    }

    fn get(&self, id: &str) -> Value {
        let source = self.documents.get(id);
        json!({
            "_id": id, "found": source.is_some(), "_source": source,
            "_seq_no": self.versions.get(id), "_primary_term": 1,
        })
    }

    /// Evaluates the precondition of a write. A document's version stands in for its `_seq_no`.
    fn meets(&self, id: &str, query: &str) -> bool {
        let version = self.versions.get(id).filter(|_| self.documents.contains_key(id));
        match query.strip_prefix("if_seq_no=") {
            Some(rest) => version.is_some_and(|own| rest == format!("{own}&if_primary_term=1")),
            None => query != "op_type=create" || version.is_none(),
        }
    }

    fn write(&mut self, action: &Value, source: Option<Value>) -> Reply {
        let id = text(&action["_id"]).to_string();
        let known = self.versions.get(&id).copied().unwrap_or_default();
        let version = action["version"].as_u64().unwrap_or(known + 1);
        if self.is_blocked {
            return error(403, "cluster_block_exception");
        }
        if version <= known || action.get("if_primary_term").is_some() {
            return error(409, "version_conflict_engine_exception");
        }
        let city = source.as_ref().and_then(|source| source["city"].as_str());
        if city.is_some_and(|city| city.len() > 32_766) {
            let cause = json!({"type": "max_bytes_length_exceeded_exception"});
            return (400, json!({"error": {"caused_by": cause}}));
        }
        self.sequence += 1;
        self.versions.insert(id.clone(), version);
        if let Some(source) = source {
            self.documents.insert(id, source);
        } else if self.documents.remove(&id).is_none() {
            return (404, json!({"result": "not_found"}));
        }
        (200, json!({}))
    }
}
