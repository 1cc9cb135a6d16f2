//! The read path, which turns node scans into HTTP responses.
//!
//! 1. [`query`] parses the parameters, and [`etag`] and [`cursor`] identify versions and pages.
//! 2. [`cache`] holds responses, which are validated before every use. Most are kept as
//!    [`segments`], whose rows [`splitter`] chooses and which [`gzip`] can join.
//! 3. [`scan_limiter`] admits a scan, [`open`] requests it and [`scan`] decodes it. Bulk writes
//!    give it [priority](crate::read_priority).
//! 4. [`render`] decompresses and formats rows, [`fields`] projects them and [`encoding`] applies
//!    gzip or zstd. Large chunks are processed off the async runtime. [`frames`] and [`summary`]
//!    skip decompression altogether, as do cached [`projections`].
//! 5. [`stream`] is a response body with backpressure, and [`whole`] is an in-memory body.
//!
//! [`by_id`] reads listings by ID, and [`lists`] reads the quarantine and the suspects.

pub(crate) mod by_id;
pub(crate) mod cache;
pub(crate) mod cursor;
pub(crate) mod encoding;
pub(crate) mod etag;
pub(crate) mod fields;
pub(crate) mod frames;
pub(crate) mod gzip;
pub(crate) mod lists;
pub(crate) mod open;
pub(crate) mod projections;
pub(crate) mod query;
pub(crate) mod render;
pub(crate) mod scan;
pub(crate) mod scan_limiter;
pub(crate) mod segments;
pub(crate) mod splitter;
pub(crate) mod stream;
pub(crate) mod summary;
pub(crate) mod whole;
