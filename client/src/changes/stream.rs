//! The change stream's connection loop, which resumes after every disconnect.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use futures_core::future::BoxFuture;
use http::{Response, StatusCode};
use hyper::body::Incoming;
use platbook_protocol::backoff::Backoff;
use tokio::time::Instant;

use super::body::{Body, DisconnectReason};
use super::builder::Start;
use super::event::Event;
use super::follower::{Follower, GapDetection};
use super::wire::{Control, Line};
use crate::error::{AttemptError, Error, Source, chain, source};
use crate::limits::{
    BACKOFF_MAX, BACKOFF_MIN, CHANGES_FRUITLESS_WARNING, CHANGES_GAPS_MAX, CHANGES_RETRY_TIMEOUT,
};
use crate::token::Token;
use crate::transport::{Call, Failure, Retry, Stopped, Transport, escape};

/// A stream of changes, created with [`crate::Client::changes`]. It implements [`Stream`] but can
/// also be used without that trait.
///
/// The stream reconnects automatically, to another router if necessary, and resumes at exactly the
/// next change. By default it ends only with a permanent error; see also
/// [`super::ChangesBuilder::until_now`]. A slow consumer costs the store one bounded buffer, and
/// does not block other calls because each stream has its own connection.
#[must_use = "streams do nothing unless polled"]
pub struct Changes {
    settings: Settings,
    follower: Follower,
    link: Link,
    /// The number of consecutive connections that ended in a gap.
    gaps: u32,
    /// The number of consecutive connections that delivered no event.
    fruitless: u32,
}

/// The settings that all connections of a stream share.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) transport: Transport,
    /// The request, without the starting position.
    pub(super) call: Call,
    pub(super) start: Start,
    pub(super) proof: GapDetection,
    pub(super) is_history: bool,
    pub(super) is_lazy: bool,
    /// How long to keep reconnecting while no router is available.
    pub(super) timeout: Option<Duration>,
}

type Opening = BoxFuture<'static, Result<Response<Incoming>, Stopped>>;

enum Link {
    /// The stream must connect, after a backoff if the last connection failed.
    Closed(Option<Failure>),
    Opening(Opening),
    Open(Body),
    /// The stream has completed or failed.
    Over,
}

impl Changes {
    pub(super) fn new(settings: Settings) -> Changes {
        let token = match &settings.start {
            Start::Token(token) => Some(token.clone()),
            Start::Beginning | Start::Now => None,
        };
        let follower = Follower::at(token, settings.proof);
        Changes { settings, follower, link: Link::Closed(None), gaps: 0, fruitless: 0 }
    }

    /// Returns the resume token after all delivered events, or `None` until the store has sent one.
    /// Store it atomically with the effects of those events to resume exactly there.
    pub fn token(&self) -> Option<Token> {
        self.follower.token()
    }

    /// Returns the next event. `None` follows an error or the end of a finite stream.
    pub async fn try_next(&mut self) -> Result<Option<Event>, Error> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// Opens a connection at the current position.
    fn open(&self, failure: Option<Failure>) -> Opening {
        let Settings { transport, call, start, timeout, .. } = &self.settings;
        let from = match (self.follower.token(), start) {
            (Some(token), _) => token.to_string(),
            (None, Start::Now) => "now".to_string(),
            (None, Start::Beginning | Start::Token(_)) => "beginning".to_string(),
        };
        let mut call = call.clone();
        call.path.push_str(&format!("&from={}", escape(&from)));
        let retry = Retry::new(timeout.unwrap_or(CHANGES_RETRY_TIMEOUT));
        Box::pin(connect(transport.clone(), call, retry, failure))
    }

    /// The event to deliver before the first line.
    fn on_open(&mut self) -> Option<Event> {
        let Settings { start, is_history, .. } = &self.settings;
        let is_state = *start == Start::Beginning && !is_history;
        if is_state { self.follower.on_first_state() } else { None }
    }

    /// Handles a refused connection.
    fn on_stopped(&mut self, stopped: Stopped) -> Result<Event, Error> {
        let error = stopped.of_read();
        let resync = error.problem().filter(|problem| problem.status == StatusCode::GONE.as_u16());
        match resync.and_then(|problem| problem.resync.clone()) {
            Some(token) if !self.settings.is_history => {
                tracing::warn!("resume position is no longer retained; reading a new snapshot");
                self.link = Link::Closed(None);
                Ok(self.follower.on_gone(token))
            }
            Some(_) | None => Err(error),
        }
    }

