//! Recognizes the fields with which providers name an operation, such as `"action":"delete"`.
//!
//! Stored as a listing, such a message would replace the home that it was meant to delete. Its
//! meaning is only a guess, so it is rejected with the line of a mapping that would state it.

use std::sync::LazyLock;

use super::ListingError;
use super::extract::{Fields, shown};
use super::model::{Field, Mapping, Status, json, names, value};

/// No name of a marker is longer.
const NAME_BYTES_MAX: usize = 20;
/// A longer value is prose.
const VALUE_BYTES_MAX: usize = 100;
const DELETES: &str = "delete|deleted|deletion|del|remove|removed|removal|purge|purged|destroy|\
    destroyed|tombstone|unpublish|unpublished";
const PATCHES: &str = "patch|patched|partial|delta|merge";
/// The words next to which a verb concerns the whole listing, unlike that of `Photo Removed`.
const SUBJECTS: &str = "listing|listings|property|record|row|item|object|entity|soft|hard|update";

/// What a marker appears to ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Delete the listing.
    Delete,
    /// Change some of its fields.
    Patch,
    /// Anything else. Next to a whole listing, that is an upsert.
    Other,
}

/// A field that may name an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Its location, as a JSON pointer.
    pub pointer: String,
    /// Its value as a mapping would match it.
    pub value: String,
    /// Its apparent meaning.
    pub operation: Operation,
}

/// What the name of a field says about its value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Verb,
    /// An operation or a property type.
    Kind,
    DeleteFlag,
    DeleteTime,
    /// An object with further markers.
    Header,
}

/// The names of markers, without case or punctuation.
const NAMES: [(Role, &[&str]); 8] = [
    (Role::Verb, &["op", "optype", "operation", "operationtype", "action", "actiontype"]),
    (Role::Verb, &["event", "eventtype", "eventname", "detailtype", "messagetype"]),
    (Role::Verb, &["change", "changetype", "verb", "command", "cmd", "topic"]),
    (Role::Kind, &["type", "kind", "method"]),
    (Role::DeleteFlag, &["delete", "deleted", "isdeleted", "isdelete", "deletedyn", "deleteyn"]),
    (
        Role::DeleteFlag,
        &["deleteflag", "deletedflag", "removed", "isremoved", "tombstone", "purged"],
    ),
    (Role::DeleteTime, &["deletedat", "deletedon", "deleteddate", "deletedtimestamp"]),
    (Role::Header, &["meta", "metadata", "header", "headers"]),
];

/// Returns the place in [`ENDS`] for the first two and the last two letters of a name, in any case.
fn place_of(ends: [u8; 4]) -> (usize, u64) {
    let hash = (u32::from_le_bytes(ends) | 0x2020_2020).wrapping_mul(0x9e37_79b1) >> 20;
    (hash as usize / 64, 1 << (hash % 64))
}

fn ends_of(name: &str) -> Option<[u8; 4]> {
    let [first, second] = *name.as_bytes().first_chunk()?;
    let [before_last, last] = *name.as_bytes().last_chunk()?;
    Some([first, second, before_last, last])
}

/// A bit set of the ends of [`NAMES`].
static ENDS: LazyLock<[u64; 64]> = LazyLock::new(|| {
    let mut set = [0; 64];
    let names = NAMES.iter().flat_map(|(_, names)| *names);
    for (word, bit) in names.filter_map(|name| ends_of(name)).map(place_of) {
        set[word] |= bit;
    }
    set
});

/// Every field of every message gets here, and its ends rule out nearly all of them.
#[inline]
fn may_have_role(name: &str) -> bool {
    ends_of(name).is_some_and(|ends| {
        let (word, bit) = place_of(ends);
        ENDS[word] & bit != 0 || !ends.iter().all(u8::is_ascii_alphabetic)
    })
}

fn role(name: &str) -> Option<Role> {
    may_have_role(name).then(|| look_up_role(name))?
}

fn look_up_role(name: &str) -> Option<Role> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let (mut letters, mut length) = ([0; NAME_BYTES_MAX], 0);
    for letter in name.bytes().filter(u8::is_ascii_alphanumeric) {
        letters[length] = letter.to_ascii_lowercase();
        length += 1;
    }
    let is_name = |known: &&str| known.as_bytes() == &letters[..length];
    NAMES.iter().find(|(_, names)| names.iter().any(is_name)).map(|(role, _)| *role)
}

