//! `GET /v1/comps/revisions/{id}`: the revision of a listing in this replica's database, or in
//! that of a replica that stores it.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_api::Reader;
use platbook_api::params::{self, Segment};
use platbook_protocol::status::HeldRevision;

use super::{App, Result, unavailable};
use crate::group;

pub(super) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> Result<Json<HeldRevision>> {
    reader.check(&[])?;
    let id = params::listing_id(&id)?;
    let version = group::version(&app.engine, app.group.as_deref(), id.as_str()).await;
    let version = version.map_err(|error| unavailable("read a revision", error))?;
    let live = version.filter(|version| version.is_live);
    Ok(Json(HeldRevision { revision: live.map(|version| version.revision.0) }))
}
