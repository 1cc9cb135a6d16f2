//! Endpoints for group members: `/v1/groups/{name}/changes`, `/ack` and `/members/{member}`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode, Uri};
use platbook_protocol::ShardId;
use platbook_protocol::group::offset::progress;
use platbook_protocol::group::owner::{GroupAction, Requester};
use platbook_protocol::group::roster::{SESSION_MS_MAX, SESSION_MS_MIN};
use platbook_protocol::group::seal::Sealed;
use platbook_protocol::group::{ConsumerGroup, GroupChange};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::status::Renewal;
use platbook_protocol::token::{Position, Token, TokenError};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::changes;
use super::group_restart;
use super::groups::check_name;
use super::reader::Reader;
use crate::app::App;
use crate::changes::query::{ChangesQuery, Start};
use crate::changes::resume::{self, OnGone};
use crate::changes::session::Session;
use crate::groups::access::GroupCaller;
use crate::groups::committed::Scope;
use crate::groups::membership::{Member, Membership};
use crate::groups::offsets::Outcomes;
use crate::groups::{offsets, splits};
use crate::params::{self, Deadline, Document, OF_MEMBERS, Segment, Segments};
use crate::problem::ApiError;
use crate::read::query::number;

/// Default session timeout in seconds.
const SESSION_S: u32 = 15;
/// Maximum number of attempts to claim shards while the assignment keeps changing.
const CLAIMS_MAX: usize = 8;
/// Maximum number of times that one request may reposition the group across split shards.
const RESTARTS_MAX: usize = 4;
/// Parameters that each member chooses; the others are those of the group.
const OF_READER: [&str; 7] = ["late", "live", "wait", "heartbeat", "fields", "body", "limit"];

/// The parameters of a member.
pub(crate) struct MemberRequest {
    member: Member,
    /// Resume tokens that the member stored together with its own output.
    own: Vec<String>,
    /// Tokens that the member has received, which the store must still have. They move nothing.
    seen: Vec<String>,
    pairs: Vec<(String, String)>,
}

impl MemberRequest {
    pub(crate) fn parse(
        group: String,
        requester: Requester,
        pairs: Vec<(String, String)>,
    ) -> Result<MemberRequest, ApiError> {
        let (mut name, mut session_ms, mut own, mut rest) =
            (None, SESSION_S * 1_000, Vec::new(), Vec::new());
        let mut seen = Vec::new();
        for (key, value) in pairs {
            match key.as_str() {
                "member" => name = Some(value),
                "session" => session_ms = session(&value)?,
                "from" => own.push(value),
                "seen" => seen.push(value),
                key if OF_READER.contains(&key) => rest.push((key.to_string(), value)),
                other => {
                    let detail = format!("`{other}` is not a valid parameter for a group member");
                    return Err(ApiError::new(Code::BadQuery, detail));
                }
            }
        }
        let missing = || ApiError::new(Code::BadQuery, "the `member` parameter is required");
        let name = name.ok_or_else(missing)?;
        check_name(&group)?;
        check_name(&name)?;
        Ok(MemberRequest {
            member: Member { group, name, session_ms, requester },
            own,
            seen,
            pairs: rest,
        })
    }
}

fn session(value: &str) -> Result<u32, ApiError> {
    let seconds: u32 = number("session", value)?;
    let (min, max) = (SESSION_MS_MIN / 1_000, SESSION_MS_MAX / 1_000);
    match (min..=max).contains(&seconds) {
        true => Ok(seconds * 1_000),
        false => {
            let detail =
                format!("session: {seconds} is out of range; expected {min} to {max} seconds");
            Err(ApiError::new(Code::BadQuery, detail))
        }
    }
}

/// `GET /v1/groups/{name}/changes?member=`: joins the group, and streams the changes of the
/// member's shards after the acknowledged ones, until the assignment changes.
pub(crate) async fn changes(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    reader: Reader,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    follow(
        app,
        reader,
        MemberRequest::parse(name, requester, params::query_with(&uri, OF_MEMBERS)?)?,
        &headers,
    )
    .await
}

/// `POST /v1/groups/{name}/changes`: like `GET`, for tokens that are too long for a URL.
pub(crate) async fn post_changes(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    reader: Reader,
    headers: HeaderMap,
    Document(body): Document,
) -> Result<Response, ApiError> {
    follow(
        app,
        reader,
        MemberRequest::parse(name, requester, params::object_with(&body, OF_MEMBERS)?)?,
        &headers,
    )
    .await
}

