//! An in-memory copy of one ZIP's figures, which each request brings up to date.

use std::collections::BTreeMap;

use platbook_client::changes::{ChangeOp, Event, Filter};
use platbook_client::{Client, Error, Token};
use platbook_protocol::Zip;
use tokio::time::Instant;

use super::statistics::Row;

/// The token advances only after a complete refresh. A cancelled refresh is repeated from the old
/// token, which is harmless because each change replaces a whole row.
#[derive(Default)]
pub(crate) struct Mirror {
    pub(super) rows: BTreeMap<String, Row>,
    token: Option<Token>,
    /// The start of the last refresh, if it completed.
    current_at: Option<Instant>,
}

impl Mirror {
    pub(crate) fn heap_bytes(&self) -> usize {
        // Insertion in order leaves the nodes of the map half full.
        let slot = 2 * size_of::<(String, Row)>();
        let rows = self.rows.iter().map(|(id, row)| slot + id.len() + row.heap_bytes());
        rows.sum::<usize>() + self.token.as_ref().map_or(0, |token| token.as_str().len())
    }

    /// Applies every change that was acknowledged before `requested`.
    pub(super) async fn refresh(
        &mut self,
        client: &Client,
        zip: Zip,
        requested: Instant,
    ) -> Result<(), Error> {
        if self.current_at > Some(requested) {
            return Ok(());
        }
        self.current_at = None;
        let started = Instant::now();
        if self.token.is_none() || self.read(client, zip).await.is_err() {
            // The token may have expired or belong to a replaced cluster.
            *self = Mirror::default();
            self.read(client, zip).await?;
        }
        self.current_at = Some(started);
        Ok(())
    }

    async fn read(&mut self, client: &Client, zip: Zip) -> Result<(), Error> {
        let mut request = client.changes().filter(Filter::new().zip(zip)).until_now();
        if let Some(token) = self.token.clone() {
            request = request.from(token);
        }
        let mut changes = request.follow()?;
        while let Some(event) = changes.try_next().await? {
            if matches!(event, Event::StateBegin) {
                *self = Mirror::default();
            }
            let Event::Change(change) = event else { continue };
            if let ChangeOp::Upsert(Some(listing)) = &change.what
                && let Some(row) = Row::of(platbook_listing::read(listing.body()), change.at.0)
            {
                self.rows.insert(change.id.to_string(), row);
            } else {
                self.rows.remove(change.id.as_str());
            }
            tokio::task::consume_budget().await;
        }
        self.token = changes.token();
        Ok(())
    }
}
