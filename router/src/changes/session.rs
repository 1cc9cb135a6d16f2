//! Produces one change stream response.
//!
//! The session opens every source before writing anything, so an invalid position results in an
//! error status rather than a broken stream. It then merges messages as they arrive, preserving
//! order within each shard but not across shards. At most [`STATES_MAX`] shards send a snapshot
//! concurrently, which bounds the number of cursors in a resume token.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, SelectAll};
use futures_util::{FutureExt, StreamExt};
use platbook_protocol::codec::CodecError;
use platbook_protocol::follow::FollowMessage;
use platbook_protocol::frame::FrameError;
use platbook_protocol::group::seal::seal;
use platbook_protocol::history::calls::era_of_message;
use platbook_protocol::history::marks::Marks;
use platbook_protocol::late::stream::{Note, decode_message};
use platbook_protocol::map::ShardMap;
use platbook_protocol::token::{Position, TokenError};
use platbook_protocol::{Seq, ShardId, Slot, Zip};
use tokio::time::{Instant, MissedTickBehavior};

use super::encode::{Control, Encoder, Format, frame_of};
use super::gates::{self, Gates, Wait};
use super::interval::Interval;
use super::query::{ChangesQuery, Live, Start};
use super::reader_position::ReaderPosition;
use super::select::{Choice, FilterTransition, Selection};
use super::shard_source::{ShardSource, SourceError, SourceRequest};
use crate::app::App;
use crate::error::Failure;
use crate::groups::cadence::TOKEN_INTERVAL;
use crate::groups::membership::Membership;
use crate::nodes::cluster_view::expected_slots;
use crate::read::stream::{Pump, StreamError};

/// Maximum number of shards that send a snapshot concurrently.
const STATES_MAX: usize = 8;
/// A chunk is sent when it has this many bytes, or when no more messages are available.
const CHUNK_BYTES: usize = 64 << 10;
/// How long to wait for a dictionary that a frame needs.
const DICTIONARY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a response ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Dictionary(#[from] Failure),
}

type Message = (ShardId, Result<Bytes, SourceError>);

/// The state of one change stream response.
pub(crate) struct Session {
    app: Arc<App>,
    query: ChangesQuery,
    selection: Selection,
    encoder: Encoder,
    position: ReaderPosition,
    sources: SelectAll<BoxStream<'static, Message>>,
    /// Shards waiting for their turn to send a snapshot.
    waiting: VecDeque<ShardSource>,
    gates: Gates,
    /// The split gates of shards that have not started yet.
    waits: BTreeMap<ShardId, Wait>,
    out: Vec<u8>,
    /// What the consumer has received since the last token.
    since_token: Interval,
    /// Events written.
    events: usize,
    is_over: bool,
    /// Whether the final control line has been written.
    is_complete: bool,
    /// Set if the consumer is a member of a group.
    membership: Option<Membership>,
}

