//! Finds the listing that a quarantined message is about.
//!
//! Most such messages do not parse, so the ID is also searched for in the text. The result is a
//! hint for administrators and tells `forget` which messages to erase, but never decides a write.

use platbook_protocol::ListingId;
use serde_json::Value;

use crate::message::{Parsed, Parser};
use crate::model::names;

/// Returns the ID of the listing that `message` names, if it can be read.
pub fn listing_of(parser: &Parser, message: &[u8]) -> Option<ListingId> {
    match parser.message(message) {
        Ok(Parsed::Upsert(listing)) => Some(listing.id),
        Ok(Parsed::Delete { id, .. }) => Some(id),
        Ok(Parsed::Pointer { .. }) => None,
        Err(_) => {
            let inner = parser.notification(message).map(|(inner, _)| inner);
            let text = inner.unwrap_or_else(|| String::from_utf8_lossy(message));
            // Further inside, `id` is more likely to belong to a photo or an agent.
            let top_level = || text.split('{').nth(1);
            field(&text, parser.id_name()).or_else(|| field(top_level()?, "id"))
        }
    }
}

/// Reads the first field called `name`, however damaged the JSON around it is.
fn field(text: &str, name: &str) -> Option<ListingId> {
    let mut rest = text;
    let value = loop {
        let (quoted, after) = rest.split_once('"')?;
        match after.trim_start().strip_prefix(':') {
            Some(value) if names::same(quoted, name) => break value,
            _ => rest = after,
        }
    };
    let mut values = serde_json::Deserializer::from_str(value).into_iter::<Value>();
    match values.next()?.ok()? {
        Value::String(id) => id.parse().ok(),
        // A number at the very end may have lost digits.
        Value::Number(id) if values.byte_offset() < value.len() => {
            id.as_u64()?.to_string().parse().ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_found_in_valid_and_damaged_messages() {
        for (message, expected) in [
            (r#"{"op":"delete","id":"A1"}"#, Some("A1")),
            (r#"{"op":"merge","id":"A1"}"#, Some("A1")),
            (r#"{"id":"other","ListingKey" : "A\u0031","ListPrice":"#, Some("A1")),
            (r#"{"listing":{"listing_key":17,"#, Some("17")),
            (r#"{"ListingKey":17"#, None),
            (r#"{"ListingKey":"A"#, None),
            (r#"{"Media":[{"id":"photo"}]"#, None),
            ("not JSON", None),
        ] {
            let found = listing_of(&Parser::default(), message.as_bytes());
            assert_eq!(found.as_ref().map(ListingId::as_str), expected, "{message}");
        }
    }
}
