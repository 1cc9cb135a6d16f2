//! Keeps the position and the spent budget in the store.
//!
//! A saved version has a resume token from after its writes. The store refuses that token if it has
//! lost them, and the deletes that follow it tell which photos to remove.

mod spending;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_client::changes::{ChangeOp, Event, Filter, Start};
use platbook_client::{Client, Token};
use platbook_protocol::TimeMs;
use platbook_protocol::backup::RestoreState;
use platbook_protocol::problem::Code;
use platbook_server::Clock;
use tokio::time::Instant;

pub(crate) use self::spending::{Deferred, Priority};
use self::spending::{RESERVATION_MS_MAX, TRANSIT_MS};
use crate::budget::{BLOCKED_MS_MAX, Ledger, Use};
use crate::photo_files::Files;
use crate::position::Position;
use crate::saved::{FORMAT, SavedPosition, Superseded, Version};
use crate::settings::Settings;
use crate::status::Status;

const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The total size of the saved links.
const LINKS_BYTES_MAX: usize = 32 << 10;
const AWAITING_RESTORE: &str =
    "the cluster was replaced; waiting until `platbook restore` has finished";

pub(crate) struct Journal {
    client: Client,
    settings: Arc<Settings>,
    status: Arc<Status>,
    files: Option<Files>,
    clock: Clock,
    writer: u32,
    saved: SavedPosition,
    has_loaded: bool,
    token: Option<Token>,
    saved_at: Instant,
    /// Whether the store has been seen with listings.
    was_serving: bool,
    /// Whether this process found no position, and no other has saved one since.
    is_new: bool,
    /// What may still be spent without saving, and until when.
    reserved: Option<Use>,
    ledger: Ledger,
    /// A hash of the credentials with which the next request is sent.
    pub(crate) credential: String,
    /// Only acknowledged writes may move this, because any request can save it.
    pub(crate) position: Position,
}

impl Journal {
    pub(crate) fn new(
        client: Client,
        settings: Arc<Settings>,
        status: Arc<Status>,
        files: Option<Files>,
    ) -> Journal {
        Journal {
            saved: SavedPosition::new(&client, &settings.source),
            client,
            settings,
            status,
            files,
            clock: Clock::system(),
            writer: rand::random(),
            has_loaded: false,
            token: None,
            saved_at: Instant::now(),
            was_serving: false,
            is_new: false,
            reserved: None,
            ledger: Ledger::default(),
            credential: String::new(),
            position: Position::default(),
        }
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.wall()
    }

    /// Replaces the position with the saved one.
    pub(crate) async fn load(&mut self) -> Result<()> {
        self.reserved = None;
        // A real run has deleted such a position at its start.
        let is_retired = self.settings.is_dry_run && self.saved.retired_version().await?.is_some();
        let latest = self.saved.read().await?.filter(|_| !is_retired);
        // A write would make a new cluster unusable as the target of a restore.
        let state = self.client.admin().restore_status().await?.state;
        let is_replaced = state == RestoreState::Empty && self.was_serving && latest.is_none();
        ensure!(state != RestoreState::Restoring && !is_replaced, AWAITING_RESTORE);
        self.was_serving |= state == RestoreState::Serving;
        if !std::mem::replace(&mut self.has_loaded, true) {
            self.is_new = latest.is_none();
        }
        self.start_over();
        self.token = None;
        if let Some(version) = latest {
            // This process knows its own spending more exactly.
            if version.writer != self.writer {
                self.is_new = false;
                let now = self.now().0;
                // It may also know of a pause that it could not save.
                let blocked_until = self.ledger.blocked_until.max(version.ledger.blocked_until);
                self.ledger = version.ledger;
                self.ledger.blocked_until = blocked_until;
                self.ledger.clamp(now + RESERVATION_MS_MAX, now + BLOCKED_MS_MAX);
            }
            self.token = version.token.map(Token::from);
            self.position = version.position;
        }
        if !self.position.adopt(&self.settings) {
            tracing::warn!("the URL, filter, mapping or --photos has changed; copying again");
            self.start_over();
        }
        self.follow().await.map(drop)
    }

