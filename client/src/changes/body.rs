//! Decodes the lines of one connection in order. Decompression dominates the cost of catching up,
//! so the input is split into parts that are decoded in parallel.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http::header::CONTENT_TYPE;
use hyper::body::Incoming;
use platbook_protocol::records::MEDIA_TYPE;
use tokio::task::JoinHandle;

use super::binary::Records;
use super::wire::{self, Line};
use crate::error::{Source, source};
use crate::limits::{CHANGES_IDLE, PART_BYTES, PART_BYTES_MIN, PARTS_MAX};
use crate::lines::{LineBody, Lines};

/// The decoded lines of one connection.
pub(super) struct Body {
    lines: LineBody,
    reader: Reader,
    /// Whether decoding is expensive enough to use other tasks.
    is_parallel: bool,
    /// Parts that were decoded ahead, in order.
    parts: VecDeque<Part>,
    /// How the connection ended; reported after the last part.
    cut: Option<DisconnectReason>,
}

/// The reason a connection ended.
pub(super) enum DisconnectReason {
    Broken(Source),
    Unreadable(Source),
}

/// Decodes one line or record, independently of the others.
#[derive(Clone)]
enum Reader {
    Lines,
    Records(Arc<Records>),
}

enum Part {
    Reading(JoinHandle<Vec<Result<Line, Source>>>),
    Read(std::vec::IntoIter<Result<Line, Source>>),
}

impl Body {
    pub(super) fn new(response: Response<Incoming>, is_lazy: bool) -> Body {
        let media_type = response.headers().get(CONTENT_TYPE);
        let is_binary = media_type.is_some_and(|found| found == MEDIA_TYPE);
        let (cut, reader) = match is_binary {
            true => (Lines::records(), Reader::Records(Records::new(is_lazy))),
            false => (Lines::default(), Reader::Lines),
        };
        let lines = LineBody::cut(response.into_body(), cut, CHANGES_IDLE);
        Body {
            lines,
            reader,
            is_parallel: !(is_binary && is_lazy),
            parts: VecDeque::new(),
            cut: None,
        }
    }

    /// Polls for the next change or control line. Any error ends the connection.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Line, DisconnectReason>> {
        loop {
            if let Some(Part::Read(lines)) = self.parts.front_mut() {
                if let Some(line) = lines.next() {
                    return Poll::Ready(line.map_err(DisconnectReason::Unreadable));
                }
                self.parts.pop_front();
            }
            while self.parts.len() < PARTS_MAX && self.cut.is_none() {
                let Some(part) = self.take_part(cx) else { break };
                self.parts.push_back(part);
            }
            match self.parts.front_mut() {
                Some(Part::Read(_)) => {}
                Some(part @ Part::Reading(_)) => ready!(part.poll_read(cx))?,
                None => return self.cut.take().map_or(Poll::Pending, |cut| Poll::Ready(Err(cut))),
            }
        }
    }

    /// Starts decoding the available input, up to one part. Returns `None` if there is none.
    fn take_part(&mut self, cx: &mut Context<'_>) -> Option<Part> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES {
            match self.poll_line(cx) {
                Poll::Ready(Ok((line, read_bytes))) => {
                    bytes += read_bytes;
                    lines.push(line);
                }
                Poll::Ready(Err(cut)) => {
                    self.cut = Some(cut);
                    break;
                }
                Poll::Pending => break,
            }
        }
        if lines.is_empty() {
            return None;
        }
        let reader = self.reader.clone();
        let read = move || -> Vec<_> {
            lines.iter().filter_map(|line| reader.read(line).transpose()).collect()
        };
        Some(match !self.is_parallel || bytes < PART_BYTES_MIN {
            true => Part::Read(read().into_iter()),
            false => Part::Reading(tokio::spawn(async move { read() })),
        })
    }

    /// Polls for the next line and its decoded size, consuming header and dictionary records.
    fn poll_line(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(Bytes, usize), DisconnectReason>> {
        loop {
            let line = match ready!(self.lines.poll_line(cx)) {
                Some(line) => line.map_err(|error| DisconnectReason::Broken(source(error)))?,
                None => {
                    return Poll::Ready(Err(DisconnectReason::Broken(source(
                        "the router closed the stream",
                    ))));
                }
            };
            if let Some(bytes) = self.reader.learn(&line).map_err(DisconnectReason::Unreadable)? {
                return Poll::Ready(Ok((line, bytes)));
            }
        }
    }
}

impl Reader {
    fn learn(&mut self, line: &[u8]) -> Result<Option<usize>, Source> {
        match self {
            Reader::Lines => Ok(Some(line.len())),
            Reader::Records(records) => Records::learn(records, line),
        }
    }

    fn read(&self, line: &Bytes) -> Result<Option<Line>, Source> {
        match self {
            Reader::Lines => wire::read(line),
            Reader::Records(records) => records.read(line),
        }
    }
}

impl Part {
    /// Polls until the part has been decoded.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), DisconnectReason>> {
        if let Part::Reading(reading) = self {
            let lines = ready!(Pin::new(reading).poll(cx))
                .map_err(|e| DisconnectReason::Broken(source(e)))?;
            *self = Part::Read(lines.into_iter());
        }
        Poll::Ready(Ok(()))
    }
}

impl DisconnectReason {
    pub(super) fn into_source(self) -> Source {
        match self {
            DisconnectReason::Broken(source) | DisconnectReason::Unreadable(source) => source,
        }
    }
}