impl Session {
    /// Opens the sources without writing anything. A shard listed in `ends` stops at that change.
    ///
    /// # Errors
    ///
    /// Returns the error of each source that failed to open. The list is never empty.
    pub(crate) async fn open(
        app: Arc<App>,
        query: ChangesQuery,
        map: &ShardMap,
        (positions, marks): (BTreeMap<ShardId, Position>, &Marks),
        ends: &BTreeMap<ShardId, Seq>,
        deadline: Instant,
    ) -> Result<Session, Vec<SourceError>> {
        let encoder = Encoder::new(query.format, query.fields.clone());
        let selection = Selection::new(&query.filter, query.upserts, query.deletes);
        let mut position = ReaderPosition::new(map, positions);
        let (gates, mut waits) = Gates::new(map, position.positions());
        let (mut now, mut waiting) = (Vec::new(), VecDeque::new());
        let mut states = 0;
        for (shard, at) in position.positions() {
            let request = SourceRequest {
                shard: *shard,
                zips: zips_of(&query.zips, map, *shard),
                end: ends.get(shard).copied(),
                with_bodies: query.with_bodies,
                slots: expected_slots(map, *shard),
            };
            let source = ShardSource::new(app.cluster_view.clone(), request, at.clone())
                .with_shared_tails(app.shared_tails.clone())
                .in_era(marks.get(shard).copied());
            let source = match query.from {
                // The leader has just confirmed that there is no change after it.
                Start::Now => source.at_newest(),
                Start::Beginning | Start::Time(_) | Start::Token(_) => source,
            };
            let is_state = at.cursor().is_some();
            states += usize::from(is_state);
            match is_state && states > STATES_MAX {
                true => waiting.push_back(source),
                false => now.push(source),
            }
        }
        let opened = now.iter_mut().chain(&mut waiting).map(|source| source.open(deadline));
        let opened = futures_util::future::join_all(opened).await;
        let ended: Vec<SourceError> = opened.into_iter().filter_map(Result::err).collect();
        if !ended.is_empty() {
            return Err(ended);
        }
        note_eras(&mut position, &query, marks, now.iter().chain(&waiting));
        waiting.iter_mut().for_each(ShardSource::close);
        let start = |source: ShardSource| match waits.remove(&source.shard()) {
            None => messages(source),
            Some(wait) => messages_after(wait, source),
        };
        let sources = now.into_iter().map(start).collect();
        let (out, since_token, events) = (Vec::new(), Interval::default(), 0);
        Ok(Session {
            app,
            query,
            selection,
            encoder,
            position,
            sources,
            waiting,
            gates,
            waits,
            out,
            since_token,
            events,
            is_over: false,
            is_complete: false,
            membership: None,
        })
    }

    /// The position in each shard.
    pub(crate) fn positions(&self) -> &BTreeMap<ShardId, Position> {
        self.position.positions()
    }

    /// Attaches a group membership. Tokens are then sealed, and the response ends when the group
    /// reassigns its shards.
    pub(crate) fn of_member(mut self, membership: Membership) -> Session {
        if self.positions().is_empty() && self.query.live != Live::No {
            // A member without shards waits for an assignment.
            self.sources.push(futures_util::stream::pending().boxed());
        }
        self.membership = Some(membership);
        self
    }

    /// The position as a token.
    fn token(&self) -> Result<String, TokenError> {
        let token = self.position.token()?;
        match &self.membership {
            Some(membership) => seal(&token, membership.generation, &membership.secret),
            None => Ok(token),
        }
    }

