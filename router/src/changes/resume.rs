//! Determines where a change stream starts or resumes.
//!
//! A consumer sends the last resume token that it stored, and [`positions`] decodes it. If the
//! changes after a position are no longer retained, [`open`] either catches up from current rows or
//! returns an error with two alternative tokens. Streams of group members are also opened here, at
//! the offsets that `http/members.rs` reads.
//!
//! Losing the connection to a node does not end the stream; `shard_source.rs` reconnects.

use std::collections::BTreeMap;
use std::sync::Arc;

use platbook_protocol::history::marks::{Marks, marks_of};
use platbook_protocol::lineage::{self, CompletedSplit};
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{Seq, ShardId, Slot, TimeMs};
use tokio::time::Instant;

use super::newest;
use super::query::{ChangesQuery, Live, Start};
use super::session::Session;
use super::shard_source::SourceError;
use crate::app::App;
use crate::error::Failure;
use crate::problem::ApiError;

/// Waits for a shard map that contains every shard in the resume token. An older map would drop the
/// new shard's position and cause its changes to be delivered again.
pub(crate) async fn map_for(
    app: &App,
    from: &Start,
    deadline: Instant,
) -> Result<Arc<ShardMap>, ApiError> {
    let map = app.settled_map(deadline).await?;
    let Start::Token(text) = from else { return Ok(map) };
    // An invalid token is reported later, by `positions`.
    match Token::decode_for(text, map.cluster, map.incarnation) {
        Ok(token) => Ok(app.map_with(token.shards.keys(), deadline).await?),
        Err(_) => Ok(map),
    }
}

/// Where to start in each selected shard.
pub(crate) async fn positions(
    app: &Arc<App>,
    query: &ChangesQuery,
    map: &ShardMap,
    deadline: Instant,
) -> Result<BTreeMap<ShardId, Position>, ApiError> {
    let shards = shards_of(query, map)?;
    let follow = |seq| Position::Follow { seq };
    match &query.from {
        Start::Token(text) => of_token(text, query, map, &shards),
        // Start at zero; `open` advances each position to the oldest retained change.
        Start::Beginning if query.is_history => {
            Ok(shards.iter().map(|shard| (*shard, follow(Seq(0)))).collect())
        }
        Start::Beginning => Ok(states(newest::newest(app, &shards, deadline).await?)),
        Start::Now => {
            let newest = newest::newest(app, &shards, deadline).await?;
            Ok(newest.into_iter().map(|(shard, seq)| (shard, follow(seq))).collect())
        }
        Start::Time(at) => since(app, query, map, &shards, *at, deadline).await,
    }
}

/// The last change of each shard before a time.
async fn since(
    app: &Arc<App>,
    query: &ChangesQuery,
    map: &ShardMap,
    shards: &[ShardId],
    at: TimeMs,
    deadline: Instant,
) -> Result<BTreeMap<ShardId, Position>, ApiError> {
    let asked = shards.iter().map(|shard| newest::change_before(app, *shard, at, deadline));
    let found = futures_util::future::try_join_all(asked).await?;
    let is_known = found.iter().all(Option::is_some);
    let from = |seq: Option<Seq>| Position::Follow { seq: seq.unwrap_or_default() };
    let positions = shards.iter().copied().zip(found.into_iter().map(from)).collect();
    if is_known {
        return Ok(positions);
    }
    // The time predates the retained log, so reject it like any other expired position.
    let query = ChangesQuery { is_history: true, ..query.clone() };
    let session = open(app, &query, map, positions, OnGone::Refuse, deadline).await?;
    Ok(session.positions().clone())
}

/// Returns positions at the start of each shard's snapshot.
fn states(newest: BTreeMap<ShardId, Seq>) -> BTreeMap<ShardId, Position> {
    let state = |seq| Position::State { seq, cursor: Vec::new() };
    newest.into_iter().map(|(shard, seq)| (shard, state(seq))).collect()
}

