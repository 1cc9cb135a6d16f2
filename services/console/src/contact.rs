//! The contact details of a listing's agent and office, which the public projection omits.

use platbook_listing::names::same;
use serde::Serialize;
use serde_json::{Map, Value};

const CHARS_MAX: usize = 200;

#[derive(Debug, Default, PartialEq, Serialize)]
pub(crate) struct Contact {
    agent: Option<String>,
    phone: Option<String>,
    email: Option<String>,
    office_phone: Option<String>,
    /// The contact that the listing broker has chosen for public display.
    attribution: Option<String>,
}

impl Contact {
    /// Reads the details of a public listing. Unless `is_licensed`, that is only the attribution.
    pub(crate) fn read(body: &[u8], is_licensed: bool) -> Contact {
        let fields: Map<String, Value> = serde_json::from_slice(body).unwrap_or_default();
        let text = |wanted: &str| {
            let text = match fields.iter().find(|(name, _)| same(name, wanted))?.1 {
                Value::Number(number) => number.to_string(),
                other => other.as_str()?.trim().chars().take(CHARS_MAX).collect(),
            };
            (!text.is_empty()).then_some(text)
        };
        let licensed = |name| text(name).filter(|_| is_licensed);
        Contact {
            agent: licensed("ListAgentFullName"),
            phone: licensed("ListAgentPreferredPhone").or_else(|| licensed("ListAgentDirectPhone")),
            email: licensed("ListAgentEmail"),
            office_phone: licensed("ListOfficePhone"),
            attribution: text("AttributionContact"),
        }
    }
}
