//! The layer that admits a request, and ends it when its member or key is removed.

use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, Method, Uri, header};
use platbook_api::{ApiError, params};
use platbook_http::encode;
use platbook_protocol::problem::Code;
use platbook_server::{Caller, View};
use tokio::time::timeout;

use super::policy::{self, Need};
use super::roster::Purpose;
use super::{KeyHolder, Members, REFRESH_INTERVAL, viewer};
use crate::app::App;
use crate::auth::{self, Session, signed_out};
use crate::reply::ApiResult;
use crate::shares;

pub(super) const KEY_PREFIX: &str = "pbk_";
/// How soon a stream notices what the roster does not show, such as signing out.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);
/// How long a request waits for an alerts service that was responding until now.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

enum Credential {
    Key(String),
    Session(HeaderMap),
}

pub(crate) async fn require_member(
    State(app): State<Arc<App>>,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    // The server adds a caller only after checking a token or certificate for this route.
    let has_caller = request.extensions().get::<Caller>().is_some();
    let Some(members) = app.members.as_ref().filter(|_| !has_caller) else {
        return Ok(next.run(request).await);
    };
    let (mut parts, body) = request.into_parts();
    let credential = match policy::need(&parts.method, &parts.uri) {
        Need::Nothing => None,
        Need::Page => match viewer(&app, &parts.headers).await {
            Ok(None) => return Ok(to_sign_in(&parts.uri)),
            // The document has no data, and its script explains an outage.
            Ok(Some(_)) | Err(_) => None,
        },
        Need::Viewer => viewer(&app, &parts.headers).await?.map(|_| None).ok_or_else(signed_out)?,
        Need::Member if bearer(&parts.headers).is_err() => {
            visitor(&app, members, &mut parts).await?
        }
        Need::Member | Need::Key => Some(program(members, &mut parts).await?),
    };
    let is_safe = parts.method.is_safe();
    // A user's request to end their own access must be able to wait for the backup afterwards.
    let is_removal = parts.method == Method::DELETE;
    let credential = credential.filter(|it| !(is_removal && matches!(it, Credential::Session(_))));
    let response = next.run(Request::from_parts(parts, body));
    let Some(credential) = credential else { return Ok(response.await) };
    let mut ended = ended(app.clone(), credential).boxed();
    tokio::select! {
        biased;
        response = response => Ok(response.map(|body| until(body, ended))),
        error = &mut ended => Err(if is_safe {
            error
        } else {
            ApiError::new(Code::OutcomeUnknown, error.detail())
        }),
    }
}

fn to_sign_in(uri: &Uri) -> Response {
    let next = uri.path_and_query().map_or("/", |target| target.as_str());
    let redirect = Redirect::to(&format!("/sign-in?next={}", encode(next)));
    ([(header::CACHE_CONTROL, "no-store")], redirect).into_response()
}

/// Returns the key in a request. A proxy may add tokens of its own, which are not keys.
pub(super) fn bearer(headers: &HeaderMap) -> ApiResult<&str> {
    let detail = "send a key from the Members page as `Authorization: Bearer KEY`";
    params::text(headers, "authorization")?
        .and_then(|value| value.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, secret)| secret.trim())
        .filter(|secret| secret.starts_with(KEY_PREFIX))
        .ok_or_else(|| ApiError::new(Code::Unauthorized, detail))
}

async fn program(members: &Members, parts: &mut Parts) -> ApiResult<Credential> {
    let secret = bearer(&parts.headers)?.to_string();
    let key = members.key(&secret).await?;
    if !policy::key_allows(key.purpose, &parts.method, &parts.uri) {
        let detail = format!("the purpose of the key `{}` does not allow this request", key.name);
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    if key.purpose == Purpose::Load {
        let (method, path) = (parts.method.as_str(), parts.uri.path());
        // The router's log names only the console.
        tracing::info!(target: "audit", key = key.name, method, path, "key used");
    }
    parts.extensions.insert(KeyHolder { name: key.name, view: View::of_key(key.is_private) });
    Ok(Credential::Key(secret))
}

/// Admits a member, or else the reader of a shared link, who can open no stream.
async fn visitor(app: &App, members: &Members, parts: &mut Parts) -> ApiResult<Option<Credential>> {
    let Err(refusal) = check_session(app, members, &parts.headers).await else {
        return Ok(Some(Credential::Session(parts.headers.clone())));
    };
    let token = params::text(&parts.headers, "platbook-share")?;
    // Images and map tiles cannot carry a header.
    let token = token.or(params::raw_value(&parts.uri, "share"));
    let Some(token) = token.filter(|_| parts.method == Method::GET) else { return Err(refusal) };
    let guest = policy::admit_guest(&shares::open(app, token).await?, &parts.uri).ok_or(refusal)?;
    parts.extensions.insert(guest);
    Ok(None)
}

/// While the alerts service is unavailable, this relies on the cookie and the copy of the roster.
/// Handlers that change data confirm the session themselves.
async fn check_session(app: &App, members: &Members, headers: &HeaderMap) -> ApiResult<()> {
    if !members.includes(Session::read(app, headers)?.email.as_deref()).await? {
        return Err(signed_out());
    }
    let is_responding = members.store.snapshot().is_within(3 * REFRESH_INTERVAL);
    let session = if is_responding {
        timeout(SESSION_TIMEOUT, auth::session(app, headers)).await
    } else {
        Ok(auth::viewer(app, headers).await)
    };
    match session {
        Ok(Err(error)) if error.code() != Code::NotReady => Err(error),
        _ => Ok(()),
    }
}

/// Completes with the reason once the credential is no longer accepted.
async fn ended(app: Arc<App>, credential: Credential) -> ApiError {
    let members = app.members.as_ref().expect("only a console with members admits credentials");
    let mut changes = members.store.latest.subscribe();
    // The first check is early, because the roster may have changed since the admission.
    let mut interval = REFRESH_INTERVAL;
    loop {
        let _ = timeout(interval, changes.changed()).await;
        interval = RECHECK_INTERVAL;
        let result = match &credential {
            Credential::Key(secret) => members.key(secret).await.map(drop),
            Credential::Session(headers) => check_session(&app, members, headers).await,
        };
        if let Err(error) = result {
            return error;
        }
    }
}

/// Breaks off a streamed body with an error, so that part of an export cannot pass for all of it.
fn until(body: Body, ended: BoxFuture<'static, ApiError>) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    let mut open = Some((body.into_data_stream(), ended));
    Body::from_stream(stream::poll_fn(move |context| {
        let Some((chunks, ended)) = &mut open else { return Poll::Ready(None) };
        let Poll::Ready(error) = ended.poll_unpin(context) else {
            return chunks.poll_next_unpin(context);
        };
        open = None;
        Poll::Ready(Some(Err(axum::Error::new(io::Error::other(error.detail())))))
    }))
}
