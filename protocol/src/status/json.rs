//! The encodings that serde cannot derive.
//!
//! A flattened `Option` turns every error into `None`, which would hide missing fields. The
//! flattened parts therefore decide by one field whether the others must be present.

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A 64-bit number as a string, because JavaScript would round it.
pub(super) mod decimal {
    use super::{Deserialize, Deserializer, Error, Serializer};

    pub(crate) fn serialize<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(number)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<u64, D::Error> {
        String::deserialize(from)?.parse().map_err(Error::custom)
    }
}

/// A [`decimal`] or `null`.
pub(super) mod decimal_or_null {
    use super::{Deserialize, Deserializer, Error, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(number: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
        number.map(|number| number.to_string()).serialize(to)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Option<u64>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(Error::custom)).transpose()
    }
}

/// The fields of a report, or the field `error`.
pub(super) mod or_error {
    use super::{Deserialize, DeserializeOwned, Deserializer, Error, Serialize, Serializer, Value};

    pub(crate) fn serialize<S: Serializer, T: Serialize>(
        report: &Result<T, String>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match report {
            Ok(report) => report.serialize(to),
            Err(error) => to.collect_map([("error", error)]),
        }
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>, T: DeserializeOwned>(
        from: D,
    ) -> Result<Result<T, String>, D::Error> {
        let fields = Value::deserialize(from)?;
        match fields.get("error").and_then(Value::as_str) {
            Some(error) => Ok(Err(error.to_string())),
            None => T::deserialize(&fields).map(Ok).map_err(Error::custom),
        }
    }
}

/// The fields of a replica's report, or the role `unknown`.
pub(super) mod or_unknown {
    use super::{Deserialize, Deserializer, Error, Serialize, Serializer, Value};
    use crate::status::ReplicaReport;

    pub(crate) fn serialize<S: Serializer>(
        report: &Option<ReplicaReport>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match report {
            Some(report) => report.serialize(to),
            None => to.collect_map([("role", "unknown")]),
        }
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(
        from: D,
    ) -> Result<Option<ReplicaReport>, D::Error> {
        let fields = Value::deserialize(from)?;
        if fields.get("role").is_some_and(|role| role == "unknown") {
            return Ok(None);
        }
        ReplicaReport::deserialize(&fields).map(Some).map_err(Error::custom)
    }
}
