//! Chooses the form in which each message goes to the router, so that it is parsed only once.
//!
//! A listing is normally forwarded unread, and the router parses it. During a reload the ingester
//! sends only its digest instead. A message that the router does not accept in
//! either form is parsed here and sent as a line, which does not depend on the router's parser.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_client::answer::BulkAnswer;
use platbook_parser::Parser;
use platbook_parser::forward::{Forwarded, ListingDigest, QueueOrder};
use tokio::time::Instant;
use tracing::info;

use super::message::order_of;
use crate::queue::Received;

/// Smaller bodies include the deletes and pointers, and cost little to parse.
const BODY_BYTES_MIN: usize = 2 << 10;
/// The approximate number of recent messages from which a reload is detected.
const WINDOW: u64 = 1_024;
/// A changed listing takes two requests, so digests pay only if most listings are unchanged.
const UNCHANGED_MIN: u64 = WINDOW * 3 / 4;
/// How long only lines are sent after a router has refused a batch in the other forms.
const PAUSE: Duration = Duration::from_secs(30);
/// The JSON string that marks an SNS envelope.
const NOTIFICATION: &[u8] = b"\"Notification\"";

/// A message as the router receives it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// An NDJSON line, including its line feed.
    Line(Vec<u8>),
    /// The body of the message, unread.
    Body(QueueOrder),
    Digest(QueueOrder, ListingDigest),
}

impl Form {
    pub(super) fn line(&self) -> Option<&[u8]> {
        match self {
            Form::Line(line) => Some(line),
            Form::Body(_) | Form::Digest(..) => None,
        }
    }

    pub(super) fn forwarded<'a>(&'a self, message: &'a Received) -> Forwarded<'a> {
        match self {
            Form::Line(line) => Forwarded::Line(line),
            Form::Body(order) => Forwarded::Body(*order, message.body.as_bytes()),
            Form::Digest(order, digest) => Forwarded::Digest(*order, digest.clone()),
        }
    }

    /// Returns the approximate number of bytes that the message adds to a request.
    pub(super) fn bytes(&self, message: &Received) -> usize {
        const OVERHEAD_BYTES: usize = 128;
        OVERHEAD_BYTES
            + match self {
                Form::Line(line) => line.len(),
                Form::Body(_) => message.body.len(),
                Form::Digest(..) => 0,
            }
    }
}

/// What the routers' responses have shown about the feed and about the routers.
#[derive(Debug, Default)]
pub(super) struct Forms(Mutex<State>);

#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// A moving estimate of how many of the last [`WINDOW`] messages repeated their listing.
    unchanged: u64,
    /// Whether the log has reported a reload, and not yet its end.
    is_reported: bool,
    paused_until: Option<Instant>,
}

impl State {
    fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }
}

impl Forms {
    /// Returns the form of a message, or `None` if it must be read and sent as a line.
    pub(super) fn choose(
        &self,
        parser: &Parser,
        message: &Received,
        sequence_attribute: Option<&str>,
    ) -> Option<Form> {
        let (state, body) = (*self.lock(), message.body.as_bytes());
        if state.is_paused() || body.len() < BODY_BYTES_MIN || !body.starts_with(b"{") {
            return None;
        }
        // An SNS envelope has the message's time, attributes and trace, which are needed here.
        if memchr::memmem::find(body, NOTIFICATION).is_some() {
            return None;
        }
        let order = order_of(message, sequence_attribute).ok()?;
        if state.unchanged < UNCHANGED_MIN {
            return Some(Form::Body(order));
        }
        ListingDigest::of_message(parser, &message.body).map(|digest| Form::Digest(order, digest))
    }

    pub(super) fn on_response(&self, response: &BulkAnswer) {
        let (done, unchanged) = (response.done(), response.unchanged + response.duplicate);
        let weight = done.min(WINDOW);
        let mut state = self.lock();
        state.unchanged = state.unchanged * (WINDOW - weight) / WINDOW
            + (unchanged * weight).checked_div(done).unwrap_or(0);
        // The end is reported late, so that a feed near the threshold does not flood the log.
        if !state.is_reported && state.unchanged >= UNCHANGED_MIN {
            state.is_reported = true;
            info!("a reload has begun: most listings are unchanged");
        } else if state.is_reported && state.unchanged < UNCHANGED_MIN / 2 {
            state.is_reported = false;
            info!("the reload has ended");
        }
    }

    /// Returns whether messages must be sent as lines.
    pub(super) fn is_paused(&self) -> bool {
        self.lock().is_paused()
    }

    /// Sends only lines for a while. Returns `false` if that is already so.
    pub(super) fn pause(&self) -> bool {
        let mut state = self.lock();
        let is_new = !state.is_paused();
        if is_new {
            state.paused_until = Some(Instant::now() + PAUSE);
        }
        is_new
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No code under the lock can panic halfway through a change.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::TimeMs;

    use super::*;

    fn form(forms: &Forms, body: &str, sequence_attribute: Option<&str>) -> &'static str {
        let message = Received {
            message_id: "m".into(),
            receipt_handle: "h".into(),
            body: body.into(),
            sent: TimeMs(7),
            receive_count: 1,
            attributes: Vec::new(),
        };
        match forms.choose(&Parser::default(), &message, sequence_attribute) {
            Some(Form::Body(_)) => "body",
            Some(Form::Digest(..)) => "digest",
            Some(Form::Line(_)) | None => "line",
        }
    }

    fn listing() -> String {
        format!(r#"{{"ListingKey":"a","PublicRemarks":"{}"}}"#, "x".repeat(BODY_BYTES_MIN))
    }

    #[test]
    fn only_large_objects_outside_an_sns_envelope_are_forwarded_unread() {
        let (forms, listing) = (Forms::default(), listing());
        assert_eq!(form(&forms, &listing, None), "body");
        assert_eq!(form(&forms, &listing, Some("absent")), "line");
        let sns = serde_json::json!({"Type": "Notification", "Message": listing}).to_string();
        for body in [r#"{"ListingKey":"a","ListPrice":1}"#, &format!("[{listing}]"), &sns] {
            assert_eq!(form(&forms, body, None), "line");
        }
    }

    #[test]
    fn digests_are_sent_only_while_most_listings_are_unchanged() {
        let forms = Forms::default();
        let after = |applied, unchanged| {
            forms.on_response(&BulkAnswer { applied, unchanged, ..BulkAnswer::default() });
            form(&forms, &listing(), None)
        };
        assert_eq!([after(0, 0), after(0, 100), after(1_000, 1_000)], ["body"; 3]);
        assert_eq!([after(40, 2_000), after(0, 0), after(100, 0)], ["digest"; 3]);
        assert_eq!(form(&forms, &listing()[..BODY_BYTES_MIN], None), "line", "it is malformed");
        assert_eq!(after(300, 0), "body");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_even_if_requests_keep_failing() {
        let forms = Forms::default();
        assert!(forms.pause());
        tokio::time::advance(PAUSE / 2).await;
        assert!(!forms.pause());
        assert_eq!(form(&forms, &listing(), None), "line");
        tokio::time::advance(PAUSE / 2).await;
        assert_eq!(form(&forms, &listing(), None), "body");
    }
}
