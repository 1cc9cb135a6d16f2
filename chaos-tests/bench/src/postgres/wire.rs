//! The framing of a replication connection, which `tokio-postgres` does not support.

use anyhow::{bail, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Protocol 3.0.
const PROTOCOL: i32 = 3 << 16;
/// Maximum accepted message size.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Buffer capacity reserved before each read.
const READ_BYTES: usize = 64 << 10;

/// A logical replication connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Connection {
    /// Connects to `address` (`host:port`) as the user `postgres`.
    pub(super) async fn open(address: &str) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut connection = Connection { stream, buffer: BytesMut::new() };
        let mut body = BytesMut::new();
        body.put_i32(PROTOCOL);
        for word in ["user", "postgres", "database", "postgres", "replication", "database"] {
            put_text(&mut body, word);
        }
        body.put_u8(0);
        let mut startup = BytesMut::new();
        startup.put_i32(4 + body.len() as i32);
        startup.put_slice(&body);
        connection.send(&startup).await?;
        connection.wait_for(b'Z').await?;
        Ok(connection)
    }

    /// Skips messages up to and including the first of this kind.
    pub(super) async fn wait_for(&mut self, wanted: u8) -> anyhow::Result<()> {
        loop {
            match self.message().await? {
                (b'E', body) => bail!("postgresql: {}", error_text(&body)),
                (kind, _) if kind == wanted => return Ok(()),
                _ => {}
            }
        }
    }

    /// Sends bytes without waiting for a response.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Returns the next message if it is already buffered.
    pub(super) fn ready(&mut self) -> anyhow::Result<Option<(u8, Bytes)>> {
        take(&mut self.buffer)
    }

    /// The next message: its kind, and its body.
    pub(super) async fn message(&mut self) -> anyhow::Result<(u8, Bytes)> {
        loop {
            if let Some(message) = take(&mut self.buffer)? {
                return Ok(message);
            }
            self.buffer.reserve(READ_BYTES);
            let read = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "the server closed the connection");
        }
    }
}

fn take(buffer: &mut BytesMut) -> anyhow::Result<Option<(u8, Bytes)>> {
    let Some(head) = buffer.first_chunk::<5>() else { return Ok(None) };
    let [kind, length @ ..] = *head;
    let length = u32::from_be_bytes(length) as usize;
    ensure!((4..MESSAGE_BYTES_MAX).contains(&length), "invalid message length: {length}");
    if buffer.len() <= length {
        return Ok(None);
    }
    let mut message = buffer.split_to(1 + length).freeze();
    message.advance(5);
    Ok(Some((kind, message)))
}

/// Extracts the SQLSTATE code and message from an `ErrorResponse`.
pub(super) fn error_text(body: &[u8]) -> String {
    let fields = body.split(|byte| *byte == 0).filter_map(|field| field.split_first());
    let wanted = fields.filter(|(kind, _)| matches!(kind, b'C' | b'M'));
    let texts: Vec<_> = wanted.map(|(_, text)| String::from_utf8_lossy(text)).collect();
    texts.join(" ")
}

fn put_text(out: &mut BytesMut, text: &str) {
    out.put_slice(text.as_bytes());
    out.put_u8(0);
}

/// Appends a message whose body `fill` writes.
fn put_message(out: &mut BytesMut, kind: u8, fill: impl FnOnce(&mut BytesMut)) {
    out.put_u8(kind);
    let at = out.len();
    out.put_i32(0);
    fill(out);
    let length = (out.len() - at) as u32;
    out[at..at + 4].copy_from_slice(&length.to_be_bytes());
}

/// A simple query.
pub(super) fn query(sql: &str) -> Bytes {
    let mut out = BytesMut::new();
    put_message(&mut out, b'Q', |out| put_text(out, sql));
    out.freeze()
}

/// Encodes a `CopyData` message.
pub(super) fn copied(bytes: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    put_message(&mut out, b'd', |out| out.put_slice(bytes));
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_the_wire_format() {
        assert_eq!(query("x")[..], *b"Q\0\0\0\x06x\0");
    }

    #[test]
    fn only_complete_messages_are_parsed() {
        let mut row = BytesMut::new();
        put_message(&mut row, b'D', |out| {
            out.put_u16(2);
            out.put_i32(2);
            out.put_slice(b"ab");
            out.put_i32(-1);
        });
        let whole = row.clone();
        for cut in 0..whole.len() {
            let mut part = BytesMut::from(&whole[..cut]);
            assert!(take(&mut part).unwrap().is_none());
            assert_eq!(part.len(), cut);
        }
        let (kind, body) = take(&mut row).unwrap().unwrap();
        assert_eq!((kind, &body[..]), (b'D', &whole[5..]));
        assert!(take(&mut BytesMut::from(&b"D\xff\xff\xff\xff"[..])).is_err());
        assert_eq!(error_text(b"SERROR\0C23505\0Mduplicate key\0\0"), "23505 duplicate key");
    }
}