/// The shards of the selected ZIPs, or the selected shards, or all.
fn shards_of(query: &ChangesQuery, map: &ShardMap) -> Result<Vec<ShardId>, ApiError> {
    for shard in &query.shards {
        if *shard == ShardId::SYSTEM || map.shard(*shard).is_none() {
            let detail = format!("shard {shard} does not exist");
            return Err(ApiError::new(Code::BadQuery, detail));
        }
    }
    let of_zip = |zip| map.shard_of(Slot::of_zip(zip)).map(|shard| shard.id);
    let mut shards: Vec<ShardId> = match (query.zips.is_empty(), query.shards.is_empty()) {
        (false, _) => query.zips.iter().filter_map(of_zip).collect(),
        (true, false) => query.shards.clone(),
        (true, true) => map.shards.iter().map(|shard| shard.id).collect(),
    };
    shards.sort_unstable();
    shards.dedup();
    shards.retain(|shard| *shard != ShardId::SYSTEM);
    if let Some(outside) = query.shards.iter().find(|shard| !shards.contains(shard)) {
        let detail = format!("shard {outside} holds none of the requested ZIPs");
        return Err(ApiError::new(Code::ImpossibleFilter, detail));
    }
    if !query.shards.is_empty() {
        shards.retain(|shard| query.shards.contains(shard));
    }
    match shards.is_empty() {
        true => Err(ApiError::new(Code::ImpossibleFilter, "no shard holds the requested ZIPs")),
        false => Ok(shards),
    }
}

fn of_token(
    text: &str,
    query: &ChangesQuery,
    map: &ShardMap,
    shards: &[ShardId],
) -> Result<BTreeMap<ShardId, Position>, ApiError> {
    let refused = |error: platbook_protocol::token::TokenError| {
        ApiError::new(error.code(), error.to_string())
    };
    let token = Token::decode_for(text, map.cluster, map.incarnation).map_err(refused)?;
    // An explicit shard list must include any children split off since the token was issued.
    let is_missing = |birth: &CompletedSplit| {
        birth.epoch > token.epoch
            && query.shards.contains(&birth.parent)
            && !query.shards.contains(&birth.child)
            && query.zips.is_empty()
    };
    if let Some(CompletedSplit { parent, child, .. }) = map.births().into_iter().find(is_missing) {
        let detail = format!(
            "shard {parent} was split after this token was issued; also request shard {child}"
        );
        return Err(ApiError::new(Code::TokenScope, detail));
    }
    lineage::resume(map, token.epoch, &token.shards, shards).map_err(|shard| {
        let detail = match query.zips.is_empty() && query.shards.is_empty() {
            true => format!(
                "the token covers {} of {} shards: specify the `zip` or `shard` it was issued for",
                token.shards.len(),
                shards.len()
            ),
            false => format!("the token does not cover shard {shard}"),
        };
        ApiError::new(Code::TokenScope, detail)
    })
}

/// The error for a position that cannot be opened.
fn refused(end: SourceError) -> ApiError {
    let detail = end.to_string();
    match end {
        SourceError::Foreign { .. } => ApiError::new(Code::TokenScope, detail),
        SourceError::Future { .. } => ApiError::new(Code::TokenFuture, detail),
        SourceError::Rewound { .. } => ApiError::new(Code::TokenIncarnation, detail),
        SourceError::Unavailable { shard, reason } => Failure::Unavailable { shard, reason }.into(),
        SourceError::Gone { .. } => ApiError::new(Code::TokenTooOld, detail),
    }
}

/// Builds the error for changes that are no longer retained, with tokens from which to continue.
/// `reached` holds the available positions nearest to the requested ones.
async fn gone_error(
    app: &App,
    map: &ShardMap,
    reached: BTreeMap<ShardId, Position>,
    gone: &SourceError,
    deadline: Instant,
) -> ApiError {
    let shards: Vec<ShardId> = reached.keys().copied().collect();
    let resync = match newest::newest(app, &shards, deadline).await {
        Ok(newest) => token_of(map, states(newest)),
        Err(failure) => return failure.into(),
    };
    let mut members = serde_json::Map::new();
    if let SourceError::Gone { shard, earliest, newest, .. } = gone {
        members.insert("shard".into(), shard.0.into());
        members.insert("oldest".into(), (earliest.0 + 1).to_string().into());
        members.insert("newest".into(), newest.0.to_string().into());
    }
    members.insert("earliest".into(), token_of(map, reached).into());
    members.insert("resync".into(), resync.into());
    refused(gone.clone()).with_members(members)
}

/// The token of these positions.
pub(crate) fn token_of(map: &ShardMap, shards: BTreeMap<ShardId, Position>) -> String {
    let (cluster, incarnation, epoch) = (map.cluster, map.incarnation, map.epoch);
    // Only cursors make a token too long, and these positions have none.
    Token { cluster, incarnation, epoch, shards }.encode().unwrap_or_default()
}