fn operation_of(text: &str, role: Role) -> Operation {
    let parts = text.split(|c: char| !c.is_alphabetic()).map(value::words).collect::<Vec<_>>();
    let words: Vec<&str> = parts.iter().flat_map(|part| part.split_whitespace()).collect();
    let says = |verbs: &str| {
        let is_subject = |word: &&str| names::is_any(word, SUBJECTS);
        match words.iter().position(|word| names::is_any(word, verbs)) {
            Some(0) => words[1..].iter().all(is_subject),
            Some(at) => is_subject(&words[at - 1]),
            None => false,
        }
    };
    // As a type, `D` is a detached house.
    if says(DELETES) || role == Role::Verb && text.eq_ignore_ascii_case("d") {
        Operation::Delete
    } else if says(PATCHES) && (role == Role::Verb || says("patch|patched")) {
        Operation::Patch
    } else {
        Operation::Other
    }
}

impl Marker {
    /// Examines a top-level field, whose JSON is `raw`.
    pub fn of(name: &str, raw: &str) -> Option<Marker> {
        if !matches!(role(name)?, Role::Header | Role::Verb) || !raw.starts_with('{') {
            return Marker::of_scalar(name, raw);
        }
        let mut inner = Vec::new();
        json::fields(raw, |name, raw| inner.extend(Marker::of_scalar(name, raw)));
        let marker = inner.into_iter().min_by_key(|marker| marker.operation)?;
        Some(Marker { pointer: format!("/{name}{}", marker.pointer), ..marker })
    }

    fn of_scalar(name: &str, raw: &str) -> Option<Marker> {
        let role = role(name).filter(|_| raw.len() <= VALUE_BYTES_MAX)?;
        let text = value::text(raw).ok()??;
        let (value, operation) = match role {
            Role::DeleteFlag if value::boolean(raw) == Ok(Some(true)) => (text, Operation::Delete),
            // Databases write a missing time as zeros, or as the first day of the year 1.
            Role::DeleteTime if text.contains(['2', '3', '4', '5', '6', '7', '8', '9']) => {
                ("*".into(), Operation::Delete)
            }
            Role::Verb | Role::Kind => match operation_of(&text, role) {
                // An event type names its subject, as `listing.withdrawn` does.
                Operation::Other
                    if role == Role::Kind && !names::contains_any(&text, "listing|property") =>
                {
                    return None;
                }
                operation => (text, operation),
            },
            Role::DeleteFlag | Role::DeleteTime | Role::Header => return None,
        };
        Some(Marker { pointer: format!("/{name}"), value: value.into_owned(), operation })
    }

    /// Says which line of a mapping would read the message.
    pub fn advice(&self) -> String {
        let [pointer, value] = [&*self.pointer, &*self.value].map(serde_json::Value::from);
        let line = format!("{{ {pointer} = {value} }}");
        match self.operation {
            Operation::Patch => format!(
                "updates of some fields are not supported; if the listing is whole, put \
                 `upserts = {line}` in the source's mapping"
            ),
            Operation::Delete | Operation::Other => format!(
                "if it deletes the listing, put `deletes = {line}` in the source's mapping, and \
                 if it comes with the whole listing, list it under `upserts`"
            ),
        }
    }
}

pub(super) fn advice_for_op(value: &str) -> String {
    let operation = operation_of(value, Role::Verb);
    Marker { pointer: "/op".to_string(), value: value.to_string(), operation }.advice()
}