async fn follow(
    app: Arc<App>,
    reader: Reader,
    asked: MemberRequest,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(headers, &app.limits)?;
    let permit = changes::permit(&app)?;
    for _ in 0..RESTARTS_MAX {
        let opened = open(&app, &asked, headers, deadline).await?;
        if let Some((session, query, membership)) = opened {
            let session = session.of_member(membership);
            return Ok(changes::stream_response(&app, reader, session, &query, permit));
        }
    }
    let detail = format!("group {} was repositioned repeatedly; retry later", asked.member.group);
    Err(ApiError::new(Code::StaleGeneration, detail))
}

/// Opens a member's stream. Returns `None` if the group was repositioned and a retry is needed.
async fn open(
    app: &Arc<App>,
    asked: &MemberRequest,
    headers: &HeaderMap,
    deadline: Instant,
) -> Result<Option<(Session, ChangesQuery, Membership)>, ApiError> {
    let MemberRequest { member, own, seen, pairs } = asked;
    let (group, mut positions) = take_part(app, member, deadline).await?;
    let map = app.map_with(group.start.keys(), deadline).await?;
    let seen = issued_to(&group, seen)?;
    app.witness.confirm_seen(&seen, |shard| positions.contains_key(&shard), &map, deadline).await?;
    for text in own {
        let sealed = app.groups.unseal(&member.group, text, None, deadline).await?;
        // Positions from before the last seek no longer count.
        if sealed.generation >= group.origin {
            let stored = token(sealed.token, &map)?;
            app.witness.confirm_token(sealed.token, &stored, |_| false, &map, deadline).await?;
            raise(&mut positions, stored.shards);
        }
    }
    let shares = (&*map, &mut positions);
    let needs = splits::hold_back(app, &member.group, &group, shares, deadline).await;
    // The parameters of the member override those of the group.
    let is_chosen = |name: &String| pairs.iter().any(|(chosen, _)| chosen == name);
    let fixed = group.settings.query.iter().filter(|(name, _)| !is_chosen(name)).cloned();
    let pairs = fixed.chain(pairs.iter().cloned()).collect();
    let mut query = ChangesQuery::parse(pairs, headers)?;
    query.from = Start::Token(resume::token_of(&map, positions.clone()));
    let on_gone = if query.is_history { OnGone::Refuse } else { OnGone::Resync };
    let before = positions.clone();
    let session = resume::open(app, &query, &map, positions, on_gone, deadline).await?;
    let moved = (&before, session.positions());
    if group_restart::start_again(app, member, &group, &map, moved, deadline).await? {
        return Ok(None);
    }
    let membership = Membership::new(app.clone(), member.clone(), &group, needs);
    Ok(Some((session, query, membership)))
}

/// Unseals the tokens of this group. The others belong to a deleted group of the same name.
fn issued_to<'a>(group: &ConsumerGroup, texts: &'a [String]) -> Result<Vec<&'a str>, ApiError> {
    let mut tokens = Vec::new();
    for text in texts {
        let refused = |error: TokenError| ApiError::new(error.code(), format!("seen: {error}"));
        let sealed = Sealed::parse(text).map_err(refused)?;
        if sealed.is_of(&group.secret) {
            tokens.push(sealed.token);
        }
    }
    Ok(tokens)
}

/// Joins the group, or renews the session, and claims the member's shards.
async fn take_part(
    app: &App,
    member: &Member,
    deadline: Instant,
) -> Result<(ConsumerGroup, BTreeMap<ShardId, Position>), ApiError> {
    for _ in 0..CLAIMS_MAX {
        let group = member.join(app, deadline).await?;
        let share = group.share_of(&member.name);
        let claimed = offsets::claim(app, &member.group, &group, &share, deadline).await?;
        let positions: Option<BTreeMap<ShardId, Position>> =
            claimed.into_iter().map(|(shard, at)| at.map(|at| (shard, at))).collect();
        // `None`: the assignment has changed, and another member has claimed the shard.
        if let Some(positions) = positions {
            return Ok((group, positions));
        }
    }
    let detail = format!("the membership of group {} keeps changing; retry later", member.group);
    Err(ApiError::new(Code::StaleGeneration, detail))
}

/// Advances positions to those that the member has stored.
fn raise(positions: &mut BTreeMap<ShardId, Position>, own: BTreeMap<ShardId, Position>) {
    for (shard, own) in own {
        if let Some(position) = positions.get_mut(&shard)
            && progress(position) < progress(&own)
        {
            *position = own;
        }
    }
}

/// Decodes a token of this cluster.
pub(crate) fn token(text: &str, map: &ShardMap) -> Result<Token, ApiError> {
    let refused = |error: TokenError| ApiError::new(error.code(), error.to_string());
    Token::decode_for(text, map.cluster, map.incarnation).map_err(refused)
}

