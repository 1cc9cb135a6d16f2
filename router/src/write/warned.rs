//! The warnings of a request, about fields that the store cannot interpret: counts and examples.

use platbook_parser::{Warning, WarningKind};
use serde_json::{Map, Value, json};

/// Maximum number of warnings listed individually per request.
const NAMED_MAX: usize = 100;

/// The warnings of one request.
#[derive(Debug, Default)]
pub(crate) struct WarningReport {
    counts: [u64; WarningKind::ALL.len()],
    named: Vec<(u64, Warning)>,
}

impl WarningReport {
    /// Adds the warnings about the listing in record `number`.
    pub(crate) fn note(&mut self, number: u64, warnings: Vec<Warning>) {
        for warning in warnings {
            self.counts[warning.kind as usize] += 1;
            if self.named.len() < NAMED_MAX {
                self.named.push((number, warning));
            }
        }
    }

    /// Adds two response fields: `warnings`, with a count per kind, and `warned`, with the first
    /// examples.
    pub(crate) fn add_to(mut self, response: &mut Map<String, Value>) {
        self.named.sort_by_key(|(number, _)| *number);
        let counts = WarningKind::ALL.iter().zip(self.counts);
        let counts: Map<String, Value> =
            counts.map(|(kind, count)| (kind.as_str().to_string(), count.into())).collect();
        let named = self.named.iter().map(|(number, warning)| {
            json!({
                "line": number, "code": warning.kind.as_str(), "detail": warning.to_string(),
            })
        });
        let named: Vec<Value> = named.collect();
        response.insert("warnings".to_string(), counts.into());
        response.insert("warned".to_string(), named.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_warnings_are_counted_and_the_first_are_listed() {
        let mut warned = WarningReport::default();
        let warning = |kind| Warning { kind, found: "7".to_string() };
        for number in (1..=200).rev() {
            warned.note(number, vec![warning(WarningKind::UnknownZip)]);
        }
        let mut response = Map::new();
        warned.add_to(&mut response);
        assert_eq!(response["warnings"]["unknown_zip"], 200);
        assert_eq!(response["warnings"]["unreadable_price"], 0);
        assert_eq!(response["warned"].as_array().map(Vec::len), Some(NAMED_MAX));
        assert_eq!(response["warned"][0]["code"], "unknown_zip");
    }
}