    /// Deletes the position of a source that this process has created.
    pub(crate) async fn discard_if_new(&self) -> Result<()> {
        // A provider's pause must outlast this process.
        if !self.is_new || self.ledger.blocked_until > self.now().0 {
            return Ok(());
        }
        match self.saved.remove().await {
            // A standby has taken over.
            Err(error) if error.is::<Superseded>() => Ok(()),
            removed => removed,
        }
    }

    /// Saves the position if it was not saved just now.
    pub(crate) async fn checkpoint(&mut self) -> Result<()> {
        if self.saved_at.elapsed() >= SAVE_INTERVAL { self.save().await } else { Ok(()) }
    }

    /// Saves the position, and returns what was reserved but not spent.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        self.reserved = None;
        self.save().await
    }

    async fn save(&mut self) -> Result<()> {
        if self.settings.is_dry_run {
            return Ok(());
        }
        let is_intact = self.follow().await?;
        let mut position = self.position.clone();
        let mut room = LINKS_BYTES_MAX;
        let pass = position.pass.as_mut().map(|pass| &mut pass.cursor);
        for cursor in pass.into_iter().chain(position.photos.cursors()) {
            match room.checked_sub(cursor.link.as_ref().map_or(0, String::len)) {
                Some(rest) => room = rest,
                None => cursor.drop_link(),
            }
        }
        let reserved = self.reserved.map(|rest| Use { at: rest.at + TRANSIT_MS, ..rest });
        let version = Version {
            format: FORMAT,
            writer: self.writer,
            token: self.token.as_ref().map(|token| token.as_str().to_string()),
            ledger: self.ledger.saved(&self.settings.budget, reserved),
            position,
        };
        self.saved.write(version).await?;
        self.saved_at = Instant::now();
        ensure!(is_intact, "the store has lost acknowledged writes; the source is copied again");
        Ok(())
    }

    /// Forgets the progress, so that the source is copied again.
    pub(crate) fn start_over(&mut self) {
        // These guard the stored listings, which a new copy does not remove.
        let Position { feed, withheld_deletes, refusal, .. } = std::mem::take(&mut self.position);
        self.position = Position { feed, withheld_deletes, refusal, ..Position::default() };
        self.position.adopt(&self.settings);
        self.position.photos.may_have_orphans = true;
    }

    /// Moves the token to the present, and removes the photos of the listings that were deleted on
    /// the way. Returns `false`, and starts over, if the store has lost the token's history.
    async fn follow(&mut self) -> Result<bool> {
        let mut is_intact = true;
        loop {
            let start = self.token.clone().map_or(Start::Now, Start::Token);
            let changes = self.client.changes().from(start).filter(Filter::new().deletes());
            let mut changes = changes.without_bodies().until_now().follow()?;
            let refusal = loop {
                match changes.try_next().await {
                    Ok(Some(Event::Change(change))) if change.what == ChangeOp::Delete => {
                        let is_own = change.id.as_str().starts_with(&self.settings.id_prefix);
                        if let Some(files) = self.files.as_ref().filter(|_| is_own)
                            && !files.try_tidy(&self.client, &change.id, Some(Vec::new())).await
                        {
                            self.position.photos.tidy_later(change.id.as_str());
                        }
                    }
                    Ok(Some(Event::StateBegin)) => break Code::TokenTooOld,
                    Ok(Some(_)) => {}
                    Ok(None) => {
                        self.token = Some(changes.token().context("the store sent no token")?);
                        return Ok(is_intact);
                    }
                    Err(error) => match error.problem().and_then(|problem| problem.known_code()) {
                        Some(
                            code @ (Code::TokenTooOld
                            | Code::TokenFuture
                            | Code::TokenCluster
                            | Code::TokenIncarnation),
                        ) if self.token.is_some() => break code,
                        _ => return Err(error).context("cannot read the change stream"),
                    },
                }
            };
            if matches!(refusal, Code::TokenCluster | Code::TokenIncarnation) {
                // Nothing may be written before `load` has checked for a pending restore. It also
                // arrives here if a position was being saved at the moment of the replacement.
                let state = self.client.admin().restore_status().await?.state;
                ensure!(state == RestoreState::Serving, AWAITING_RESTORE);
            }
            self.token = None;
            self.position.photos.may_have_orphans = true;
            if refusal != Code::TokenTooOld {
                tracing::warn!("the store was restored or rewound; copying the source again");
                self.start_over();
                is_intact = false;
            }
        }
    }
}
