//! Asks what happened to a listing.

use platbook_protocol::ListingId;
use platbook_protocol::problem::Code;
use platbook_protocol::status::Explanation;

use crate::admin::Admin;
use crate::error::Error;
use crate::transport::escape;

impl Admin {
    /// Explains the state of any listing ID, including one that the store does not know.
    ///
    /// # Errors
    ///
    /// Fails with `earlier_release` if the router or a node of the ID's shard needs an upgrade.
    pub async fn explain(&self, id: &ListingId) -> Result<Explanation, Error> {
        match self.client.read_json(format!("/v1/explain/{}", escape(id.as_str()))).await {
            Err(Error::Refused(mut problem)) if problem.known_code() == Some(Code::NotFound) => {
                problem.code = Code::EarlierRelease.as_str().to_string();
                problem.detail =
                    "the router runs an earlier release: upgrade it to explain listings".into();
                Err(Error::Refused(problem))
            }
            other => other,
        }
    }
}