/// Rejects an object that appears to name an operation. Unless `is_listing`, it need not describe a
/// home by itself.
pub(super) fn check(
    fields: &Fields<'_, '_>,
    mapping: &Mapping,
    is_listing: bool,
) -> Result<(), ListingError> {
    let candidates = fields.members().iter().filter(|(name, _)| may_have_role(name));
    let markers = candidates.filter_map(|(name, raw)| Marker::of(name, raw));
    let Some(marker) = markers.min_by_key(|marker| marker.operation) else { return Ok(()) };
    let is_other = marker.operation == Operation::Other;
    if is_other && (!is_listing || fields.zip() != platbook_protocol::Zip::Unknown) {
        return Ok(());
    }
    let record = fields.record(mapping);
    let describes_home = [Field::PostalCode, Field::UnparsedAddress, Field::StreetName]
        .into_iter()
        .any(|field| record.raw(field).is_some())
        || record.summary().price.is_some();
    // Holding back a record that hides its listing would leave the listing public.
    let hides = record.status() == Some(Status::Delete)
        || record.permissions().iter().any(|(field, raw)| {
            matches!(field, Field::MlgCanView | Field::InternetEntireListingDisplayYN)
                && value::boolean(raw) == Ok(Some(false))
                && (*field == Field::MlgCanView || marker.operation != Operation::Delete)
        });
    if is_other && describes_home || is_listing && hides {
        return Ok(());
    }
    let found = format!("{:?} ({})", shown(&marker.value), marker.advice());
    Err(ListingError::UnknownMarker { field: marker.pointer, found })
}

#[cfg(test)]
mod tests {
    use crate::Parser;

    const HOME: &str = r#""ListingKey":"a","PostalCode":"98103","ListPrice":500000"#;

    #[test]
    fn the_ends_of_a_name_never_rule_out_a_marker() {
        use super::{NAMES, look_up_role, role};
        for name in NAMES.iter().flat_map(|(_, names)| *names) {
            assert!(role(name).is_some(), "{name}");
            for (head, tail) in (0..=name.len()).map(|at| name.split_at(at)) {
                for inserted in (0..=255).map(char::from) {
                    let spelled = format!("{}{inserted}{tail}", head.to_uppercase());
                    assert!(role(&spelled) == look_up_role(&spelled), "{spelled}");
                }
            }
        }
    }

    #[test]
    fn an_apparent_operation_is_rejected_with_its_mapping_line() {
        for (fields, line) in [
            (r#""action":"delete","ListingKey":"a""#, r#"deletes = { "/action" = "delete" }"#),
            (r#""type":"delete","id":"a""#, r#""/type" = "delete""#),
            (r#""op":"DELETE","ListingKey":"a""#, r#""/op" = "DELETE""#),
            (r#""eventType":"mls.listing.deleted.v1",HOME"#, "/eventType"),
            (r#""event_name":"ListingRemoved",HOME"#, "/event_name"),
            (r#""event":"retract","ListingKey":"a","by":"mls""#, r#""/event" = "retract""#),
            (r#""__deleted":"true",HOME"#, r#""/__deleted" = "true""#),
            (r#""deleted_at":"2024-05-06",HOME"#, r#""/deleted_at" = "*""#),
            (r#""meta":{"op":"d"},HOME"#, r#""/meta/op" = "d""#),
            (r#""action":"remove","data":{HOME}"#, r#""/action" = "remove""#),
            (r#""action":"patch",HOME"#, r#"upserts = { "/action" = "patch" }"#),
        ] {
            let message = format!("{{{}}}", fields.replace("HOME", HOME));
            let error = Parser::default().message(message.as_bytes()).expect_err(&message);
            assert!(
                error.code().as_str() == "unknown_op" && error.detail().contains(line),
                "{error}"
            );
        }
        assert!(Parser::default().message(br#"{"data":{"ListingKey":"a"}}"#).is_err());
    }

    #[test]
    fn a_listing_may_have_a_field_with_such_a_name() {
        for fields in [
            r#""type":"D","action":"update",HOME"#,
            r#""ChangeType":"Contingency Removed","deleted":false,"deleted_at":null,HOME"#,
            r#""type":"Partial","event":"Del Mar open house",HOME"#,
            r#""ChangeType":"Deleted","StandardStatus":"Delete",HOME"#,
            r#""action":"update","data":{HOME}"#,
            r#""op":"upsert","listing":{"action":"delete",HOME}"#,
            r#""action":"patch","ListingKey":"a","InternetEntireListingDisplayYN":false"#,
        ] {
            let message = format!("{{{}}}", fields.replace("HOME", HOME));
            assert!(Parser::default().message(message.as_bytes()).is_ok(), "{message}");
        }
    }
}
