//! Runs each part of a request on a replica that holds its market.
//!
//! The replica that receives a request checks the caller's access and reads the listings. Others
//! get the request's parameters, with the caller's ZIP limit as a further `visible_zips`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::State;
use futures_util::future::join_all;
use http::StatusCode;
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_protocol::codec;
use platbook_protocol::problem::Code;
use platbook_server::Caller;
use platbook_server::blocking::blocking;
use platbook_valuation::MarketId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::params::Params;
use super::{App, MIN_AT_TIMEOUT, Result, unavailable};
use crate::group::{Group, Holdings, Read, is_lagging};

const REQUEST_BYTES_MAX: usize = 256 << 20;

/// Work on items that each belong to at most one market.
pub(super) trait Task: Sized + Send + Sync + 'static {
    const ROUTE: &'static str;
    type Item: Serialize + DeserializeOwned + Send + Sync + 'static;
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Parses and removes the task's parameters.
    fn take(params: &mut Params, reader: Reader) -> Result<Self>;

    fn market(app: &App, item: &Self::Item) -> Option<MarketId>;

    fn run(&self, app: &App, items: Vec<Self::Item>) -> Result<Vec<Self::Output>>;

    /// Returns whether an item may need a model of its own, and must not delay other requests.
    fn is_slow(_: &Self::Item) -> bool {
        false
    }
}

#[derive(Deserialize, Serialize)]
struct Request<I> {
    params: Vec<(String, String)>,
    min_at: Option<u64>,
    items: Vec<I>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Reply<O> {
    /// In no particular order.
    pub(super) outputs: Vec<O>,
    /// The time up to which the other replicas had applied writes.
    pub(super) at: u64,
}

/// A task together with the parameters from which another replica can parse it.
pub(super) struct Query<T> {
    pub(super) task: Arc<T>,
    params: Vec<(String, String)>,
    pub(super) min_at: Option<u64>,
}

impl<T: Task> Query<T> {
    pub(super) fn take(params: &mut Params, reader: &Reader) -> Result<Query<T>> {
        let mut all = params.0.clone();
        if let Some(prefixes) = reader.caller().and_then(Caller::zip_prefixes) {
            // No ZIP starts with a space, so an empty list stays a limit.
            let valid = prefixes.iter().map(String::as_str).filter(|it| !it.contains(','));
            all.push(("visible_zips".into(), valid.chain([" "]).collect::<Vec<_>>().join(",")));
        }
        Ok(Query { task: Arc::new(T::take(params, reader.clone())?), params: all, min_at: None })
    }

    pub(super) async fn run(
        &self,
        app: &Arc<App>,
        items: Vec<T::Item>,
    ) -> Result<Reply<T::Output>> {
        let mut reply = Reply { outputs: Vec::new(), at: u64::MAX };
        let items = match &app.group {
            Some(group) => self.forward(app, group, items, &mut reply).await?,
            None => items,
        };
        if !items.is_empty() {
            reply.outputs.extend(run_here(app, self.task.clone(), items).await?);
        }
        Ok(reply)
    }

    /// Returns the items that this replica holds, or that no other has answered for.
    async fn forward(
        &self,
        app: &Arc<App>,
        group: &Group,
        items: Vec<T::Item>,
        reply: &mut Reply<T::Output>,
    ) -> Result<Vec<T::Item>> {
        let locate =
            |app: &App| Ok(items.into_iter().map(|it| (T::market(app, &it), it)).collect());
        let mut left: Vec<_> = app.compute(&app.threads, locate).await?;
        let mut local = Vec::new();
        let mut failed = BTreeSet::new();
        while !left.is_empty() {
            let mut parts: BTreeMap<String, Vec<_>> = BTreeMap::new();
            for (market, item) in left.drain(..) {
                let foreign = market.filter(|id| !app.engine.state().held.contains_key(id));
                match foreign.and_then(|id| group.holder(id, &failed)) {
                    Some(member) => parts.entry(member).or_default().push((market, item)),
                    None => local.push(item),
                }
            }
            let calls = parts.iter().map(|(member, part)| self.ask(group, member, part));
            let answers = join_all(calls.collect::<Vec<_>>()).await;
            for ((member, part), answer) in parts.into_iter().zip(answers) {
                if let Some(Reply { outputs, at }) = answer.transpose()? {
                    reply.outputs.extend(outputs);
                    reply.at = reply.at.min(at);
                } else {
                    failed.insert(member);
                    left.extend(part);
                }
            }
        }
        Ok(local)
    }

