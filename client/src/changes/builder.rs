//! Configuration of a change stream.

use std::time::Duration;

use http::HeaderValue;

use super::filter::Filter;
use super::follower::GapDetection;
use super::stream::{Changes, Settings};
use crate::client::Client;
use crate::error::ArgumentError;
use crate::limits::CHANGES_IDLE;
use crate::token::Token;
use crate::transport::{Call, escape};

const LINES: &str = "application/x-ndjson";
const BINARY_OR_LINES: &str = "application/vnd.platbook.changes, application/x-ndjson;q=0.5";

/// The starting position of a change stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// Start with a snapshot of the current state, followed by every later change.
    #[default]
    Beginning,
    /// Start with the next change.
    Now,
    /// Resume after a stored resume token.
    Token(Token),
}

impl From<Token> for Start {
    fn from(token: Token) -> Start {
        Start::Token(token)
    }
}

impl From<&Token> for Start {
    fn from(token: &Token) -> Start {
        Start::Token(token.clone())
    }
}

/// A builder for a change stream.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::Error> {
/// use platbook_client::changes::{Event, Filter};
///
/// let filter = Filter::new().zip("98103").max_price(400_000);
/// let mut changes = client.changes().filter(filter).follow()?;
/// while let Some(event) = changes.try_next().await? {
///     if let Event::Change(change) = event {
///         println!("{} {:?}", change.id, change.what);
///     }
///     // Commit this atomically with the event's effects to resume exactly here.
///     let position = changes.token();
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `follow` is called"]
pub struct ChangesBuilder {
    client: Client,
    start: Start,
    filter: Filter,
    fields: Vec<String>,
    has_bodies: bool,
    is_history: bool,
    is_lazy: bool,
    is_live: bool,
    wants_late: bool,
    heartbeat: Option<Duration>,
    timeout: Option<Duration>,
}

impl Client {
    /// Configures a change stream. By default, it delivers a snapshot and then every change.
    pub fn changes(&self) -> ChangesBuilder {
        ChangesBuilder::new(self.clone())
    }
}

impl ChangesBuilder {
    fn new(client: Client) -> ChangesBuilder {
        ChangesBuilder {
            client,
            start: Start::Beginning,
            filter: Filter::new(),
            fields: Vec::new(),
            has_bodies: true,
            is_history: false,
            is_lazy: false,
            is_live: true,
            wants_late: false,
            heartbeat: None,
            timeout: None,
        }
    }

    /// Sets the starting position. The default is `Start::Beginning`.
    pub fn from(self, start: impl Into<Start>) -> ChangesBuilder {
        ChangesBuilder { start: start.into(), ..self }
    }

    /// Delivers only these changes; all by default.
    pub fn filter(self, filter: Filter) -> ChangesBuilder {
        ChangesBuilder { filter, ..self }
    }

    /// Delivers only these fields of each listing.
    pub fn fields<T: Into<String>>(self, fields: impl IntoIterator<Item = T>) -> ChangesBuilder {
        ChangesBuilder { fields: fields.into_iter().map(Into::into).collect(), ..self }
    }

    /// Omits listing bodies and delivers only their summaries.
    pub fn without_bodies(self) -> ChangesBuilder {
        ChangesBuilder { has_bodies: false, ..self }
    }

    /// Delivers listings still compressed, as [`super::ChangeOp::LazyUpsert`]. This is several
    /// times faster for a consumer that selects listings by their summaries. It has no effect
    /// together with [`ChangesBuilder::fields`].
    pub fn lazy(self) -> ChangesBuilder {
        ChangesBuilder { is_lazy: true, ..self }
    }

    /// Delivers every retained change, including superseded ones. If the next change is no longer
    /// retained, the stream fails with `token_too_old` instead of resyncing from the current state.
    pub fn history(self) -> ChangesBuilder {
        ChangesBuilder { is_history: true, ..self }
    }

    /// Also delivers late messages, and the origins of changes. The stream may be filtered only by
    /// shard. This has no effect together with [`ChangesBuilder::fields`].
    #[doc(hidden)]
    pub fn with_late(self) -> ChangesBuilder {
        ChangesBuilder { wants_late: true, ..self }
    }

    /// Ends the stream once all existing changes are delivered, instead of waiting for more.
    pub fn until_now(self) -> ChangesBuilder {
        ChangesBuilder { is_live: false, ..self }
    }

    /// Sets how often an idle stream reports its progress with [`super::Event::Resolved`]. The
    /// interval is clamped to between 1 and 20 seconds, and the default is 15.
    pub fn heartbeat(self, every: Duration) -> ChangesBuilder {
        ChangesBuilder { heartbeat: Some(every), ..self }
    }

    /// Fails the stream if no router is available for this long. By default, it retries forever.
    pub fn give_up_after(self, timeout: Duration) -> ChangesBuilder {
        ChangesBuilder { timeout: Some(timeout), ..self }
    }

    /// Creates the stream, which connects when first polled and reconnects automatically.
    ///
    /// # Errors
    ///
    /// Fails if the filter contains an invalid ZIP.
    pub fn follow(self) -> Result<Changes, ArgumentError> {
        let mut query = format!("?live={}", self.is_live);
        let mut add = |name: &str, value: &str| {
            query.push_str(&format!("&{name}={}", escape(value)));
        };
        add("mode", if self.is_history { "history" } else { "state" });
        for (name, value) in self.filter.pairs()? {
            add(name, &value);
        }
        if !self.fields.is_empty() {
            add("fields", &self.fields.join(","));
        }
        if !self.has_bodies {
            add("body", "false");
        }
        if let Some(every) = self.heartbeat {
            // A longer interval would trigger the stream's own idle timeout.
            let longest = CHANGES_IDLE.as_secs() * 2 / 3;
            add("heartbeat", &every.as_secs().clamp(1, longest).to_string());
        }
        let path = format!("/v1/changes{query}");
        // The binary format sends listings as stored, so it cannot project fields.
        let accept = match self.fields.is_empty() {
            true => BINARY_OR_LINES,
            false => LINES,
        };
        let call = Call::get(path, HeaderValue::from_static(accept));
        let call = call.with_late(self.wants_late && self.fields.is_empty());
        let proof = match self.filter.takes_whole_zips() {
            true => GapDetection::Chained,
            false => GapDetection::Numbered,
        };
        let ChangesBuilder { client, start, is_history, is_lazy, timeout, .. } = self;
        let transport = client.transport.apart();
        let settings = Settings { transport, call, start, proof, is_history, is_lazy, timeout };
        Ok(Changes::new(settings))
    }
}
