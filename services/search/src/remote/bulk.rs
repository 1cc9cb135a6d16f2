//! Encodes bulk requests and classifies the result of each item.

use serde_json::{Value, json};

use super::suggest::add_samples;
use crate::document::Entry;
use crate::schema;

/// One encoded item of a bulk request.
pub(super) struct Operation {
    pub(super) id: String,
    version: u64,
    is_delete: bool,
    lines: String,
}

impl Operation {
    pub(super) fn of(entry: &Entry) -> Operation {
        let source = match entry {
            Entry::Put(document) => {
                let mut source = schema::json(document);
                add_samples(&document.id, &mut source);
                Some(source)
            }
            Entry::Remove { .. } => None,
        };
        Operation::new(entry.id().to_string(), entry.version(), source)
    }

    /// Returns the operation that removes all earlier versions of the same listing.
    pub(super) fn into_delete(self) -> Operation {
        Operation::new(self.id, self.version, None)
    }

    fn new(id: String, version: u64, source: Option<Value>) -> Operation {
        let target = json!({"_id": id, "version": version, "version_type": "external"});
        let lines = match &source {
            Some(source) => format!("{}\n{source}\n", json!({"index": target})),
            None => format!("{}\n", json!({"delete": target})),
        };
        Operation { id, version, is_delete: source.is_none(), lines }
    }

    /// Returns this operation's result from its entry in the response's `items`.
    pub(super) fn result<'a>(&self, item: &'a Value) -> &'a Value {
        &item[if self.is_delete { "delete" } else { "index" }]
    }
}

/// Builds the body of a request that is sent with `require_alias=true`.
///
/// The engine applies that option only to index operations, so a request that consists of versioned
/// deletes would still create a missing index. Such a request gets a final index operation with a
/// precondition that can never hold.
pub(super) fn body(operations: &[Operation]) -> String {
    let mut body: String = operations.iter().map(|operation| operation.lines.as_str()).collect();
    if operations.iter().all(|operation| operation.is_delete) {
        let guard = json!({"index": {"_id": "guard", "if_seq_no": 0, "if_primary_term": i64::MAX}});
        body += &format!("{guard}\n{{}}\n");
    }
    body
}

/// The result of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The index has this version or a later one.
    Applied,
    /// The content of the document cannot be indexed, so a retry would fail again.
    Unindexable,
    /// Any other failure, such as a write block, throttling or a closed index.
    Retry,
}

impl Outcome {
    pub(super) fn of(result: &Value) -> Outcome {
        let error = &result["error"];
        let is_too_long = error["caused_by"]["type"] == "max_bytes_length_exceeded_exception";
        match (result["status"].as_u64(), error["type"].as_str()) {
            (Some(200..=299 | 404), _) if error.is_null() => Outcome::Applied,
            (Some(409), Some("version_conflict_engine_exception")) => Outcome::Applied,
            (Some(400), Some("mapper_parsing_exception" | "document_parsing_exception")) => {
                Outcome::Unindexable
            }
            (Some(400), _) if is_too_long => Outcome::Unindexable,
            _ => Outcome::Retry,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_in_the_document_itself_are_permanent() {
        for (status, kind, expected) in [
            (409, "version_conflict_engine_exception", Outcome::Applied),
            (400, "mapper_parsing_exception", Outcome::Unindexable),
            (400, "index_closed_exception", Outcome::Retry),
            (400, "illegal_argument_exception", Outcome::Retry),
            (403, "cluster_block_exception", Outcome::Retry),
            (403, "security_exception", Outcome::Retry),
            (404, "index_not_found_exception", Outcome::Retry),
            (429, "rejected_execution_exception", Outcome::Retry),
            (503, "unavailable_shards_exception", Outcome::Retry),
        ] {
            let result = json!({"status": status, "error": {"type": kind}});
            assert_eq!(Outcome::of(&result), expected, "{kind}");
        }
        assert_eq!(Outcome::of(&json!({"status": 404, "result": "not_found"})), Outcome::Applied);
        assert_eq!(Outcome::of(&Value::Null), Outcome::Retry);
    }
}
