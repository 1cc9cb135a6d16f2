//! Records of decisions whose row only the sender can write.

use platbook_protocol::{Revision, Zip};

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;

/// A decision without a held body, whose row has not been checked yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    /// The listing ID.
    pub id: String,
    /// The ZIP in which the row must appear.
    pub zip: Zip,
    /// The revision of the decision.
    pub revision: Revision,
}

/// `[version]`, then for each decision `[revision][ZIP][ID length u16][ID]`.
pub(in crate::store) fn encode(decisions: &[Unconfirmed]) -> Vec<u8> {
    let push = |writer: Writer, one: &Unconfirmed| {
        writer.u64(one.revision.0).maybe_zip(Some(&one.zip)).bytes16(one.id.as_bytes())
    };
    decisions.iter().fold(Writer::versioned(VERSION), push).done()
}

pub(in crate::store) fn decode(bytes: &[u8]) -> Result<Vec<Unconfirmed>, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let mut decisions = Vec::new();
    while !reader.is_empty() {
        let (revision, zip, id_bytes) = (Revision(reader.u64()?), reader.zip()?, reader.u16()?);
        let id = text(reader.bytes(usize::from(id_bytes))?)?.to_string();
        decisions.push(Unconfirmed { id, zip, revision });
    }
    Ok(decisions)
}

fn text(bytes: &[u8]) -> Result<&str, LayoutError> {
    let what = "a listing ID is not UTF-8";
    std::str::from_utf8(bytes).map_err(|_| LayoutError::Contradiction { what })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_decisions_match_the_stored_format() {
        let zip = Zip::Code(*b"94110");
        let decisions = vec![Unconfirmed { id: "ab".to_string(), zip, revision: Revision(7) }];
        let golden = b"\x01\x07\0\0\0\0\0\0\0\x0594110\x02\0ab";
        assert_eq!(encode(&decisions), golden);
        assert_eq!(decode(golden), Ok(decisions));
        assert!((2..golden.len()).all(|cut| decode(&golden[..cut]).is_err()));
    }
}