/// The policy for changes that are no longer retained and cannot be replaced by current rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnGone {
    /// Return an error and let the consumer decide how to continue.
    Refuse,
    /// Deliver a new snapshot of the shard.
    Resync,
}

/// Opens a session at `positions`, repositioning shards whose changes are no longer retained.
pub(crate) async fn open(
    app: &Arc<App>,
    query: &ChangesQuery,
    map: &ShardMap,
    mut positions: BTreeMap<ShardId, Position>,
    on_gone: OnGone,
    deadline: Instant,
) -> Result<Session, ApiError> {
    let ends = match query.live {
        Live::No => {
            let shards: Vec<ShardId> = positions.keys().copied().collect();
            newest::newest(app, &shards, deadline).await?
        }
        Live::Yes | Live::Poll(_) => BTreeMap::new(),
    };
    let mut marks = first_marks(app, query, &positions, deadline).await?;
    // The first shard without a new position. Reported once every other shard has one.
    let mut too_old = None;
    while Instant::now() < deadline {
        let given = positions.clone();
        let at = (given.clone(), &marks);
        let opened = Session::open(app.clone(), query.clone(), map, at, &ends, deadline).await;
        let ended = match opened {
            Ok(session) if too_old.is_none() => return Ok(session),
            Ok(_) => break,
            Err(ended) => ended,
        };
        for end in ended {
            let SourceError::Gone { shard, from, earliest, newest } = end else {
                return Err(refused(end));
            };
            if positions.get(&shard) != given.get(&shard) {
                // This shard was already repositioned along with its parent, which has the same
                // gap.
                if let Some(Position::CatchUp { seq, .. }) = positions.get_mut(&shard) {
                    *seq = newest.max(*seq);
                }
                continue;
            }
            let restart =
                restart_position(app, query, on_gone, positions.get(&shard), &end, deadline)
                    .await?;
            match restart {
                Some(restart) => lineage::replace(map, &mut positions, (shard, from), restart),
                None => {
                    too_old.get_or_insert(end);
                    positions.insert(shard, Position::Follow { seq: earliest });
                }
            }
        }
        // The nodes have checked these marks, which do not cover the new positions.
        marks.retain(|shard, _| positions.get(shard) == given.get(shard));
    }
    Err(match too_old {
        Some(gone) => gone_error(app, map, positions, &gone, deadline).await,
        None => ApiError::new(Code::ShardUnavailable, "timed out opening the change stream"),
    })
}

/// Returns the eras of the start positions, as far as the nodes will not report them.
async fn first_marks(
    app: &App,
    query: &ChangesQuery,
    positions: &BTreeMap<ShardId, Position>,
    deadline: Instant,
) -> Result<Marks, Failure> {
    match &query.from {
        // The token has been validated.
        Start::Token(text) => Ok(marks_of(text).unwrap_or_default()),
        // These readers wait on the shared tails, and open no stream until a change arrives.
        Start::Now => {
            app.witness.marks(&positions.keys().copied().collect::<Vec<_>>(), deadline).await
        }
        Start::Beginning | Start::Time(_) => Ok(Marks::new()),
    }
}

/// Chooses a replacement for an expired position, or `None` if the consumer must decide.
async fn restart_position(
    app: &App,
    query: &ChangesQuery,
    on_gone: OnGone,
    at: Option<&Position>,
    gone: &SourceError,
    deadline: Instant,
) -> Result<Option<Position>, ApiError> {
    let SourceError::Gone { shard, from, earliest, newest } = *gone else { return Ok(None) };
    Ok(match at {
        // Deliver as much history as is retained.
        Some(Position::Follow { .. }) if query.is_history && query.from == Start::Beginning => {
            Some(Position::Follow { seq: earliest })
        }
        // Rows may replace the missing changes.
        Some(Position::Follow { .. }) if !query.is_history => {
            Some(Position::CatchUp { after: from, seq: newest, cursor: Vec::new() })
        }
        Some(Position::Follow { .. } | Position::CatchUp { .. }) if on_gone == OnGone::Resync => {
            states(newest::newest(app, &[shard], deadline).await?).remove(&shard)
        }
        Some(_) | None => None,
    })
}