    /// Streams events until the consumer disconnects, the stream ends or `over` completes.
    pub(crate) async fn run(
        mut self,
        pump: Pump,
        over: impl Future<Output = ()> + Send,
    ) -> Result<(), SessionError> {
        let mut over = std::pin::pin!(over);
        // A reader with a token may have listings that no longer exist.
        let is_resync = matches!(self.query.from, Start::Token(_)) && self.position.is_beginning();
        let begin = match is_resync && self.membership.is_none() {
            true => Control::ResyncBegin { shard: None },
            false => Control::Heartbeat,
        };
        self.encoder.start(&mut self.out);
        self.control(begin)?;
        if self.membership.is_some() {
            // Other members may have received the state of the other shards.
            for shard in self.position.beginnings() {
                self.control(Control::ResyncBegin { shard: Some(shard) })?;
            }
        }
        for (shard, first, last) in self.position.catch_ups() {
            self.control(Control::CatchUp { shard, first, last })?;
        }
        self.flush(&pump).await?;
        let first = Instant::now() + TOKEN_INTERVAL;
        let mut ticks = tokio::time::interval_at(first, TOKEN_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let timeout = match self.query.live {
            Live::Poll(wait) => Some(Instant::now() + wait),
            Live::Yes | Live::No => None,
        };
        let (view, positions) = (self.app.cluster_view.clone(), self.positions().clone());
        let mut split = std::pin::pin!(gates::split(view, self.position.epoch(), positions));
        let is_endless = self.query.live != Live::No;
        let mut last_token = Instant::now();
        while !self.is_over {
            tokio::select! {
                biased;
                () = over.as_mut() => self.is_over = true,
                () = &mut split, if is_endless => self.is_over = true,
                () = pump.gone() => return Err(StreamError::Gone.into()),
                () = reassigned(&mut self.membership) => {
                    self.control(Control::Reassigned)?;
                    (self.is_over, self.is_complete) = (true, true);
                }
                // Poll ticks first, or a consumer with a large backlog would starve them.
                _ = ticks.tick() => {
                    self.on_tick(&mut last_token)?;
                    if self.membership.is_some() {
                        ticks.reset_at(self.app.cadence.next_tokens());
                    }
                }
                message = self.sources.next() => self.take(message).await?,
                () = until(timeout) => self.is_over = true,
            }
            if timeout.is_some() && self.events > 0 {
                self.is_over = true;
            }
            self.flush(&pump).await?;
        }
        if !self.is_complete {
            self.write_token()?;
        }
        self.flush(&pump).await?;
        Ok(pump.end().await?)
    }

    /// Processes `first` and any other ready messages until a chunk is full.
    async fn take(&mut self, first: Option<Message>) -> Result<(), SessionError> {
        let mut next = Some(first);
        while let Some(message) = next {
            match message {
                Some((shard, Ok(message))) => self.on_message(shard, &message).await?,
                Some((_, Err(end))) => {
                    // The next request reports it, with an error status.
                    tracing::debug!(%end, "consumer position is no longer retained");
                    self.encoder.control(&mut self.out, Control::Gone, None);
                    self.is_over = true;
                }
                // Every source is complete.
                None => {
                    self.control(Control::End)?;
                    (self.is_over, self.is_complete) = (true, true);
                }
            }
            if self.is_over || self.out.len() >= CHUNK_BYTES {
                return Ok(());
            }
            next = self.sources.next().now_or_never();
        }
        Ok(())
    }

    async fn on_message(&mut self, shard: ShardId, bytes: &[u8]) -> Result<(), SessionError> {
        if let Some(era) = era_of_message(bytes) {
            // Clients advance a token by themselves, so they need an era before its changes.
            let is_new = self.position.on_era(shard, era);
            return if is_new { self.control(Control::Heartbeat) } else { Ok(()) };
        }
        let (message, note) = decode_message(bytes)?;
        let (message, note) =
            (self.selection.adapt(message), note.filter(|_| self.query.with_late));
        let is_catch_up = self.position.is_catching_up(shard);
        match (&message, self.selection.choose(&message, is_catch_up)) {
            (
                FollowMessage::Row { .. }
                | FollowMessage::Erased { .. }
                | FollowMessage::Change { .. },
                Choice::Deliver(transition),
            ) => self.deliver(shard, &message, note.as_ref(), transition).await?,
            (FollowMessage::Skip { .. }, _) if note.is_some() => {
                self.deliver(shard, &message, note.as_ref(), None).await?;
            }
            (FollowMessage::Change { seq, .. }, Choice::Skip) => {
                self.position.on_skipped(shard, *seq, *seq);
                self.position.on_message(shard, &message);
                self.since_token.add(&[]);
            }
            (FollowMessage::Skip { first, last }, _) => {
                self.position.on_skipped(shard, *first, *last);
                self.position.on_message(shard, &message);
                self.since_token.add(&[]);
            }
            (FollowMessage::StateEnd { .. }, _) => self.on_state_end(shard, &message)?,
            (FollowMessage::TrimmingSoon { oldest }, _) => {
                self.control(Control::TrimmingSoon { shard, oldest: *oldest })?;
            }
            _ => drop(self.position.on_message(shard, &message)),
        }
        self.gates.on_progress(self.position.positions());
        if self.since_token.is_full() {
            self.control(Control::Heartbeat)?;
        }
        Ok(())
    }

    async fn deliver(
        &mut self,
        shard: ShardId,
        message: &FollowMessage<'_>,
        note: Option<&Note<'_>>,
        transition: Option<FilterTransition>,
    ) -> Result<(), SessionError> {
        let frame = frame_of(message, note);
        self.write_skipped(shard);
        self.add_dictionary(frame).await?;
        self.position.on_message(shard, message);
        let token = match self.query.format {
            Format::Sse => Some(self.token()?),
            Format::Ndjson | Format::Binary => None,
        };
        self.encoder.event(&mut self.out, shard, message, note, transition, token.as_deref())?;
        self.since_token.add(frame);
        self.events += 1;
        self.is_over |= self.query.limit.is_some_and(|limit| self.events >= limit);
        Ok(())
    }

    fn on_state_end(
        &mut self,
        shard: ShardId,
        message: &FollowMessage<'_>,
    ) -> Result<(), SessionError> {
        let is_catch_up = self.position.is_catching_up(shard);
        let is_last = self.position.on_message(shard, message);
        if self.membership.is_some() && !is_catch_up {
            // Like the start, the end is marked per shard, as other members may read the rest.
            self.control(Control::StateEnd { shard: Some(shard) })?;
        }
        if let Some(source) = self.waiting.pop_front() {
            self.sources.push(match self.waits.remove(&source.shard()) {
                None => messages(source),
                Some(wait) => messages_after(wait, source),
            });
        }
        match is_last {
            true => self.control(Control::StateEnd { shard: None }),
            false => Ok(()),
        }
    }

    async fn add_dictionary(&mut self, frame: &[u8]) -> Result<(), SessionError> {
        if let Some(id) = self.encoder.missing(frame) {
            let deadline = Instant::now() + DICTIONARY_TIMEOUT;
            if let Some(dictionary) = self.app.dictionaries.get(id, deadline).await? {
                self.encoder.add(&mut self.out, dictionary);
            }
        }
        Ok(())
    }

    /// Writes the skipped ranges before an event of this shard. A token in the event covers all
    /// shards, so the ranges of all shards come before it.
    fn write_skipped(&mut self, shard: ShardId) {
        let skipped = match self.query.format {
            Format::Sse => self.position.take_all_skipped(),
            Format::Ndjson | Format::Binary => {
                self.position.take_skipped(shard).map(|range| (shard, range)).into_iter().collect()
            }
        };
        for (shard, (first, last)) in skipped {
            self.encoder.control(&mut self.out, Control::Skip { shard, first, last }, None);
        }
    }

    /// Writes a control line with the current resume token.
    fn control(&mut self, control: Control) -> Result<(), SessionError> {
        for (shard, (first, last)) in self.position.take_all_skipped() {
            self.encoder.control(&mut self.out, Control::Skip { shard, first, last }, None);
        }
        let token = self.token()?;
        self.encoder.control(&mut self.out, control, Some(&token));
        self.since_token = Interval::default();
        Ok(())
    }

    fn on_tick(&mut self, last_token: &mut Instant) -> Result<(), SessionError> {
        if self.since_token.is_empty() && last_token.elapsed() < self.query.heartbeat {
            return Ok(());
        }
        *last_token = Instant::now();
        self.write_token()
    }

    /// Writes a token, with the resolved timestamp of the reader if it has one.
    fn write_token(&mut self) -> Result<(), SessionError> {
        for (shard, at) in self.position.take_newly_resolved() {
            let shard = Some(shard);
            self.encoder.control(&mut self.out, Control::Resolved { shard, at }, None);
        }
        match self.position.resolved() {
            Some(at) if self.position.is_following() => {
                self.control(Control::Resolved { shard: None, at })
            }
            Some(_) | None => self.control(Control::Heartbeat),
        }
    }

    async fn flush(&mut self, pump: &Pump) -> Result<(), SessionError> {
        let chunk = std::mem::take(&mut self.out);
        Ok(pump.send(chunk.into()).await?)
    }
}

/// Sets the eras of the first token.
fn note_eras<'a>(
    position: &mut ReaderPosition,
    query: &ChangesQuery,
    given: &Marks,
    sources: impl Iterator<Item = &'a ShardSource>,
) {
    // A consumer recognises the start of its own snapshot by its unchanged token.
    let is_unchanged = matches!(query.from, Start::Token(_)) && position.is_beginning();
    for source in sources {
        let era = if is_unchanged { given.get(&source.shard()).copied() } else { source.era() };
        if let Some(era) = era {
            position.on_era(source.shard(), era);
        }
    }
}

