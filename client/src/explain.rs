//! Asks what happened to a listing.

use platbook_protocol::ListingId;
use platbook_protocol::status::Explanation;

use crate::admin::Admin;
use crate::error::Error;
use crate::transport::escape;

impl Admin {
    /// Explains the state of any listing ID, including one that the store does not know.
    pub async fn explain(&self, id: &ListingId) -> Result<Explanation, Error> {
        self.client.read_json(format!("/v1/explain/{}", escape(id.as_str()))).await
    }
}
