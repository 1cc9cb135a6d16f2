//! Converts the typed values of change streams to plain JSON. This module performs no I/O.
//!
//! A value that does not have the form of its encoding is passed on, so that the listing model
//! reports it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use platbook_listing::json;
use serde::Deserialize;

use crate::object::{Object, quoted};

/// Values below this depth stay as they are.
const DEPTH_MAX: usize = 16;
/// No decimal that fits an `i128` has more digits.
pub(crate) const SCALE_MAX: u32 = 38;
const DAY_NS: i128 = 86_400_000_000_000;

/// How a change stream writes its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    /// The logical types of Kafka Connect, as the `schema` beside a `payload` names them.
    Debezium,
    /// Attribute values, such as `{"N":"450000"}`.
    Dynamodb,
    /// Extended JSON, such as `{"$numberLong":"450000"}`.
    Mongodb,
}

impl Encoding {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Encoding::Debezium => "debezium",
            Encoding::Dynamodb => "dynamodb",
            Encoding::Mongodb => "mongodb",
        }
    }

    /// Returns the encoding that a message evidently has.
    pub(crate) fn detect(message: &str) -> Option<Encoding> {
        let signs = [
            (Encoding::Mongodb, ["\"$oid", "\"$date", "\"$number"]),
            (Encoding::Dynamodb, ["\"NewImage\"", "\"Keys\"", "\"Item\""]),
            (Encoding::Debezium, ["\"io.debezium.time.", "\"org.apache.kafka.", "\"scale\""]),
        ];
        let likely = signs.iter().filter(|(_, signs)| signs.iter().any(|it| message.contains(it)));
        likely.map(|one| one.0).find(|encoding| encoding.converted(message).is_some())
    }

    /// Returns the message with plain values, or `None` if it has no others.
    pub(crate) fn converted(self, message: &str) -> Option<String> {
        let top = Object::parse(message)?;
        match self {
            Encoding::Debezium => match top.get("schema").zip(top.get("payload")) {
                Some((schema, _)) => members(&top, |name, raw| {
                    (name == "payload").then(|| connect(raw, Some(schema), 0))?
                }),
                None => connect(message, None, 0),
            },
            Encoding::Dynamodb => dynamodb(message, 0),
            Encoding::Mongodb => mongodb(message, 0),
        }
    }
}

/// Converts the members of an object. Returns `None` if `convert` does so for each of them.
fn members(object: &Object<'_>, convert: impl Fn(&str, &str) -> Option<String>) -> Option<String> {
    let converted: Vec<_> = object.0.iter().map(|(name, raw)| convert(name, raw)).collect();
    converted.iter().any(Option::is_some).then(|| {
        let pairs = object.0.iter().zip(&converted);
        let member = |((name, raw), new): (&(String, &str), &Option<String>)| {
            format!("{}:{}", quoted(name), new.as_deref().unwrap_or(raw))
        };
        format!("{{{}}}", pairs.map(member).collect::<Vec<_>>().join(","))
    })
}

/// Like [`members`], for an array.
fn elements(raw: &str, convert: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (mut all, mut has_changed) = (Vec::new(), false);
    json::elements(raw, |element| {
        let converted = convert(element);
        has_changed |= converted.is_some();
        all.push(converted.unwrap_or_else(|| element.to_string()));
    })?;
    has_changed.then(|| format!("[{}]", all.join(",")))
}

/// Converts the members of an object or the elements of an array.
fn children(raw: &str, convert: impl Fn(&str) -> Option<String>) -> Option<String> {
    match raw.as_bytes().first()? {
        b'[' => elements(raw, convert),
        b'{' => members(&Object::parse(raw)?, |_, raw| convert(raw)),
        _ => None,
    }
}

/// Returns the name and JSON of an object's only member.
fn tagged(raw: &str) -> Option<(String, &str)> {
    let mut object = Object::parse(Some(raw).filter(|raw| raw.starts_with('{'))?)?;
    object.0.pop().filter(|_| object.0.is_empty())
}

/// Returns the JSON number in a string.
fn number(raw: &str) -> Option<String> {
    let text = json::string(raw)?;
    text.parse::<serde_json::Number>().is_ok().then(|| text.into_owned())
}

