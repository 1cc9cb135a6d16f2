//! One request, kept so that it can be sent again.

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use platbook_protocol::late::LATE_PREFERENCE;

/// One request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) method: Method,
    /// The path and query, starting with `/v1/`.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Call {
    /// Creates a `GET` request with the given `Accept` header.
    pub(crate) fn get(path: String, accept: HeaderValue) -> Call {
        let headers = [(ACCEPT, accept)].into_iter().collect();
        Call { method: Method::GET, path, headers, body: Bytes::new() }
    }

    /// Asks a change stream for late messages, if they are wanted.
    pub(crate) fn with_late(mut self, is_wanted: bool) -> Call {
        if is_wanted {
            self.headers.append("prefer", HeaderValue::from_static(LATE_PREFERENCE));
        }
        self
    }
}

/// All characters except the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Escapes one path segment or query value.
pub(crate) fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn an_id_with_slashes_stays_one_path_segment() {
        assert_eq!(escape("a/b c?é"), "a%2Fb%20c%3F%C3%A9");
    }
}
