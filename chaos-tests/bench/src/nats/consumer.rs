//! A push consumer that watches a bucket as the official NATS clients do. The server delivers
//! messages in order, and the consumer replies to flow control requests.

use anyhow::{Context, ensure};
use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::wire::{self, CONNECT, Incoming, READ_BYTES};

/// Status code of heartbeat and flow control messages.
const CONTROL: u16 = 100;
/// Nanoseconds between heartbeats.
const HEARTBEAT_NS: u64 = 5_000_000_000;

/// A connection dedicated to one consumer.
pub(crate) struct Consumer {
    stream: TcpStream,
    buffer: BytesMut,
    /// Ids delivered before the response to the consumer creation request.
    early: Vec<String>,
}

impl Consumer {
    /// Consumes `stream` from its first message through the server at `address` (`host:port`).
    pub(super) async fn open(address: &str, stream: &str) -> anyhow::Result<Consumer> {
        let connection = TcpStream::connect(address).await?;
        connection.set_nodelay(true)?;
        let (buffer, early) = (BytesMut::new(), Vec::new());
        let mut consumer = Consumer { stream: connection, buffer, early };
        let inbox = format!("_INBOX.platbookfollows{}", std::process::id());
        let (deliver, response) = (format!("{inbox}.messages"), format!("{inbox}.answer"));
        let wanted = json!({"stream_name": stream, "config": {
            "deliver_subject": deliver, "deliver_policy": "all", "ack_policy": "none",
            "replay_policy": "instant", "flow_control": true, "idle_heartbeat": HEARTBEAT_NS,
            "mem_storage": true, "num_replicas": 1,
        }});
        let mut hello = format!("{CONNECT}SUB {response} 1\r\nSUB {deliver} 2\r\n").into_bytes();
        let create = format!("$JS.API.CONSUMER.CREATE.{stream}");
        wire::put(&mut hello, &create, &response, wanted.to_string().as_bytes());
        consumer.stream.write_all(&hello).await?;
        let made = loop {
            match consumer.incoming().await? {
                Incoming::Message(message) if message.subject == response => break message,
                other => {
                    let id = consumer.changed(other).await?;
                    consumer.early.extend(id);
                }
            }
        };
        let made: Value = serde_json::from_slice(&made.payload)
            .context("parsing the consumer creation response")?;
        ensure!(
            made["error"].is_null() && made["name"].is_string(),
            "cannot create the consumer: {made}"
        );
        Ok(consumer)
    }

    /// Waits for at least one change and returns the ids received.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Vec<String>> {
        let mut ids = std::mem::take(&mut self.early);
        while ids.is_empty() {
            let incoming = self.incoming().await?;
            ids.extend(self.changed(incoming).await?);
            while let Some(incoming) = wire::take(&mut self.buffer)? {
                ids.extend(self.changed(incoming).await?);
            }
        }
        Ok(ids)
    }

    /// Returns the listing id of a data message, and replies to control messages.
    async fn changed(&mut self, incoming: Incoming) -> anyhow::Result<Option<String>> {
        match incoming {
            Incoming::Message(message) if message.status == Some(CONTROL) => {
                if !message.reply.is_empty() {
                    let response = format!("PUB {} 0\r\n\r\n", message.reply);
                    self.stream.write_all(response.as_bytes()).await?;
                }
                Ok(None)
            }
            Incoming::Message(message) => Ok(Some(message.name().to_string())),
            Incoming::Ping => {
                self.stream.write_all(b"PONG\r\n").await?;
                Ok(None)
            }
            Incoming::Other => Ok(None),
        }
    }

    async fn incoming(&mut self) -> anyhow::Result<Incoming> {
        loop {
            if let Some(incoming) = wire::take(&mut self.buffer)? {
                return Ok(incoming);
            }
            self.buffer.reserve(READ_BYTES);
            let read = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "the server closed the connection");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn messages_may_arrive_before_the_creation_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            let response = format!("_INBOX.platbookfollows{}.answer", std::process::id());
            let sent = format!(
                "MSG $KV.b.98101.L1 2 2\r\n{{}}\r\nMSG {response} 1 12\r\n{{\"name\":\"a\"}}\r\n\
                 MSG $KV.b.98101.L2 2 2\r\n{{}}\r\n"
            );
            connection.write_all(sent.as_bytes()).await.unwrap();
            connection
        });
        let mut consumer = Consumer::open(&address, "b").await.unwrap();
        let mut ids = consumer.next().await.unwrap();
        while ids.len() < 2 {
            ids.extend(consumer.next().await.unwrap());
        }
        assert_eq!(ids, ["L1", "L2"]);
        drop(server.await);
    }
}