    /// Returns the reply or the caller's mistake, or `None` if another replica should be asked.
    async fn ask(
        &self,
        group: &Group,
        member: &str,
        part: &[(Option<MarketId>, T::Item)],
    ) -> Option<Result<Reply<T::Output>>> {
        #[derive(Deserialize)]
        struct Refusal {
            code: String,
            detail: String,
        }
        let items = part.iter().map(|(_, item)| item).collect();
        let request = Request { params: self.params.clone(), min_at: self.min_at, items };
        let response =
            group.call(member, T::ROUTE, serde_json::to_vec(&request).ok()?).await.ok()?;
        if response.status() == StatusCode::BAD_REQUEST {
            let Refusal { code, detail } = serde_json::from_slice(response.body()).ok()?;
            return Some(Err(ApiError::new(Code::try_parse(&code)?, detail)));
        }
        serde_json::from_slice(response.body()).ok().map(Ok)
    }
}

async fn run_here<T: Task>(
    app: &Arc<App>,
    task: Arc<T>,
    items: Vec<T::Item>,
) -> Result<Vec<T::Output>> {
    let pool = if items.iter().any(T::is_slow) { &app.fitting_threads } else { &app.threads };
    app.compute(pool, move |app| task.run(app, items)).await
}

/// Returns the request of another member, whose credentials cover all ZIPs.
async fn receive_bytes(reader: &Reader, body: Body) -> Result<Bytes> {
    reader.check(&[])?;
    to_bytes(body, REQUEST_BYTES_MAX).await.map_err(|error| bad(error.to_string()))
}

pub(super) async fn receive<R: DeserializeOwned>(reader: &Reader, body: Body) -> Result<R> {
    let bytes = receive_bytes(reader, body).await?;
    serde_json::from_slice(&bytes).map_err(|error| bad(error.to_string()))
}

pub(super) async fn read(
    State(app): State<Arc<App>>,
    reader: Reader,
    body: Body,
) -> Result<Vec<u8>> {
    let bytes = receive_bytes(&reader, body).await?;
    let read: Read = codec::decode(&bytes).map_err(|error| bad(error.to_string()))?;
    if let Read::Revisions { min_at, .. } = &read {
        app.wait_until(*min_at, MIN_AT_TIMEOUT).await;
    }
    let is_lagging = is_lagging(&app.engine.state(), &app.monitor);
    // The request pools are avoided, because their threads may be waiting for the caller.
    let answer = async { blocking(move || read.answer(&app.engine, is_lagging)).await? };
    answer.await.map_err(|error: anyhow::Error| unavailable("read the database", error))
}

pub(super) async fn answer<T: Task>(
    State(app): State<Arc<App>>,
    reader: Reader,
    body: Body,
) -> Result<Json<Reply<T::Output>>> {
    let Request { params, min_at, items } = receive(&reader, body).await?;
    let task = Arc::new(T::take(&mut Params(params), reader)?);
    let at = app.wait_until(min_at.unwrap_or(0), MIN_AT_TIMEOUT).await;
    Ok(Json(Reply { outputs: run_here(&app, task, items).await?, at }))
}

pub(super) async fn holdings(
    State(app): State<Arc<App>>,
    reader: Reader,
) -> Result<Json<Holdings>> {
    reader.check(&[]).map(|()| Json(Holdings::of(&app.engine, &app.monitor)))
}
