//! Serves the photos that `platbook pull` has copied.
//!
//! Every request reads the listing, so a photo disappears as soon as its listing no longer shows
//! it, whether or not the file has been removed yet.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_api::{ApiError, Reader};
use platbook_listing::media::COPIED_PHOTOS;
use platbook_protocol::problem::Code;
use platbook_storage::{Location, image_type, photo_directory};
use tokio::sync::OnceCell;

use crate::app::App;
use crate::reply::{ApiResult, not_found};
use crate::store::read_store;

/// The place of the copies. It is opened on first use, because `pull` may create it later.
pub(crate) struct Photos {
    location: Location,
    storage: OnceCell<Arc<dyn ObjectStore>>,
}

impl Photos {
    pub(crate) fn new(location: Location) -> Photos {
        Photos { location, storage: OnceCell::new() }
    }

    async fn read(&self, path: String) -> anyhow::Result<Option<Bytes>> {
        let storage = self.storage.get_or_try_init(async || self.location.open()).await?;
        match storage.get(&path.into()).await {
            Ok(file) => Ok(Some(file.bytes().await?)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Handles `GET /photos/{source}/{name}/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    Path((source, name, id)): Path<(String, String, String)>,
) -> ApiResult<Response> {
    let is_name = platbook_protocol::group::is_name;
    let is_valid =
        is_name(&source) && is_name(&name) && platbook_protocol::ListingId::try_new(&id).is_ok();
    let photos = app.photos.as_ref().filter(|_| is_valid).ok_or_else(not_found)?;
    let stored = read_store(&app, app.client.get(id.as_str())).await?;
    let stored = stored.filter(|stored| reader.may_read(&stored.zip)).ok_or_else(not_found)?;
    let path = format!("{COPIED_PHOTOS}{source}/{name}/{}", platbook_http::encode(&id));
    let listing = platbook_listing::read(stored.body()).into_public();
    if !listing.is_some_and(|listing| listing.photos().contains(&path)) {
        return Err(not_found());
    }
    let image = photos.read(format!("{}/{name}", photo_directory(&source, &id))).await;
    let image = image.map_err(|error| {
        tracing::warn!(error = format!("{error:#}"), "cannot read a photo");
        ApiError::new(Code::NotReady, "photos are unavailable right now")
    })?;
    let image = image.ok_or_else(not_found)?;
    let headers = [
        (header::CONTENT_TYPE, image_type(&image).ok_or_else(not_found)?),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
        // A withdrawn photo must not stay in a shared cache, or for long in a browser.
        (header::CACHE_CONTROL, "private, max-age=300"),
    ];
    Ok((headers, image).into_response())
}
