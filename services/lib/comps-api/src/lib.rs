//! The responses of the comps service, as types that it shares with the console.
//!
//! They are apart from the service, so that the console does not link its database.

#[expect(missing_docs, reason = "the OpenAPI document of comps describes the fields")]
mod ranking;
#[expect(missing_docs, reason = "the OpenAPI document of comps describes the fields")]
mod valuation;

pub use ranking::*;
pub use valuation::*;
