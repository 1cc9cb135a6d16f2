//! Recovers the state of the bridge from the last messages of the topic.
//!
//! The read includes uncommitted messages. Otherwise a part whose first transaction is still open
//! would be invisible to the others.

use std::collections::BTreeMap;

use platbook_client::{Revision, Token};
use platbook_runtime::verify::Version;

use crate::broker::{BrokerError, Isolation, Reader, Record, Span, TopicArgs};
use crate::layout::{self, Layout, Part};
use crate::message::{Format, id_of};
use crate::position::{self, Position};
use crate::recent::{Delivery, Recent};

/// The number of offsets read from the part's own partitions, in total. It covers the transactions
/// that a predecessor may have committed without acknowledging their changes.
const OWN_OFFSETS: i64 = 4_096;
/// The least number of offsets read from a partition, and the factor by which a search widens.
const WINDOW: i64 = 16;
/// Once any partition has a message of the bridge, the others are searched only this far.
const WINDOW_MAX: i64 = 4_096;

/// The headers of the bridge's last message in a partition.
#[derive(Debug)]
pub(crate) struct LastMessage {
    pub(crate) layout: Option<Layout>,
    pub(crate) position: Option<Position>,
    pub(crate) token: Option<Token>,
}

#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// The partitions that have a message of the bridge.
    pub(crate) last: BTreeMap<i32, LastMessage>,
    /// The last versions in the part's own partitions.
    pub(crate) recent: Recent,
}

impl Tail {
    /// Reads backwards past transaction markers and foreign messages. This function blocks.
    pub(crate) fn read(args: &TopicArgs, format: Format, part: Part) -> Result<Tail, BrokerError> {
        let reader = Reader::open(args, Isolation::Uncommitted)?;
        let mut unread = reader.spans()?;
        let owned = unread.iter().filter(|span| part.owns(span.partition)).count().max(1);
        let mut tail = Tail::default();
        let mut window = WINDOW;
        while !unread.is_empty() && (tail.last.is_empty() || window <= WINDOW_MAX) {
            let take = |span: &mut Span| {
                let own = if part.owns(span.partition) { OWN_OFFSETS / owned as i64 } else { 0 };
                let first = span.end.saturating_sub(window.max(own)).max(span.first);
                Span { first, end: std::mem::replace(&mut span.end, first), ..*span }
            };
            let spans: Vec<Span> = unread.iter_mut().map(take).collect();
            reader.read(&spans, |record| {
                tail.add(&record, format, part);
                Ok::<_, BrokerError>(())
            })?;
            unread.retain(|span| span.first < span.end && !tail.last.contains_key(&span.partition));
            window = window.saturating_mul(WINDOW);
        }
        Ok(tail)
    }

    fn add(&mut self, record: &Record<'_>, format: Format, part: Part) {
        let Some(revision) = record.revision().map(Revision) else { return };
        let message = LastMessage {
            layout: record.header(layout::HEADER).and_then(Layout::parse),
            position: record.header(position::HEADER).and_then(Position::parse),
            token: record.header(position::TOKEN_HEADER).map(Token::from),
        };
        self.last.insert(record.partition(), message);
        if let Some(id) = id_of(format, record.key()).filter(|_| part.owns(record.partition())) {
            let version = Version { revision, is_live: record.has_value() };
            self.recent.insert(id, version, Delivery::Unknown);
        }
    }

    pub(crate) fn layouts(&self) -> Vec<Option<Layout>> {
        self.last.values().map(|message| message.layout).collect()
    }
}
