//! `POST /rpc/bundle`: carries calls for several shards to one node.
//!
//! The request is a `Vec<BundledCall>`. The node runs the calls concurrently, and streams a reply
//! for each as soon as it ends, so a slow shard delays no other. A reply consists of the call's
//! index (u32 LE), a length (u32 LE) and the response that the call would have had alone.

use bincode::{BorrowDecode, Encode};

use crate::codec::{CodecError, MESSAGE_BYTES_MAX};

/// Maximum number of calls in a bundle.
pub const BUNDLE_CALLS_MAX: usize = 128;
/// The index of a reply that refuses every call of the bundle.
pub const WHOLE_BUNDLE: u32 = u32::MAX;
/// The size of a reply's index and length.
pub const REPLY_HEAD_BYTES: usize = 8;
/// The calls that a bundle may carry. A node checks access for the bundle as a whole, so routers
/// must be permitted to make each of them.
pub const BUNDLED_CALLS: [&str; 7] =
    ["propose-named", "registers", "listings", "rows", "history", "offsets", "newest-change"];

/// One call of a bundle.
#[derive(Clone, Copy, Debug, Encode, BorrowDecode)]
pub struct BundledCall<'a> {
    /// One of [`BUNDLED_CALLS`].
    pub name: &'a str,
    /// The encoded request.
    pub request: &'a [u8],
}

/// Appends the reply to the call at `index`.
pub fn push_reply(index: u32, response: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&index.to_le_bytes());
    out.extend_from_slice(&(response.len() as u32).to_le_bytes());
    out.extend_from_slice(response);
}

/// Returns the index and the response of the first reply, or `None` if it is incomplete.
///
/// # Errors
///
/// Fails if the reply announces more than a message may have.
pub fn first_reply(bytes: &[u8]) -> Result<Option<(u32, &[u8])>, CodecError> {
    let Some((index, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let Some((length, rest)) = rest.split_first_chunk() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(CodecError::Malformed { reason: format!("a reply of {length} bytes") });
    }
    Ok(rest.get(..length).map(|response| (u32::from_le_bytes(*index), response)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_and_replies_match_the_wire_format() {
        let calls = vec![BundledCall { name: "rows", request: b"ab" }];
        assert_eq!(crate::codec::encode(&calls), b"\x01\x01\x04rows\x02ab");
        let mut bytes = Vec::new();
        push_reply(3, b"xy", &mut bytes);
        assert_eq!(bytes, b"\x03\0\0\0\x02\0\0\0xy");
        assert_eq!(first_reply(&bytes), Ok(Some((3, &bytes[REPLY_HEAD_BYTES..]))));
        assert!((0..bytes.len()).all(|end| first_reply(&bytes[..end]) == Ok(None)));
        assert!(first_reply(&[0xff; REPLY_HEAD_BYTES]).is_err());
    }
}
