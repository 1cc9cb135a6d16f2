//! JSON encodings of the values in ordering records.

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::RestoreBatch;
use crate::register::{Upsert, Version};
use crate::rpc::QuarantineRecord;
use crate::{Digest, Revision, TimeMs, Zip};

/// Deserializes one of a batch's lists, and fails as soon as it exceeds the limit.
pub(super) fn bounded<'a, D: Deserializer<'a>, T: Deserialize<'a>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(Bounded(Vec::new()))
}

struct Bounded<T>(Vec<T>);

impl<'a, T: Deserialize<'a>> Visitor<'a> for Bounded<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "at most {} records", RestoreBatch::RECORDS_MAX)
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<Vec<T>, A::Error> {
        while let Some(item) = items.next_element()? {
            self.0.push(item);
            if self.0.len() > RestoreBatch::RECORDS_MAX {
                return Err(Error::invalid_length(self.0.len(), &self));
            }
        }
        Ok(self.0)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "QuarantineRecord")]
pub(super) struct Message {
    code: String,
    detail: String,
    #[serde(with = "body")]
    body: Vec<u8>,
    attributes: Vec<(String, String)>,
    sent: TimeMs,
    quarantined: TimeMs,
}

/// A string if the bytes are UTF-8, and otherwise an array of numbers.
mod body {
    use super::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Body {
        Text(String),
        Bytes(Vec<u8>),
    }

    pub(super) fn serialize<S: Serializer>(body: &[u8], to: S) -> Result<S::Ok, S::Error> {
        let text = String::from_utf8(body.to_vec());
        text.map_or_else(|error| Body::Bytes(error.into_bytes()), Body::Text).serialize(to)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<u8>, D::Error> {
        Ok(match Body::deserialize(from)? {
            Body::Text(text) => text.into_bytes(),
            Body::Bytes(bytes) => bytes,
        })
    }
}

/// A string, because many JSON parsers would round the number.
pub(super) mod revision {
    use super::{Deserialize, Deserializer, Error, Revision, Serializer};

    pub(crate) fn serialize<S: Serializer>(value: &Revision, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Revision, D::Error> {
        String::deserialize(from)?.parse().map(Revision).map_err(Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
struct UpsertFields {
    modified: TimeMs,
    sent: TimeMs,
    zoneless: bool,
    zip: String,
    digest: String,
}

impl UpsertFields {
    fn of(upsert: Upsert) -> UpsertFields {
        let Version { modified, sent, digest, zoneless } = upsert.version;
        let digest = format!("{:032x}", u128::from_be_bytes(digest.0));
        UpsertFields { modified, sent, zoneless, zip: upsert.zip.to_string(), digest }
    }

    fn parse(self) -> Option<Upsert> {
        let UpsertFields { modified, sent, zoneless, zip, digest } = self;
        let digest = Digest(u128::from_str_radix(&digest, 16).ok()?.to_be_bytes());
        let version = Version { modified, sent, digest, zoneless };
        Some(Upsert { version, zip: Zip::try_parse(&zip)? })
    }
}

pub(super) mod upsert {
    use super::{Deserialize, Deserializer, Error, Serialize, Serializer, Upsert, UpsertFields};

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Upsert>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.map(UpsertFields::of).serialize(to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Option<Upsert>, D::Error> {
        let invalid = || Error::custom("invalid ZIP or digest");
        let fields = Option::<UpsertFields>::deserialize(from)?;
        fields.map(|fields| fields.parse().ok_or_else(invalid)).transpose()
    }
}
