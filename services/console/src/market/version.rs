//! Asks the store which state a ZIP is in, without reading the ZIP.

use bincode::{Decode, Encode};
use platbook_client::{Client, Error};
use platbook_protocol::token::Token;
use platbook_protocol::{Seq, Zip};

/// Identifies the contents of a ZIP. A split keeps it, and no write, restore or rewind repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub(super) struct Version {
    /// Sequence numbers are comparable only within one history. It also changes when a new leader
    /// first writes to the ZIP.
    pub(super) history: u64,
    /// The ZIP's last change.
    pub(super) seq: Seq,
}

impl Version {
    /// Parses the entity tag of a ZIP read, which is `W/"HISTORY.SEQ.QUERY"`.
    fn parse(etag: &str) -> Option<Version> {
        let mut parts = etag.strip_prefix("W/\"")?.split('.');
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        Some(Version { history: number()?, seq: Seq(number()?) })
    }
}

/// A cluster between two restores. Within it, a listing's revision identifies its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub(super) struct Incarnation {
    pub(super) cluster: u128,
    pub(super) number: u64,
}

/// The current state of a ZIP. A value is `None` if its header is missing or not understood, which
/// only makes a refresh more expensive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) incarnation: Option<Incarnation>,
    pub(super) version: Option<Version>,
    /// The number of listings, including hidden ones.
    pub(super) count: Option<u64>,
}

impl Head {
    /// The read is linearizable, so the result covers every write that has been acknowledged.
    pub(super) async fn read(client: &Client, zip: Zip) -> Result<Head, Error> {
        let page = client.zip(zip).limit(1).stream_summaries().await?.into_json();
        let token = page.token().and_then(|token| Token::decode(token.as_str()).ok());
        let head = Head {
            incarnation: token
                .map(|token| Incarnation { cluster: token.cluster.0, number: token.incarnation }),
            version: page.etag().and_then(Version::parse),
            count: page.count(),
        };
        // An HTTP/1 connection is reused only after its response has been read.
        page.collect().await?;
        Ok(head)
    }

    /// Returns whether the ZIP is known to be at `version`.
    pub(super) fn is_at(&self, version: Option<Version>) -> bool {
        version.is_some() && version == self.version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_that_is_not_understood_confirms_nothing() {
        let version = Version::parse(r#"W/"00000000000000ff.1a.0123456789abcdef""#);
        assert_eq!(version, Some(Version { history: 255, seq: Seq(26) }));
        let head = Head { incarnation: None, version: Version::parse(r#""v7""#), count: None };
        assert!(!head.is_at(None) && !head.is_at(version));
    }
}