async fn until(timeout: Option<Instant>) {
    match timeout {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

async fn reassigned(membership: &mut Option<Membership>) {
    match membership {
        Some(membership) => membership.over().await,
        None => std::future::pending().await,
    }
}

/// Returns the ZIPs in `wanted` that the shard holds now or held before a split.
fn zips_of(wanted: &[Zip], map: &ShardMap, shard: ShardId) -> Vec<Zip> {
    let slots = map.first_slots(shard);
    let had = |zip: &&Zip| slots.is_some_and(|slots| slots.contains(Slot::of_zip(zip)));
    wanted.iter().filter(had).copied().collect()
}

/// Like [`messages`], but yields nothing until `wait` completes.
fn messages_after(wait: Wait, mut source: ShardSource) -> BoxStream<'static, Message> {
    source.close();
    wait.map(|()| messages(source)).into_stream().flatten().boxed()
}

/// The messages of a shard as a stream, which ends after the last one or after an error.
fn messages(source: ShardSource) -> BoxStream<'static, Message> {
    let shard = source.shard();
    futures_util::stream::unfold(Some(source), move |source| async move {
        let mut source = source?;
        match source.next().await {
            Ok(Some(message)) => Some(((shard, Ok(message)), Some(source))),
            Ok(None) => None,
            Err(end) => Some(((shard, Err(end)), None)),
        }
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http_body_util::BodyExt;
    use platbook_protocol::follow::ChangeKind;
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::{NodeId, Revision, TimeMs};
    use platbook_server::{Clock, Security};

    use super::*;
    use crate::config::Config;
    use crate::read::stream::stream;

    /// Returns an endless stream that is always ready.
    fn deletes() -> BoxStream<'static, Message> {
        let id = "x".repeat(250);
        let delete = move |seq| {
            let (zip, kind, mut out) = (Zip::Code(*b"98103"), ChangeKind::Deleted, Vec::new());
            let (prev, at, before, after) = (Seq(0), TimeMs(1), None, None);
            let (seq, revision, id) = (Seq(seq), Revision(seq), id.as_str());
            FollowMessage::Change { seq, prev, kind, zip, id, revision, at, before, after }
                .push(&mut out);
            (ShardId(1), Ok(Bytes::from(out).slice(4..)))
        };
        futures_util::stream::iter(1..).map(delete).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_is_far_behind_gets_a_token_every_second() {
        let address = "127.0.0.1:1".to_string();
        let config = Config { nodes: vec![address.clone()], ..Config::default() };
        let app =
            App::start(config, Clock::system(), Security::default(), None, Default::default())
                .expect("it starts");
        let node = Node { id: NodeId(1), address, zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), vec![node], 1);
        let query = ChangesQuery::parse(Vec::new(), &HeaderMap::new()).expect("valid");
        let (deadline, (nowhere, ends)) = (Instant::now() + TOKEN_INTERVAL, Default::default());
        let marks = Marks::new();
        let opened = Session::open(app, query, &map, (nowhere, &marks), &ends, deadline).await;
        let mut session = opened.unwrap_or_else(|error| panic!("{error:?}"));
        session.sources.push(deletes());
        let (pump, mut body) = stream(Duration::from_secs(60));
        tokio::spawn(session.run(pump, std::future::pending()));
        let mut tokens = 0;
        for _ in 0..8 {
            let frame =
                body.frame().await.expect("the stream continues").expect("the frame is valid");
            let text = String::from_utf8(frame.into_data().expect("data").into()).expect("text");
            tokens += text.matches("\"heartbeat\"").count();
            tokio::time::advance(TOKEN_INTERVAL).await;
        }
        assert!(tokens >= 3, "one at the beginning, and {tokens} in all");
    }
}