fn dynamodb(raw: &str, depth: usize) -> Option<String> {
    let nested = |raw: &str| (depth < DEPTH_MAX).then(|| dynamodb(raw, depth + 1))?;
    let Some((tag, value)) = tagged(raw) else { return children(raw, nested) };
    let plain = match &*tag {
        "S" | "B" | "BOOL" | "SS" | "BS" => None,
        "NULL" => Some("null".to_string()),
        "N" => number(value),
        "NS" => elements(value, number),
        "M" | "L" => children(value, nested),
        _ => return children(raw, nested),
    };
    Some(plain.unwrap_or_else(|| value.to_string()))
}

fn mongodb(raw: &str, depth: usize) -> Option<String> {
    let nested = |raw: &str| (depth < DEPTH_MAX).then(|| mongodb(raw, depth + 1))?;
    // Debezium's connector sends each document as a string.
    if raw.starts_with("\"{") {
        return nested(&json::string(raw).filter(|text| is_json(text))?);
    }
    let Some((tag, value)) = tagged(raw) else { return children(raw, nested) };
    match &*tag {
        "$oid" | "$uuid" | "$symbol" => Some(value.to_string()),
        "$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal" => {
            number(value).or_else(|| Some(value.to_string()))
        }
        "$date" if value.starts_with('"') => Some(value.to_string()),
        "$date" => {
            let millis = nested(value).unwrap_or_else(|| value.to_string());
            Some(quoted(&instant(&millis, 1_000_000)?.to_string()))
        }
        _ => children(raw, nested),
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn connect(raw: &str, schema: Option<&str>, depth: usize) -> Option<String> {
    let nested =
        |raw: &str, schema| (depth < DEPTH_MAX).then(|| connect(raw, schema, depth + 1))?;
    let schema = schema.and_then(Object::parse).unwrap_or_default();
    if raw.starts_with('[') {
        return elements(raw, |element| nested(element, schema.get("items")));
    }
    if raw.starts_with('{') {
        let object = Object::parse(raw)?;
        // A decimal of variable scale describes itself.
        if let (2, Some(scale), Some(value)) =
            (object.0.len(), object.get("scale"), object.get("value"))
        {
            return decimal(&json::string(value)?, scale.parse().ok()?);
        }
        let mut fields = std::collections::HashMap::new();
        json::elements(schema.get("fields").unwrap_or("[]"), |field| {
            let name = Object::parse(field).and_then(|one| json::string(one.get("field")?));
            fields.extend(name.map(|name| (name.into_owned(), field)));
        });
        return members(&object, |name, raw| nested(raw, fields.get(name).copied()));
    }
    // These times have no zone: they are the database's wall clock, written as if it were UTC.
    let local = |unit_ns| Some(quoted(instant(raw, unit_ns)?.to_string().trim_end_matches('Z')));
    match json::string(schema.get("name")?)?.rsplit('.').next()? {
        "Decimal" => {
            let scale = Object::parse(schema.get("parameters")?)?.get("scale")?.trim_matches('"');
            decimal(&json::string(raw)?, scale.parse().ok()?)
        }
        "Date" => Some(quoted(&day(raw)?)),
        "Timestamp" => local(1_000_000),
        "MicroTimestamp" => local(1_000),
        "NanoTimestamp" => local(1),
        _ => None,
    }
}

/// Returns the JSON of a decimal whose unscaled value is a big-endian integer in base64.
pub(crate) fn decimal(text: &str, scale: u32) -> Option<String> {
    let bytes = STANDARD.decode(text).ok().filter(|bytes| bytes.len() <= 16)?;
    let sign = if *bytes.first()? >= 0x80 { -1 } else { 0 };
    let value = bytes.iter().fold(sign, |value: i128, byte| value << 8 | i128::from(*byte));
    let scale = Some(scale).filter(|scale| *scale <= SCALE_MAX)? as usize;
    let digits = format!("{:0width$}", value.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let number = format!("{}{whole}.{fraction}", if value < 0 { "-" } else { "" });
    Some(number.trim_end_matches('0').trim_end_matches('.').to_string())
}

/// Returns the instant that is a number of units after 1970.
fn instant(count: &str, unit_ns: i128) -> Option<Timestamp> {
    let nanoseconds = i128::from(count.parse::<i64>().ok()?) * unit_ns;
    let range = Timestamp::MIN.as_nanosecond()..=Timestamp::MAX.as_nanosecond();
    range.contains(&nanoseconds).then(|| Timestamp::from_nanosecond(nanoseconds).ok())?
}

/// Returns the ISO 8601 date that is a number of days after 1970.
pub(crate) fn day(count: &str) -> Option<String> {
    Some(instant(count, DAY_NS)?.strftime("%F").to_string())
}
