//! The routes under `/api/operations/upload`.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::{StatusCode, Uri, header};
use platbook_api::ApiError;
use platbook_api::params::{self, Document};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;

use super::Uploads;
use super::job::Files;
use super::state::{AbsentChoice, Options, State};
use crate::app::App;
use crate::reply::{ApiResult, configured};

const DOWNLOAD_PIECE_BYTES: usize = 64 << 10;

type Shared = extract::State<Arc<App>>;

#[derive(Serialize)]
pub(crate) struct View {
    #[serde(flatten)]
    state: State,
    /// The records that the running command has finished.
    records: u64,
    /// The entries of the mapping, if it is valid TOML.
    entries: Option<toml::Table>,
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
enum Action {
    Begin {
        name: String,
        bytes: u64,
    },
    Review {
        mapping: Option<String>,
        options: Options,
    },
    Load {
        #[serde(default)]
        absent: AbsentChoice,
    },
    #[serde(rename = "load_older")]
    LoadOlder,
    Stop,
    Discard,
}

fn uploads(app: &App) -> ApiResult<&Arc<Uploads>> {
    configured(app.tools.uploads.as_ref(), "uploads")
}

fn number(uri: &Uri, name: &str) -> ApiResult<u64> {
    let number = params::raw_value(uri, name).and_then(|text| text.parse().ok());
    number.ok_or_else(|| bad(format!("{name}: expected a whole number")))
}

fn view(uploads: &Uploads) -> View {
    let state = uploads.state.borrow().clone();
    let entries = state.upload.as_ref().and_then(|upload| upload.mapping.as_ref()?.parse().ok());
    View { state, records: *uploads.records.borrow(), entries }
}

/// Returns the upload and the earlier loads, or `null` if uploads are not enabled.
pub(crate) async fn show(app: Shared) -> Json<Option<View>> {
    Json(app.tools.uploads.as_deref().map(view))
}

/// Applies an [`Action`] to the `revision` in the query.
pub(crate) async fn act(app: Shared, uri: Uri, Document(body): Document) -> ApiResult<Json<View>> {
    let revision = number(&uri, "revision")?;
    let action = serde_json::from_slice(&body).map_err(|error| bad(error.to_string()))?;
    let now = app.unix_seconds();
    let apply = move |uploads: &Uploads| {
        uploads.change(revision, |state| match action {
            Action::Begin { name, bytes } => state.begin(name, bytes, uploads.bytes_max()?),
            Action::Review { mapping, options } => state.review(mapping, options),
            Action::Load { absent } => state.choose_absent(absent).and_then(|()| state.load(now)),
            Action::LoadOlder => {
                state.choose_absent(AbsentChoice::Keep).and_then(|()| state.load_confirmed(now))
            }
            Action::Stop => state.stop(),
            Action::Discard => state.discard(),
        })?;
        Ok(Json(view(uploads)))
    };
    uploads(&app)?.on_disk(apply).await
}

/// Receives the piece of the file at `offset`. Small pieces stay within the limits of proxies, and
/// let an upload outlast its connection.
pub(crate) async fn receive(
    app: Shared,
    uri: Uri,
    Document(piece): Document,
) -> ApiResult<StatusCode> {
    let revision = number(&uri, "revision")?;
    let offset = number(&uri, "offset")?;
    uploads(&app)?.on_disk(move |uploads| uploads.receive(revision, offset, &piece)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Downloads the line number and the reason of every record that the load has rejected.
pub(crate) async fn rejects(app: Shared) -> ApiResult<Response> {
    let uploads = uploads(&app)?;
    let none = || ApiError::new(Code::NotFound, "no file has been loaded");
    let files = uploads.state.borrow().upload.as_ref().map(|one| Files::of(&uploads.dir, one));
    let file = tokio::fs::File::open(files.ok_or_else(none)?.rejects).await.map_err(|_| none())?;
    let pieces = stream::try_unfold(file, |mut file| async move {
        let mut piece = Vec::with_capacity(DOWNLOAD_PIECE_BYTES);
        std::io::Result::Ok((file.read_buf(&mut piece).await? > 0).then_some((piece, file)))
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"rejects.ndjson\""),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}
