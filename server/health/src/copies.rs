//! Judges which revision of a listing a service has, for `platbook explain` and the console.
//!
//! Search and comps can look up an ID. For the other services, the answer is inferred from their
//! position in the change stream: a revision contains the time of its decision.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use platbook_protocol::Revision;
use platbook_protocol::status::{Explanation, HeldRevision};
use serde::Serialize;

use crate::finding::duration;
use crate::{Scrape, ScrapeError};

/// The store's explanation of a listing, and the state of its copies.
#[derive(Clone, Debug, Serialize)]
pub struct Explained {
    /// What the store knows.
    #[serde(flatten)]
    pub store: Explanation,
    /// One entry per service process.
    pub services: Vec<ServiceCopy>,
}

/// One service's copy of a listing.
#[derive(Clone, Debug, Serialize)]
pub struct ServiceCopy {
    /// The name of the process.
    pub name: String,
    /// Whether the copy matches the store, or `None` if that is not known.
    pub current: Option<bool>,
    /// Whether the service is judged by its position instead of a lookup.
    pub inferred: bool,
    /// The revision that a lookup returned.
    pub revision: Option<String>,
    /// The result in English.
    pub sentence: String,
}

/// A request to one service about its copy.
#[derive(Debug)]
pub struct CopyQuery<'a> {
    name: &'a str,
    store: &'a Explanation,
    lookup: Option<String>,
}

impl<'a> CopyQuery<'a> {
    /// Returns the query for the process `name`, or `None` if it keeps no copy.
    pub fn new(name: &'a str, store: &'a Explanation) -> Option<CopyQuery<'a>> {
        let id = utf8_percent_encode(&store.id, NON_ALPHANUMERIC);
        let lookup = match name.split(['-', ' ']).next()? {
            "node" | "router" | "ingest" | "feed" | "console" | "sql" => return None,
            command @ ("search" | "comps") => Some(format!("/v1/{command}/revisions/{id}")),
            _ => None,
        };
        Some(CopyQuery { name, store, lookup })
    }

    /// Returns the path to `GET`.
    pub fn path(&self) -> &str {
        self.lookup.as_deref().unwrap_or("/metrics")
    }

    /// Interprets the status and body of the response.
    pub fn judge(&self, response: Result<(u16, impl AsRef<[u8]>), ScrapeError>) -> ServiceCopy {
        let failure = match response {
            Ok((200, body)) if self.lookup.is_none() => return self.by_position(body.as_ref()),
            Ok((200, body)) => match serde_json::from_slice(body.as_ref()) {
                Ok(HeldRevision { revision }) => return self.by_lookup(revision),
                Err(error) => format!("its response is invalid ({error})"),
            },
            Ok((status, _)) | Err(ScrapeError::Status(status)) => match status {
                401 | 403 => "it refused these credentials".into(),
                404 => "the URL belongs to another service".into(),
                503 => "it is not ready".into(),
                _ => format!("it returned status {status}"),
            },
            Err(ScrapeError::Timeout) => "it did not respond in time".into(),
            Err(ScrapeError::Unreachable(error)) => error,
        };
        self.copy(None, &format!("could not be checked: {failure}"))
    }

    fn by_lookup(&self, held: Option<u64>) -> ServiceCopy {
        let stored = self.store.readable_revision;
        let finding = match (held, stored) {
            (None, None) => "has no copy, which matches the store".into(),
            (None, Some(_)) => "does not have the listing yet".into(),
            (Some(own), _) if held == stored => format!("has the current revision, {own}"),
            (Some(own), _) if self.revision().is_some_and(|last| own > last) => {
                format!("has the newer revision {own}; the listing may have just changed")
            }
            (Some(own), _) => format!("still has the outdated revision {own}"),
        };
        let revision = held.map(|revision| revision.to_string());
        ServiceCopy { revision, ..self.copy(Some(held == stored), &finding) }
    }

    fn by_position(&self, metrics: &[u8]) -> ServiceCopy {
        let metrics = Scrape::parse(&String::from_utf8_lossy(metrics));
        if metrics.max("pull_active").is_some() {
            return self.copy(None, &describe_pull(&metrics));
        }
        let Some(revision) = self.revision() else {
            return self.copy(None, "has nothing to receive, because the store has no change");
        };
        let Some(position) = metrics.max("sink_position_timestamp_seconds") else {
            return self.copy(None, "reports no position in the change stream");
        };
        if position <= 0.0 {
            return self.copy(None, "has no position yet, as during its first snapshot");
        }
        let change = match self.store.readable_revision {
            Some(_) => format!("revision {revision}"),
            None => "the delete".into(),
        };
        let behind = Revision(revision).time().0 as f64 / 1e3 - position;
        let finding = if behind < 0.0 {
            format!("should have {change}, judging by its position in the change stream")
        } else {
            let seconds = behind.ceil().max(1.0);
            format!("may lack {change}: its position in the change stream is {seconds} s earlier")
        };
        self.copy(Some(behind < 0.0), &finding)
    }

    /// Returns the revision of the last published change, which excludes an incomplete write.
    fn revision(&self) -> Option<u64> {
        let deletion = self.store.revision.filter(|_| !self.store.live);
        self.store.readable_revision.or(deletion)
    }

    fn copy(&self, current: Option<bool>, finding: &str) -> ServiceCopy {
        ServiceCopy {
            name: self.name.to_string(),
            current,
            inferred: self.lookup.is_none(),
            revision: None,
            sentence: format!("{} {finding}.", self.name),
        }
    }
}

/// Says how far `platbook pull` has come, which tells why the store may differ from the provider.
fn describe_pull(metrics: &Scrape) -> String {
    let value = |name: &str| metrics.max(&format!("pull_{name}")).unwrap_or(0.0) as u64;
    if value("active") == 0 {
        return "is a standby".to_string();
    }
    let mut text = match value("overdue_seconds") {
        _ if value("copying") > 0 => "has not finished its first copy of the provider".to_string(),
        0..=60 => "has stored the provider's changes up to its last poll".to_string(),
        late => format!("may lack the provider's changes: its poll is {} late", duration(late)),
    };
    if value("failing_seconds") > 0 {
        text += &format!("; it has been failing for {}", duration(value("failing_seconds")));
    }
    if value("deletes_withheld") > 0 {
        text += &format!("; its last sweep withheld {} deletes", value("deletes_withheld"));
    }
    text
}
