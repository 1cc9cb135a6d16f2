//! The HTTP API, as specified in `docs/http-api.md` and `openapi.json`.
//!
//! - Middleware: [`observe`] handles request IDs, metrics and admission control,
//!   [`response_length`] handles framing, and [`holding`] ties permits to responses.
//! - Writes: [`writes`] for single listings, with preconditions in [`conditions`], and [`bulk`] for
//!   many. Both read requests through [`body`], and [`bulk_memory`] accounts for decompression.
//!   [`ingest`] takes the ingester's batches, and [`checkpoints`] the progress of feeds.
//! - Reads: [`zips`] by ZIP, [`export`] by shard and [`listings`] by ID, all using [`rendering`].
//! - Change streams: [`changes`] for standalone consumers and [`members`] for consumer groups.
//!   [`group_restart`] repositions a group across split shards.
//! - Administration: [`groups`], [`lists`] (quarantine and suspects), [`cluster`],
//!   [`explain`], [`placement`], [`repairs`] and [`agreement`].
//! - Disaster recovery: [`backup`], [`restore`], [`restore_batch`] and [`rewind`].
//! - Introspection: [`process`] (health, metrics and version) and [`openapi`].
//! - Authorization: [`permissions`] per route, ZIP restrictions in [`reader`], and the public view
//!   in [`visible`].

mod agreement;
mod backup;
pub(crate) mod body;
pub(crate) mod bulk;
mod bulk_memory;
pub(crate) mod changes;
mod checkpoints;
pub(crate) mod cluster;
mod cluster_health;
pub(crate) mod conditions;
mod explain;
pub(crate) mod export;
mod future_times;
mod group_restart;
pub(crate) mod groups;
pub(crate) mod holding;
mod ingest;
pub(crate) mod listings;
pub(crate) mod lists;
pub(crate) mod members;
pub(crate) mod node_problems;
mod observe;
pub(crate) mod openapi;
pub(crate) mod permissions;
pub(crate) mod placement;
pub(crate) mod process;
pub(crate) mod reader;
pub(crate) mod rendering;
mod repairs;
pub(crate) mod response_length;
mod restore;
mod restore_batch;
mod restore_record;
mod restore_source;
mod rewind;
mod segmented;
mod vetting;
mod visible;
pub(crate) mod writes;
pub(crate) mod zips;

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{delete, get, post};
use platbook_protocol::problem::Code;

use crate::app::App;
use crate::problem::ApiError;

/// All routes of the router.
pub(crate) fn routes(app: Arc<App>) -> Router {
    // These routes bypass admission control, so they remain available under overload.
    let process = Router::new()
        .route("/healthz", get(process::health))
        .route("/readyz", get(process::ready))
        .route("/metrics", get(process::metrics))
        .route("/v1/openapi.json", get(openapi::get))
        .route("/v1/version", get(process::version));
    let api = Router::new()
        .route("/v1/zips/{zip}/listings", get(zips::get))
        .route("/v1/listings", get(listings::compare).post(bulk::post))
        .route("/v1/listings/{id}", get(listings::get).put(writes::put).delete(writes::delete))
        .route("/v1/ingest", post(ingest::post))
        .route("/v1/checkpoints", get(checkpoints::list))
        .route(
            "/v1/checkpoints/{name}",
            get(checkpoints::get).put(checkpoints::put).delete(checkpoints::delete),
        )
        .route("/v1/export", get(export::get))
        .route("/v1/quarantine", get(lists::quarantine).post(lists::put))
        .route(
            "/v1/quarantine/{message_id}",
            get(lists::quarantined).delete(lists::drop_quarantined),
        )
        .route("/v1/quarantine/{message_id}/retry", post(lists::retry))
        .route("/v1/explain/{id}", get(explain::get))
        .route("/v1/suspects", get(lists::suspects))
        .route("/v1/suspects/{id}", delete(lists::drop_suspect))
        .route("/v1/groups", get(groups::list))
        .route("/v1/groups/{name}", get(groups::show).post(groups::create).delete(groups::delete))
        .route("/v1/groups/{name}/seek", post(groups::seek))
        .route("/v1/groups/{name}/owner", post(groups::set_owner))
        .route("/v1/groups/{name}/pause", post(groups::pause))
        .route("/v1/groups/{name}/resume", post(groups::resume))
        .route("/v1/groups/{name}/ack", post(members::acknowledge))
        .route("/v1/groups/{name}/members/{member}", post(members::attend).delete(members::leave))
        .route("/v1/backup/ordering", post(backup::ordering))
        .route("/v1/restore", get(restore::get))
        .route("/v1/restore/begin", post(restore::begin))
        .route("/v1/restore/batch", post(restore_batch::post))
        .route("/v1/restore/finish", post(restore::finish))
        .route("/v1/cluster", get(cluster::status))
        .route("/v1/cluster/transfer-leader", post(cluster::transfer_leader))
        .route("/v1/cluster/replace-replica", post(cluster::replace_replica))
        .route("/v1/cluster/finish-upgrade", post(cluster::finish_upgrade))
        .route("/v1/cluster/repair-clock", post(repairs::repair_clock))
        .route("/v1/cluster/republish", post(repairs::republish))
        .route("/v1/cluster/compare-rows", post(agreement::compare_rows))
        .route("/v1/cluster/declare-rewind", post(rewind::declare))
        .route("/v1/cluster/add-node", post(placement::add_node))
        .route("/v1/cluster/drain", post(placement::drain))
        .route("/v1/cluster/remove", post(placement::remove))
        .route("/v1/cluster/split", post(placement::split))
        .route("/v1/cluster/plan", get(placement::plan));
    // Change streams are long-lived, so they have a separate pool of permits.
    let changes = Router::new()
        .route("/v1/changes", get(changes::get).post(changes::post))
        .route("/v1/groups/{name}/changes", get(members::changes).post(members::post_changes));
    api.route_layer(from_fn_with_state(app.clone(), observe::limit_in_flight))
        .merge(changes)
        .route_layer(from_fn_with_state(app.clone(), restore::gate))
        .route_layer(from_fn(reader::limit))
        .route_layer(from_fn(reader::narrow))
        .merge(process)
        .fallback(|| async { ApiError::new(Code::NotFound, "no such path") })
        .method_not_allowed_fallback(|| async {
            ApiError::new(Code::MethodNotAllowed, "this method is not allowed for this path")
        })
        .layer(from_fn_with_state(app.clone(), observe::observe))
        .with_state(app)
}
