//! Request parsing and error responses shared by all JSON APIs.
//!
//! [`params`] parses requests, [`Reader`] enforces ZIP and account restrictions, and both report
//! failures as an [`ApiError`]. [`job`] runs operations that outlast a request.

mod document;
pub mod job;
pub mod params;
mod problem;
mod reader;

pub use problem::ApiError;
pub use reader::Reader;
