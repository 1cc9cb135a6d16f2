//! The consumer: writes server-sent events into a journal, and resumes at the end of the journal.

use std::path::Path;
use std::time::Duration;

use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::journal::Journal;
use crate::Error;

/// Delay before reconnecting.
const PAUSE: Duration = Duration::from_millis(50);

/// Appends all changes from `router` (`host:port`) to the journal at `path`. Returns only on an
/// error that cannot be retried.
pub async fn consume(router: &str, path: &Path) -> Result<(), Error> {
    let (mut journal, token) = Journal::open(path)?;
    follow(router, "beginning", token, &mut |event| journal.append(&event.id, &event.data)).await
}

/// Streams changes indefinitely, calling `take` for every event except heartbeats and `resolved`
/// markers. Resumes from `token` if given, and otherwise starts at `from` (`beginning` or `now`).
pub async fn follow(
    router: &str,
    from: &str,
    mut token: Option<String>,
    take: &mut (dyn FnMut(&SseEvent) -> Result<(), Error> + Send),
) -> Result<(), Error> {
    loop {
        match follow_once(router, from, &mut token, take).await? {
            Ended::Broken => tokio::time::sleep(PAUSE).await,
            Ended::Refused(what) => return Err(Error::Violated { what }),
        }
    }
}

enum Ended {
    /// The connection failed and should be retried.
    Broken,
    /// The router refused the request.
    Refused(String),
}

async fn follow_once(
    router: &str,
    from: &str,
    token: &mut Option<String>,
    take: &mut (dyn FnMut(&SseEvent) -> Result<(), Error> + Send),
) -> Result<Ended, Error> {
    let Some((status, mut body)) = connect(router, from, token.as_deref()).await else {
        return Ok(Ended::Broken);
    };
    let mut events = SseParser::default();
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(chunk) = frame.into_data() else { continue };
        if status != 200 {
            let said = String::from_utf8_lossy(&chunk).into_owned();
            let is_final = (400..500).contains(&status) && status != 429;
            return Ok(if is_final { Ended::Refused(said) } else { Ended::Broken });
        }
        for event in events.push(&chunk) {
            if !matches!(event.name.as_str(), "heartbeat" | "resolved") {
                take(&event)?;
            }
            *token = Some(event.id);
        }
    }
    Ok(Ended::Broken)
}

pub(crate) async fn connect(
    router: &str,
    from: &str,
    token: Option<&str>,
) -> Option<(u16, Incoming)> {
    let tcp = TcpStream::connect(router).await.ok()?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(tcp)).await.ok()?;
    tokio::spawn(connection);
    let mut request = Request::get(format!("/v1/changes?from={from}&heartbeat=1"))
        .header("host", router)
        .header("accept", "text/event-stream");
    if let Some(token) = token {
        request = request.header("last-event-id", token);
    }
    let response = sender.send_request(request.body(Empty::<Bytes>::new()).ok()?).await.ok()?;
    let status = response.status().as_u16();
    Some((status, response.into_body()))
}

/// One server-sent event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SseEvent {
    /// The event's id, or the most recent id if it has none.
    pub id: String,
    /// The event type.
    pub name: String,
    /// The JSON payload.
    pub data: String,
}

/// An incremental parser for server-sent events.
#[derive(Debug, Default)]
pub struct SseParser {
    held: Vec<u8>,
    event: SseEvent,
}

impl SseParser {
    /// Parses a chunk and returns the events that it completes.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<SseEvent> {
        self.held.extend_from_slice(chunk);
        let mut whole = Vec::new();
        while let Some(at) = self.held.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.held.drain(..=at).collect();
            let line = String::from_utf8_lossy(&line[..at]).into_owned();
            match line.split_once(": ") {
                Some(("id", id)) => self.event.id = id.to_string(),
                Some(("event", name)) => self.event.name = name.to_string(),
                Some(("data", data)) => self.event.data = data.to_string(),
                _ if line.is_empty() => {
                    // An event without an id keeps the last one (HTML, section 9.2.6).
                    let next = SseEvent { id: self.event.id.clone(), ..SseEvent::default() };
                    whole.push(std::mem::replace(&mut self.event, next));
                }
                _ => {}
            }
        }
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_is_independent_of_chunk_boundaries() {
        let text = "id: T1\nevent: change\ndata: {\"a\":\": \"}\n\n\
            event: gone\ndata: {}\n\n\
            id: T2\nevent: skip\ndata: {}\n\n";
        let event = |id: &str, name: &str, data: &str| SseEvent {
            id: id.into(),
            name: name.into(),
            data: data.into(),
        };
        let expected = [
            event("T1", "change", "{\"a\":\": \"}"),
            event("T1", "gone", "{}"),
            event("T2", "skip", "{}"),
        ];
        for step in 1..text.len() {
            let mut events = SseParser::default();
            let parsed: Vec<SseEvent> =
                text.as_bytes().chunks(step).flat_map(|chunk| events.push(chunk)).collect();
            assert_eq!(parsed, expected, "{step}");
        }
    }
}