    /// Reads the connection up to the next event.
    fn poll_open(
        body: &mut Body,
        follower: &mut Follower,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Event, Ended>> {
        loop {
            let line = ready!(body.poll_next(cx))?;
            let is_end = matches!(line, Line::Control(Control::End { .. }));
            if let Some(event) = follower.on_line(line).map_err(|gap| Ended::Gap(source(gap)))? {
                return Poll::Ready(Ok(event));
            }
            if is_end {
                return Poll::Ready(Err(Ended::Complete));
            }
        }
    }

    /// Decides how to continue after a connection has ended.
    fn on_ended(&mut self, ended: Ended) -> Result<Link, Error> {
        // Back off from a router that accepts connections but delivers nothing.
        let after = Some(Backoff::new(BACKOFF_MIN, BACKOFF_MAX).ceiling_after(self.fruitless));
        self.fruitless += 1;
        let endpoint = self.settings.transport.attempts().endpoint().to_string();
        let is_futile = self.fruitless == CHANGES_FRUITLESS_WARNING;
        let broken = |source| {
            let last = AttemptError::Broken { endpoint, source };
            if is_futile {
                tracing::warn!(error = chain(&last), "the change stream keeps breaking; retrying");
            }
            Link::Closed(Some(Failure::Retry { last, may_have_applied: false, after }))
        };
        match ended {
            Ended::Complete => Ok(Link::Over),
            Ended::Broken(source) => Ok(broken(source)),
            Ended::Unreadable(source) => Err(Error::BadAnswer { source }),
            Ended::Gap(source) if self.gaps >= CHANGES_GAPS_MAX => Err(Error::BadAnswer { source }),
            Ended::Gap(source) => {
                tracing::warn!(gap = %source, "reconnecting after a gap in the change stream");
                self.gaps += 1;
                Ok(broken(source))
            }
        }
    }
}

/// The reason a connection ended.
enum Ended {
    /// All requested changes have been delivered.
    Complete,
    Broken(Source),
    Unreadable(Source),
    Gap(Source),
}

impl From<DisconnectReason> for Ended {
    fn from(cut: DisconnectReason) -> Ended {
        match cut {
            DisconnectReason::Broken(source) => Ended::Broken(source),
            DisconnectReason::Unreadable(source) => Ended::Unreadable(source),
        }
    }
}

/// Opens a connection, after a pause if the last one failed. Warns once if that takes longer than
/// a call may, because a wrong address would otherwise look like a store without changes.
pub(super) async fn connect(
    transport: Transport,
    call: Call,
    mut retry: Retry,
    mut failure: Option<Failure>,
) -> Result<Response<Incoming>, Stopped> {
    let mut warns_at = Some(Instant::now() + transport.deadline());
    loop {
        if let Some(failure) = failure.take() {
            if let Failure::Retry { last, .. } = &failure
                && warns_at.take_if(|at| *at <= Instant::now()).is_some()
            {
                tracing::warn!(error = chain(last), "cannot open the change stream; retrying");
            }
            retry.pause(failure).await?;
        }
        let until = (Instant::now() + transport.deadline()).min(retry.until());
        match transport.attempts().open(&call, until).await {
            Ok(response) => return Ok(response),
            Err(failed) => failure = Some(failed),
        }
    }
}

impl Stream for Changes {
    type Item = Result<Event, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            let failed = match &mut this.link {
                Link::Over => return Poll::Ready(None),
                Link::Closed(failure) => {
                    let failure = failure.take();
                    this.link = Link::Opening(this.open(failure));
                    continue;
                }
                Link::Opening(opening) => match ready!(opening.as_mut().poll(cx)) {
                    Ok(response) => {
                        this.link = Link::Open(Body::new(response, this.settings.is_lazy));
                        match this.on_open() {
                            Some(event) => return Poll::Ready(Some(Ok(event))),
                            None => continue,
                        }
                    }
                    Err(stopped) => match this.on_stopped(stopped) {
                        Ok(event) => return Poll::Ready(Some(Ok(event))),
                        Err(error) => Some(error),
                    },
                },
                Link::Open(body) => {
                    match ready!(Changes::poll_open(body, &mut this.follower, cx)) {
                        Ok(event) => {
                            (this.gaps, this.fruitless) = (0, 0);
                            return Poll::Ready(Some(Ok(event)));
                        }
                        Err(ended) => match this.on_ended(ended) {
                            Ok(link) => {
                                this.link = link;
                                None
                            }
                            Err(error) => Some(error),
                        },
                    }
                }
            };
            if let Some(error) = failed {
                this.link = Link::Over;
                return Poll::Ready(Some(Err(error)));
            }
        }
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").field("settings", &self.settings).finish_non_exhaustive()
    }
}
