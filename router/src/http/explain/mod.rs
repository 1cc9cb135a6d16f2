//! `GET /v1/explain/{id}`: gathers what the store knows about an ID. [`sentences`] words it.

mod sentences;

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_listing::visibility::deciding_flag;
use platbook_listing::{Listing, Status, Visibility};
use platbook_parser::listing_of;
use platbook_protocol::ordering::SEQUENCED;
use platbook_protocol::rpc::lookup::Winners;
use platbook_protocol::rpc::{Consistency, ListKind};
use platbook_protocol::status::Explanation;
use platbook_protocol::{ListingId, Revision, TimeMs, Zip};
use tokio::time::Instant;

use super::{lists, rendering};
use crate::app::App;
use crate::nodes::lookup::look_up;
use crate::params::{self, Deadline, Segment};
use crate::problem::ApiError;
use crate::read::by_id::{self, Found};
use crate::read::lists::{Entry, ListPosition, list};

/// The number of quarantined messages to describe.
const MESSAGES_MAX: usize = 10;
/// How often the register and the row are read while they differ.
const READS_MAX: usize = 3;

/// Everything that the store knows about an ID.
struct Facts {
    id: ListingId,
    is_sequenced: bool,
    winners: Winners,
    readable: Option<Readable>,
    quarantine: Quarantine,
}

/// The version that a read returns.
struct Readable {
    zip: Zip,
    revision: Revision,
    visibility: Visibility,
    allows_valuation: bool,
    /// The display flag outside the catalog that restricts the listing.
    flag: Option<NamedFlag>,
    status: Option<Status>,
    status_name: Option<String>,
}

struct NamedFlag {
    pointer: String,
    /// The start of its JSON.
    value: String,
}

/// The quarantined messages that name the ID.
#[derive(Default)]
struct Quarantine {
    newest: Vec<Rejected>,
    count: usize,
    is_complete: bool,
}

struct Rejected {
    message_id: String,
    code: String,
    detail: String,
    sent: TimeMs,
}

/// `GET /v1/explain/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    Deadline(deadline): Deadline,
) -> Result<Json<Explanation>, ApiError> {
    let id = params::listing_id(&id)?;
    app.shard_map(deadline).await?;
    // The slow part comes first, so that the revision is fresh when a service's is compared.
    let quarantine = search_quarantine(&app, &id, deadline).await;
    let is_sequenced = app.ordering.mode().await == SEQUENCED;
    let (winners, found) = read(&app, &id, deadline).await?;
    let readable = match found {
        Some(found) => Some(interpret(&app, &id, found).await?),
        None => None,
    };
    Ok(Json(Facts { id, is_sequenced, winners, readable, quarantine }.into()))
}

/// Reads the register and then the row. A difference that persists is an incomplete write.
async fn read(
    app: &App,
    id: &ListingId,
    deadline: Instant,
) -> Result<(Winners, Option<Found>), ApiError> {
    let mut reads = 0;
    loop {
        let winners = look_up::<Winners>(app.shards.leaders(), "explain", id, deadline).await?;
        if !winners.alive {
            return Ok((winners, None));
        }
        let shards = app.shards.clone();
        let request = app.next_request_number();
        let found =
            by_id::read(shards, request, Consistency::Linearizable, id.clone(), deadline).await?;
        reads += 1;
        if found.as_ref().map(|found| found.revision) == winners.revision || reads == READS_MAX {
            return Ok((winners, found));
        }
    }
}

async fn interpret(app: &Arc<App>, id: &ListingId, found: Found) -> Result<Readable, ApiError> {
    let line = rendering::listing(app, id, found.frame).await?;
    let listing = Listing::new(&app.mapping, line.trim_ascii_end());
    Ok(Readable {
        zip: found.zip,
        revision: found.revision,
        visibility: listing.visibility(),
        allows_valuation: listing.allows_valuation(),
        flag: deciding_flag(&listing).map(|flag| NamedFlag {
            pointer: flag.pointer.clone(),
            value: format!("{:.40}", flag.raw),
        }),
        status: listing.status(),
        status_name: listing.status_name().map(String::from),
    })
}

/// Reads the whole quarantine, which is keyed by message ID. It gets half of the time, so that its
/// size or the failure of an unrelated shard cannot fail the request.
async fn search_quarantine(app: &App, id: &ListingId, deadline: Instant) -> Quarantine {
    let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
    let mut found = Quarantine::default();
    let visit = |entry: &Entry| {
        if let Entry::Quarantined(message_id, record) = entry
            && listing_of(app.preparer.parser(), &record.body).as_ref() == Some(id)
        {
            found.count += 1;
            found.newest.push(Rejected {
                message_id: message_id.clone(),
                code: record.code.clone(),
                detail: record.detail.clone(),
                sent: record.sent,
            });
            found.newest.sort_by_key(|message| Reverse(message.sent));
            found.newest.truncate(MESSAGES_MAX);
        }
    };
    let leaders = app.shards.leaders();
    let start = ListPosition::start();
    let result = list(leaders, ListKind::Quarantine, start, usize::MAX, deadline, visit).await;
    Quarantine { is_complete: result.is_ok(), ..found }
}

impl Facts {
    fn state(&self) -> &'static str {
        match self.winners {
            Winners { suspect: Some(_), .. } => "suspect",
            Winners { alive: true, .. } => "live",
            Winners { delete: Some(_), .. } => "deleted",
            _ if self.quarantine.count > 0 => "quarantined",
            _ => "unknown",
        }
    }
}

impl From<Facts> for Explanation {
    fn from(facts: Facts) -> Explanation {
        let winners = &facts.winners;
        let mut out = Explanation::default();
        out.id = facts.id.to_string();
        out.state = facts.state().to_string();
        out.live = winners.alive;
        out.sentences = sentences::all(&facts);
        out.sequenced = facts.is_sequenced;
        out.revision = winners.revision.map(|revision| revision.0);
        out.modified = winners.upsert.map(|upsert| upsert.version.modified);
        out.sent = winners.upsert.map(|upsert| upsert.version.sent);
        out.deleted = winners.delete;
        out.suspect = winners.suspect.map(|(why, _)| lists::reason(why).to_string());
        if let Some(readable) = facts.readable {
            out.readable_revision = Some(readable.revision.0);
            out.offer = readable.status.is_some_and(Status::is_on_market);
            if let Visibility::Hidden(reason) = readable.visibility {
                out.hidden = Some(reason.name().to_string());
            }
        }
        out.quarantine_searched = facts.quarantine.is_complete;
        out.quarantined = facts.quarantine.newest.into_iter().map(|one| one.message_id).collect();
        out
    }
}
