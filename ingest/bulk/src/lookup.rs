//! The limits of one request that reads listings by ID.

/// The maximum number of listings per request.
const IDS_MAX: usize = 100;
/// The size limit for the percent-encoded IDs in a request URL.
const ID_BYTES_MAX: usize = 8 << 10;

/// The IDs that a request has so far.
#[derive(Default)]
pub(crate) struct Request {
    ids: usize,
    bytes: usize,
}

impl Request {
    /// Returns whether another ID may be added.
    pub(crate) fn has_room(&self) -> bool {
        self.ids < IDS_MAX && self.bytes < ID_BYTES_MAX
    }

    /// Accounts for an ID.
    pub(crate) fn add(&mut self, id: &str) {
        self.ids += 1;
        // Percent-encoding can triple the length.
        self.bytes += 3 * id.len() + 1;
    }
}
