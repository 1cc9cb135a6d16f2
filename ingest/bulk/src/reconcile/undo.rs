//! The undo file: messages for `platbook load` that undo a repair.
//!
//! Each message is stamped just after the repair, so it supersedes the repair but not later feed
//! changes.

use std::path::Path;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_client::{Client, ListingId};
use platbook_program::screen::Screen;
use platbook_protocol::TimeMs;
use serde_json::json;

use super::changes;
use super::differ::{Difference, Differing};
use crate::export::Target;
use crate::lookup::Request;

/// The maximum number of concurrent requests.
const CALLS_MAX: usize = 8;
/// The maximum skew of the provider's clock. Later timestamps are clamped to it.
const AHEAD_MS_MAX: u64 = 300_000;

/// Writes the messages that undo all `changes`, which are about to be made with the time `sent`.
pub(super) async fn write(
    client: &Client,
    changes: &Path,
    to: &Path,
    sent: TimeMs,
    screen: &mut Screen,
) -> anyhow::Result<u64> {
    let mut out = Target::open(Some(to))?;
    let groups = stream::iter(Groups(changes::read(changes)?));
    let requests = groups.map(|group| async { anyhow::Ok(lines(client, group?, sent).await?) });
    let mut responses = std::pin::pin!(requests.buffered(CALLS_MAX));
    let mut count = 0;
    while let Some(lines) = responses.try_next().await? {
        count += lines.len() as u64;
        tokio::task::block_in_place(|| out.write(&lines))?;
        screen.progress(count, 0, &format!("{count} listings in the undo file"));
    }
    out.finish()?;
    Ok(count)
}

async fn lines(client: &Client, group: Vec<Differing>, sent: TimeMs) -> anyhow::Result<Vec<Bytes>> {
    let ids = group.iter().map(|differing| ListingId::try_new(&differing.id));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let stored = client.compare(&ids).await?;
    let lines = group.iter().zip(&stored).map(|(differing, stored)| {
        line(differing, stored.as_ref().map(|stored| &stored.body()[..]), sent)
    });
    Ok(lines.collect())
}

fn line(differing: &Differing, stored: Option<&[u8]>, sent: TimeMs) -> Bytes {
    let after = TimeMs(sent.0 + 1);
    let Some(stored) = stored else {
        return json!({"op": "delete", "id": differing.id, "sent": after}).to_string().into();
    };
    let copied = match differing.difference {
        Difference::Different | Difference::Missing => differing.modified.unwrap_or_default(),
        Difference::Extra | Difference::NotCovered => TimeMs(0),
    };
    let modified = copied.0.clamp(sent.0, sent.0 + AHEAD_MS_MAX) + 1;
    let head = format!("{{\"op\":\"upsert\",\"sent\":{after},\"modified\":{modified},\"listing\":");
    Bytes::from([head.as_bytes(), stored, b"}"].concat())
}

/// Splits the differences into groups that fit in one request.
struct Groups<I>(I);

impl<I: Iterator<Item = anyhow::Result<Differing>>> Iterator for Groups<I> {
    type Item = anyhow::Result<Vec<Differing>>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut group = Vec::new();
        let mut request = Request::default();
        while request.has_room() {
            match self.0.next() {
                Some(Ok(differing)) => {
                    request.add(&differing.id);
                    group.push(differing);
                }
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (!group.is_empty()).then_some(Ok(group))
    }
}

#[cfg(test)]
mod tests {
    use platbook_parser::{Parsed, Parser};

    use super::*;

    #[test]
    fn an_undo_message_supersedes_the_repair_but_not_later_changes() {
        let sent = TimeMs(1_000_000);
        let differing = |difference, modified: Option<u64>| Differing {
            id: "a".to_string(),
            difference,
            modified: modified.map(TimeMs),
            withheld: None,
            digest: None,
        };
        let stored = || Some(&b"{\"ListingKey\":\"a\",\"x\":1}"[..]);
        let cases = [
            (differing(Difference::Extra, None), 1_000_001),
            (differing(Difference::Different, Some(5)), 1_000_001),
            (differing(Difference::Different, Some(1_000_400)), 1_000_401),
            (differing(Difference::Different, Some(u64::MAX)), 1_300_001),
        ];
        for (differing, modified) in cases {
            let line = line(&differing, stored(), sent);
            let Ok(Parsed::Upsert(read)) = Parser::default().message(&line) else {
                panic!("{line:?}")
            };
            assert_eq!(read.order.modified, Some(TimeMs(modified)), "{differing:?}");
            assert_eq!(read.order.sent, Some(TimeMs(1_000_001)));
        }
        let gone = line(&differing(Difference::Missing, Some(5)), None, sent);
        let parsed = Parser::default().message(&gone);
        assert!(matches!(parsed, Ok(Parsed::Delete { .. })), "{parsed:?}");
    }
}
