//! A closed-loop read driver, and a streaming HTTP client for the router.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The progress of one read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadProgress {
    began: Instant,
    /// Time to the first row.
    pub(super) first: Option<Duration>,
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl ReadProgress {
    /// Starts timing a read.
    pub(super) fn start() -> ReadProgress {
        ReadProgress { began: Instant::now(), first: None, rows: 0, bytes: 0 }
    }

    /// Records received rows and bytes.
    pub(super) fn add(&mut self, rows: usize, bytes: usize) {
        self.first.get_or_insert_with(|| self.began.elapsed());
        self.rows += rows;
        self.bytes += bytes;
    }
}

/// The result of a read loop.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadLoop {
    pub(super) reads: usize,
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) took: Duration,
    /// Read latencies in ascending order.
    pub(super) latencies: Vec<Duration>,
    /// Times to the first row in ascending order.
    pub(super) firsts: Vec<Duration>,
}

/// Runs `readers` concurrent read loops for `time`. `read` receives the reader number and a global
/// request number.
pub(super) async fn read_for<F, R>(
    readers: usize,
    time: Duration,
    read: F,
) -> anyhow::Result<ReadLoop>
where
    F: Fn(usize, usize) -> R + Clone + Send + 'static,
    R: Future<Output = anyhow::Result<ReadProgress>> + Send,
{
    let began = Instant::now();
    let mut running = JoinSet::new();
    for reader in 0..readers {
        let read = read.clone();
        running.spawn(async move {
            let mut own = ReadLoop::default();
            let mut number = reader;
            while began.elapsed() < time {
                let from = Instant::now();
                let seen = read(reader, number).await?;
                own.latencies.push(from.elapsed());
                own.firsts.extend(seen.first);
                own.reads += 1;
                own.rows += seen.rows;
                own.bytes += seen.bytes;
                number += readers;
            }
            Ok::<_, anyhow::Error>(own)
        });
    }
    let mut all = ReadLoop::default();
    while let Some(ended) = running.join_next().await {
        let own = ended??;
        all.reads += own.reads;
        all.rows += own.rows;
        all.bytes += own.bytes;
        all.latencies.extend(own.latencies);
        all.firsts.extend(own.firsts);
    }
    all.took = began.elapsed();
    all.latencies.sort_unstable();
    all.firsts.sort_unstable();
    Ok(all)
}

/// Holds a reader's connection between requests.
type Slot = Mutex<Option<SendRequest<Empty<Bytes>>>>;

/// Reads from a router, each reader on a separate connection.
#[derive(Clone)]
pub(super) struct HttpReader {
    host: Arc<str>,
    connections: Arc<[Slot]>,
}

/// A fully consumed response.
pub(super) struct ReadResponse {
    pub(super) status: StatusCode,
    pub(super) etag: Option<String>,
    pub(super) seen: ReadProgress,
}

impl HttpReader {
    /// Creates a client for `address` (`host:port`). Each reader connects on first use, and
    /// reconnects if the router has closed its idle connection.
    pub(super) fn new(address: &str, readers: usize) -> HttpReader {
        let connections = (0..readers).map(|_| Mutex::default()).collect();
        HttpReader { host: address.into(), connections }
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Empty<Bytes>>> {
        let stream = TcpStream::connect(&*self.host).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Requests `path` as NDJSON, conditionally if `if_none_match` is set, and counts the lines.
    pub(super) async fn get(
        &self,
        reader: usize,
        path: &str,
        if_none_match: Option<&str>,
    ) -> anyhow::Result<ReadResponse> {
        self.get_with(reader, path, if_none_match.map(|tag| (header::IF_NONE_MATCH, tag))).await
    }

    /// Like [`HttpReader::get`], with any additional header.
    pub(super) async fn get_with(
        &self,
        reader: usize,
        path: &str,
        extra: Option<(header::HeaderName, &str)>,
    ) -> anyhow::Result<ReadResponse> {
        let slot = &self.connections[reader % self.connections.len()];
        let kept = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut sender = match kept.filter(|sender| !sender.is_closed()) {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let mut request = Request::get(path)
            .header(header::HOST, &*self.host)
            .header(header::ACCEPT, "application/x-ndjson");
        if let Some((name, value)) = extra {
            request = request.header(name, value);
        }
        let mut seen = ReadProgress::start();
        sender.ready().await?;
        let response = sender.send_request(request.body(Empty::new())?).await?;
        let status = response.status();
        let etag = response.headers().get(header::ETAG);
        let etag = etag.and_then(|tag| tag.to_str().ok()).map(str::to_string);
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame?.into_data() {
                // A bytewise newline count would be slower than the router.
                seen.add(memchr::memchr_iter(b'\n', &data).count(), data.len());
            }
        }
        *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Ok(ReadResponse { status, etag, seen })
    }

    /// Reads one listing by id.
    pub(super) async fn listing(&self, reader: usize, id: &str) -> anyhow::Result<ReadProgress> {
        let response = self.get(reader, &format!("/v1/listings/{id}"), None).await?;
        ensure!(response.status == StatusCode::OK, "{id}: {}", response.status);
        // A body without a line feed counts as one row.
        Ok(ReadProgress { rows: 1, ..response.seen })
    }

    /// Reads the listings of a ZIP, filtered by `query` (`?...`) if it is not empty.
    pub(super) async fn zip(
        &self,
        reader: usize,
        zip: &str,
        query: &str,
    ) -> anyhow::Result<ReadProgress> {
        let response = self.get(reader, &format!("/v1/zips/{zip}/listings{query}"), None).await?;
        match response.status {
            StatusCode::OK => Ok(response.seen),
            other => bail!("{zip}{query}: {other}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_loop_counts_every_read_and_ends() {
        let read = |reader: usize, number: usize| async move {
            assert_eq!(number % 3, reader);
            tokio::task::yield_now().await;
            let mut seen = ReadProgress::start();
            seen.add(2, 10);
            Ok(seen)
        };
        let all = read_for(3, Duration::from_millis(20), read).await.unwrap();
        assert!(all.reads >= 3);
        assert_eq!((all.rows, all.bytes), (2 * all.reads, 10 * all.reads));
        assert_eq!((all.latencies.len(), all.firsts.len()), (all.reads, all.reads));
    }
}
