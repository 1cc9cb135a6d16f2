//! Emails a plain-text notice on behalf of a back end, such as the console's report of a finding.
//!
//! A notice may be about the store or the database, so it needs neither of them. It is attempted
//! once, and the caller retries until the response says that the relay has accepted it.

use std::sync::Arc;

use axum::extract::State;
use http::StatusCode;
use platbook_api::ApiError;
use platbook_api::params::Document;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde::Deserialize;

use super::{ApiResult, BackEnd, parse_body};
use crate::app::App;
use crate::users::address;

const SUBJECT_CHARS_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Notice {
    email: String,
    subject: String,
    text: String,
    /// Determines the `Message-ID`, so that a mailbox can discard a repeated attempt.
    key: String,
}

pub(super) async fn send(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Document(body): Document,
) -> ApiResult<StatusCode> {
    let Notice { email, subject, text, key } = parse_body(&body)?;
    let to = address::parse(&email).map_err(bad)?;
    if subject.chars().count() > SUBJECT_CHARS_MAX {
        return Err(bad(format!("subject: the limit is {SUBJECT_CHARS_MAX} characters")));
    }
    let email = app.composer.notice(&to, subject, text, &key);
    let email = email.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let busy = |_| ApiError::new(Code::NotReady, "all connections to the relay are in use");
    let _permit = app.sign_in_connections.try_acquire().map_err(busy)?;
    app.pacer.count();
    // The delivery metrics are left alone: a notice that email is failing must not end that finding
    // by being delivered, nor cause another by failing.
    match app.transport.send(&email, &app.composer.from.email).await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(failure) => {
            let code = if failure.is_in_doubt { Code::OutcomeUnknown } else { Code::NotReady };
            Err(ApiError::new(code, failure.reason))
        }
    }
}
