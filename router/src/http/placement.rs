//! `/v1/cluster/...`: adds, drains and removes nodes, splits shards and reports planned moves.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::Uri;
use platbook_protocol::map::Node;
use platbook_protocol::placement::{GetPlan, Order, Plan, PlannedStep, StepKind};
use platbook_protocol::problem::Code;
use platbook_protocol::{NodeId, ShardId, codec};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::{of_order, parse};
use crate::app::App;
use crate::nodes::leader::PossibleEffect;
use crate::params::{self, Deadline, Document};
use crate::problem::ApiError;
use crate::read::query::number;

/// Default number of steps returned in a plan.
const PLAN_STEPS: u32 = 100;

/// Body of `POST /v1/cluster/add-node`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AddBody {
    node: u64,
    address: String,
    #[serde(default)]
    zone: String,
}

/// `POST /v1/cluster/add-node`: `{"node":n,"address":"host:port","zone":"z"}`.
pub(crate) async fn add_node(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let AddBody { node, address, zone } = parse(&body)?;
    order(&app, deadline, Order::Add(Node { id: NodeId(node), address, zone })).await
}

/// Body of `POST /v1/cluster/drain`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainBody {
    node: u64,
    #[serde(default)]
    stop: bool,
}

/// `POST /v1/cluster/drain`: takes `{"node":n}`. Adding `"stop":true` cancels the drain.
pub(crate) async fn drain(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let DrainBody { node, stop } = parse(&body)?;
    let wanted = if stop { Order::Resume } else { Order::Drain };
    order(&app, deadline, wanted(NodeId(node))).await
}

/// Body of `POST /v1/cluster/remove`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RemoveBody {
    node: u64,
}

/// `POST /v1/cluster/remove`: takes `{"node":n}`. The node must hold no replicas.
pub(crate) async fn remove(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let RemoveBody { node } = parse(&body)?;
    order(&app, deadline, Order::Remove(NodeId(node))).await
}

/// Body of `POST /v1/cluster/split`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SplitBody {
    shard: u32,
    new: Option<u32>,
}

/// `POST /v1/cluster/split`: takes `{"shard":n}`. Passing the new shard's ID as `"new":m` makes the
/// request idempotent.
pub(crate) async fn split(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let SplitBody { shard, new } = parse(&body)?;
    let next = app.shard_map(deadline).await?.shards.iter().map(|shard| shard.id.0 + 1).max();
    let new = ShardId(new.or(next).unwrap_or(1));
    order(&app, deadline, Order::Split { shard: ShardId(shard), new }).await
}

/// Executes a placement command. Commands are idempotent.
async fn order(app: &App, deadline: Instant, order: Order) -> Result<Response, ApiError> {
    let (effect, request) = (PossibleEffect::default(), codec::encode(&order));
    let leaders = app.shards.leaders();
    let ordered = leaders
        .write(ShardId::SYSTEM, "order", deadline, &effect, |_| request.clone().into())
        .await;
    let epoch: u64 = ordered.map_err(of_order)?;
    app.cluster_view.mark_outdated();
    // Wait for the new map so that later requests see it. The command is committed either way.
    let _shown = tokio::time::timeout_at(deadline, app.cluster_view.reached(epoch)).await;
    Ok(axum::Json(json!({"epoch": epoch})).into_response())
}

/// `GET /v1/cluster/plan?steps=n`: returns the running moves and the next planned ones.
pub(crate) async fn plan(
    State(app): State<Arc<App>>,
    uri: Uri,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let mut steps_max = PLAN_STEPS;
    for (name, value) in params::query(&uri)? {
        match name.as_str() {
            "steps" => steps_max = number(&name, &value)?,
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    let request = codec::encode(&GetPlan { steps_max });
    let leaders = app.shards.leaders();
    let asked = leaders.read(ShardId::SYSTEM, "plan", deadline, |_| request.clone().into());
    let Plan { running, next } = asked.await?;
    let steps = |steps: Vec<PlannedStep>| steps.into_iter().map(of_step).collect::<Vec<Value>>();
    let response = json!({"running": steps(running), "next": steps(next)});
    Ok(axum::Json(response).into_response())
}

fn of_step(step: PlannedStep) -> Value {
    json!({
        "shard": step.shard.0,
        "from": step.from.map(|node| node.0),
        "to": step.to.map(|node| node.0),
        "moves": match step.kind {
            StepKind::Replica => "replica",
            StepKind::Leadership => "leadership",
            StepKind::Split => "slots",
        },
        "reason": step.reason,
    })
}
