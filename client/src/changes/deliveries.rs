//! One connection of a group member: its events, in batches that each end with a position.

use http::Response;
use hyper::body::Incoming;

use super::body::{Body, DisconnectReason};
use super::event::Event;
use super::follower::{Follower, GapDetection};
use super::stream::connect;
use super::wire::{Control, Line};
use crate::error::{Error, Source, source};
use crate::limits::CHANGES_RETRY_TIMEOUT;
use crate::token::Token;
use crate::transport::{Call, Retry, Transport};

/// Events, and the position after them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Delivery {
    pub(crate) events: Vec<Event>,
    pub(crate) token: Token,
    /// Whether this is the connection's final delivery.
    pub(crate) is_last: bool,
}

/// The deliveries of one connection.
pub(crate) struct Deliveries {
    body: Body,
    follower: Follower,
    events: Vec<Event>,
    has_skipped: bool,
}

impl Deliveries {
    /// Opens a connection, retrying indefinitely unless the request is permanently rejected.
    pub(crate) async fn open(transport: &Transport, call: &Call) -> Result<Deliveries, Error> {
        let retry = Retry::new(CHANGES_RETRY_TIMEOUT);
        let opened = connect(transport.clone(), call.clone(), retry, None).await;
        let response: Response<Incoming> = opened.map_err(|stopped| stopped.of_read())?;
        let body = Body::new(response, false);
        // Filtered changes are reported as ranges, so sequence numbers suffice to detect gaps.
        let follower = Follower::at(None, GapDetection::Numbered);
        Ok(Deliveries { body, follower, events: Vec::new(), has_skipped: false })
    }

    /// Returns the events up to the next resume token. An error ends the connection, and the events
    /// since the last token are redelivered on the next one. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Delivery, Source> {
        loop {
            let line = std::future::poll_fn(|cx| self.body.poll_next(cx)).await;
            let line = line.map_err(DisconnectReason::into_source)?;
            let (token, is_last) = match &line {
                Line::Control(control) => (control.token().cloned(), control.is_last()),
                Line::Change(_) | Line::Late(_) => (None, false),
            };
            self.has_skipped |= matches!(line, Line::Control(Control::Skip { .. }));
            self.events.extend(self.follower.on_line(line).map_err(source)?);
            if let Some(token) = token {
                // A handler that stores its position must see every one that is acknowledged, or it
                // would conclude after a restart that it had lost changes.
                if std::mem::take(&mut self.has_skipped) && self.events.is_empty() {
                    self.events.push(Event::Skipped);
                }
                let events = std::mem::take(&mut self.events);
                return Ok(Delivery { events, token, is_last });
            }
        }
    }
}

impl Control {
    /// The position after everything delivered so far, if the line carries it.
    fn token(&self) -> Option<&Token> {
        match self {
            Control::Token { token, .. }
            | Control::StateEnd { token }
            | Control::StateBegin { token: Some(token) }
            | Control::End { token }
            | Control::Reassigned { token } => Some(token),
            Control::StateBegin { token: None }
            | Control::ShardBegin { .. }
            | Control::ShardEnd { .. }
            | Control::Skip { .. }
            | Control::CatchUp { .. }
            | Control::ShardResolved { .. }
            | Control::TrimmingSoon { .. } => None,
        }
    }

    fn is_last(&self) -> bool {
        matches!(self, Control::End { .. } | Control::Reassigned { .. })
    }
}
