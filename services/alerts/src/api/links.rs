//! The unsubscribe and confirmation pages that emails link to.
//!
//! `GET` only shows a form, because mail scanners open links. `POST` performs the action.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{Html, IntoResponse, Response};
use http::header;
use minijinja::context;
use platbook_api::ApiError;
use platbook_api::params::Segment;
use platbook_protocol::problem::Code;

use super::ApiResult;
use crate::app::App;
use crate::backup::withdrawals::Withdrawal;

pub(super) async fn unsubscribe_form(
    State(app): State<Arc<App>>,
    Segment(link): Segment,
) -> ApiResult<Response> {
    match app.database.search_by_link(link).await? {
        Some(saved) if !saved.is_ended => {
            let text = format!("Stop sending alerts for “{}” to {}?", saved.name, saved.email);
            page(&app, "Unsubscribe", &text, Some("Unsubscribe"))
        }
        _ => inactive(&app),
    }
}

pub(super) async fn unsubscribe(
    State(app): State<Arc<App>>,
    Segment(link): Segment,
) -> ApiResult<Response> {
    let found = app.database.search_by_link(link.clone()).await?;
    app.database.set_subscribed(link, false).await?;
    app.count_searches().await;
    if let Some(saved) = found
        && let Err(error) = Withdrawal::subscription(&saved.user, &saved.name).record(&app).await
    {
        let text = "You will no longer receive alerts for this search. This has not reached our \
                    backup yet, so please repeat it later to make sure that it lasts.";
        let page = page(&app, "Unsubscribed", text, Some("Repeat"))?;
        return Ok((error.into_response().status(), page).into_response());
    }
    page(&app, "Unsubscribed", "You will no longer receive alerts for this search.", None)
}

pub(super) async fn confirm_form(
    State(app): State<Arc<App>>,
    Segment(link): Segment,
) -> ApiResult<Response> {
    let found = app.database.search_by_link(link).await?;
    let Some(saved) = found else { return inactive(&app) };
    let text = format!("Send alerts for “{}” to {}?", saved.name, saved.email);
    page(&app, "Confirm your subscription", &text, Some("Confirm"))
}

pub(super) async fn confirm(
    State(app): State<Arc<App>>,
    Segment(link): Segment,
) -> ApiResult<Response> {
    if !app.database.set_subscribed(link, true).await? {
        return inactive(&app);
    }
    app.count_searches().await;
    page(&app, "Subscription confirmed", "You will receive alerts for this search.", None)
}

fn inactive(app: &App) -> ApiResult<Response> {
    page(app, "Not subscribed", "This subscription is no longer active.", None)
}

/// Renders a page with headers that keep its secret URL out of caches and referrers.
fn page(app: &App, title: &str, text: &str, button: Option<&str>) -> ApiResult<Response> {
    let page = app.composer.templates.get_template("page.html");
    let page = page.and_then(|page| page.render(context! { title, text, button }));
    let page = page.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let headers = [
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; \
             frame-ancestors 'none'",
        ),
    ];
    Ok((headers, Html(page)).into_response())
}
