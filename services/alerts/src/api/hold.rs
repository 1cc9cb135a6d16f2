//! Lets a back end [hold](crate::hold) the alerts while it loads a file.

use std::sync::Arc;

use axum::extract::State;
use http::StatusCode;

use super::{ApiResult, BackEnd};
use crate::app::App;
use crate::hold;

pub(super) async fn renew(State(app): State<Arc<App>>, _: BackEnd) -> ApiResult<StatusCode> {
    hold::renew(&app).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn release(State(app): State<Arc<App>>, _: BackEnd) -> ApiResult<StatusCode> {
    hold::release(&app).await?;
    Ok(StatusCode::NO_CONTENT)
}
