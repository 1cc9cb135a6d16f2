//! A change data capture client that reads a `pgoutput` slot over the replication protocol.

use anyhow::{Context, bail, ensure};
use bytes::{Buf, BufMut, Bytes};

use super::wire::{self, Connection};

/// Name of the publication and the replication slot.
const NAME: &str = "bench";
/// Replication message types, carried inside `CopyData`.
const DATA: u8 = b'w';
const KEEPALIVE: u8 = b'k';
const STATUS: u8 = b'r';

/// Reads a replication slot from its creation point.
pub(crate) struct Replica {
    connection: Connection,
    /// The WAL position read so far.
    position: u64,
}

/// Creates the publication and slot, which retain all subsequent changes.
pub(super) async fn publish(address: &str) -> anyhow::Result<()> {
    let connection = super::Connection::open(address).await?;
    let publication = format!("CREATE PUBLICATION {NAME} FOR TABLE listings");
    connection.query(&publication).await?;
    let slot = format!("SELECT pg_create_logical_replication_slot('{NAME}', 'pgoutput')");
    connection.query(&slot).await.map(|_| ())
}

impl Replica {
    pub(super) async fn open(address: &str) -> anyhow::Result<Replica> {
        let mut connection = Connection::open(address).await?;
        let start = format!(
            "START_REPLICATION SLOT {NAME} LOGICAL 0/0 \
             (proto_version '1', publication_names '{NAME}')"
        );
        connection.send(&wire::query(&start)).await?;
        connection.wait_for(b'W').await?;
        Ok(Replica { connection, position: 0 })
    }

    /// Waits for at least one change and returns the ids received.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Vec<String>> {
        let mut ids = Vec::new();
        while ids.is_empty() {
            let message = self.connection.message().await?;
            ids.extend(self.changed(message).await?);
            while let Some(message) = self.connection.ready()? {
                ids.extend(self.changed(message).await?);
            }
        }
        Ok(ids)
    }

    /// Returns the listing id of a row message, and sends a status update if one is requested.
    async fn changed(&mut self, (kind, mut body): (u8, Bytes)) -> anyhow::Result<Option<String>> {
        match kind {
            b'd' => {}
            b'E' => bail!("postgresql: {}", wire::error_text(&body)),
            _ => return Ok(None),
        }
        match body.try_get_u8()? {
            DATA => {
                // The header contains the start LSN, the end of the WAL and the server's time.
                ensure!(body.remaining() >= 24, "truncated XLogData message");
                self.position = self.position.max(body.get_u64());
                body.advance(16);
                id(&body).context("replicated row has no id")
            }
            KEEPALIVE => {
                self.position = self.position.max(body.try_get_u64()?);
                body.try_get_u64()?;
                if body.try_get_u8()? != 0 {
                    self.connection.send(&status(self.position)).await?;
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }
}

/// Encodes a status update that reports `position` as written, flushed and applied.
fn status(position: u64) -> Bytes {
    let mut out = vec![STATUS];
    for _ in 0..3 {
        out.put_u64(position);
    }
    out.put_u64(0); // no timestamp
    out.put_u8(0); // no reply requested
    wire::copied(&out)
}

/// Returns the first column of a `pgoutput` insert or update, `Some(None)` for other messages, and
/// `None` if the message is malformed.
fn id(message: &[u8]) -> Option<Option<String>> {
    let (kind, mut row) = message.split_first()?;
    if !matches!(kind, b'I' | b'U') {
        return Some(None);
    }
    row.try_get_u32().ok()?; // the table
    // An update includes the old key only if the key changed, which this workload never does.
    if row.try_get_u8().ok()? != b'N' || row.try_get_u16().ok()? == 0 {
        return None;
    }
    if row.try_get_u8().ok()? != b't' {
        return None;
    }
    let length = row.try_get_u32().ok()? as usize;
    Some(Some(String::from_utf8_lossy(row.get(..length)?).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_row_messages_have_an_id() {
        let insert = b"I\0\0\x40\x01N\0\x02t\0\0\0\x02abt\0\0\0\x0598103";
        assert_eq!(id(insert), Some(Some("ab".to_string())));
        assert_eq!(id(b"C\0anything"), Some(None));
        for cut in 0..14 {
            assert_eq!(id(&insert[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn a_status_update_contains_the_position() {
        let status = status(7);
        assert_eq!((status.len(), status[0], status[5]), (39, b'd', b'r'));
        assert_eq!(status[6..14], 7_u64.to_be_bytes());
    }
}