/// Body of `POST /v1/groups/{name}/ack`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acknowledgement {
    token: String,
}

/// `POST /v1/groups/{name}/ack`: acknowledges every change up to a token of the group's stream.
pub(crate) async fn acknowledge(
    State(app): State<Arc<App>>,
    Segment(name): Segment,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let bad = |error: serde_json::Error| ApiError::new(Code::BadJson, error.to_string());
    let Acknowledgement { token: text } = serde_json::from_slice(&body).map_err(bad)?;
    let map = app.shard_map(deadline).await?;
    let sealed = app.groups.unseal(&name, &text, Some(&requester), deadline).await?;
    let token = token(sealed.token, &map)?;
    let generation = sealed.generation;
    let scope = Scope { incarnation: map.incarnation, epoch: map.epoch, generation };
    app.cadence.gather(deadline).await;
    let (moved, unmoved) =
        offsets::divide(&app, &name, scope, token.shards.clone(), deadline).await?;
    let is_unmoved = |shard| unmoved.contains_key(&shard);
    app.witness.confirm_token(sealed.token, &token, is_unmoved, &map, deadline).await?;
    let mut done =
        acknowledge_all(&app, &map, (&name, generation), moved.clone(), deadline).await?;
    if done.values().all(Option::is_some) {
        app.committed.record(&name, scope, moved);
        return Ok(axum::Json(json!({"acknowledged": token.shards.len()})).into_response());
    }
    // The refusal names every shard that the member has lost, so the others are asked too.
    app.committed.forget(&name);
    app.witness.confirm_token(sealed.token, &token, |_| false, &map, deadline).await?;
    done.extend(offsets::acknowledge(&app, &name, generation, &unmoved, deadline).await?);
    let stale: Vec<u32> =
        done.iter().filter(|(_, at)| at.is_none()).map(|(shard, _)| shard.0).collect();
    let mut members = serde_json::Map::new();
    members.insert("shards".into(), stale.into());
    let detail = format!("another member of group {name} reads some of these shards now");
    Err(ApiError::new(Code::StaleGeneration, detail).with_members(members))
}

/// Acknowledges all positions concurrently, except that a parent shard goes first until its changes
/// up to the split are known to be acknowledged.
async fn acknowledge_all(
    app: &App,
    map: &ShardMap,
    (name, generation): (&str, u64),
    mut positions: BTreeMap<ShardId, Position>,
    deadline: Instant,
) -> Result<Outcomes, ApiError> {
    let mut done = Outcomes::new();
    for (shard, born) in splits::parents(map, &positions) {
        let change = (name.to_string(), generation, shard, born);
        if app.groups.has_acknowledged(&change) {
            continue;
        }
        let Some(position) = positions.remove(&shard) else { continue };
        let one = [(shard, position)].into();
        let outcome = offsets::acknowledge(app, name, generation, &one, deadline).await?;
        if matches!(outcome.get(&shard), Some(Some(Position::Follow { seq })) if *seq >= born) {
            app.groups.note_acknowledged(change);
        }
        done.extend(outcome);
    }
    done.extend(offsets::acknowledge(app, name, generation, &positions, deadline).await?);
    Ok(done)
}

/// `POST /v1/groups/{name}/members/{member}`: joins the group, or renews the session.
pub(crate) async fn attend(
    State(app): State<Arc<App>>,
    Segments(group, member): Segments,
    GroupCaller(requester): GroupCaller,
    uri: Uri,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let mut pairs = params::query(&uri)?;
    pairs.push(("member".to_string(), member));
    let MemberRequest { member, .. } = MemberRequest::parse(group, requester, pairs)?;
    let group = member.join(&app, deadline).await?;
    let renewal = Renewal {
        member: member.name.clone(),
        generation: group.generation,
        shards: group.share_of(&member.name),
        session: member.session_ms / 1_000,
    };
    Ok(axum::Json(json!(renewal)).into_response())
}

/// `DELETE /v1/groups/{name}/members/{member}`: leaves the group and frees its shards immediately.
pub(crate) async fn leave(
    State(app): State<Arc<App>>,
    Segments(group, member): Segments,
    GroupCaller(requester): GroupCaller,
    Deadline(deadline): Deadline,
) -> Result<StatusCode, ApiError> {
    check_name(&group)?;
    check_name(&member)?;
    let action = GroupAction::Change(GroupChange::Leave { member });
    app.groups.change_present(&group, &requester, action, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}
