//! Reads and validates the rounds of one segment.

use std::cell::Cell;
use std::sync::Arc;

use platbook_protocol::{ReplicaId, ShardId};

use super::error::LogError;
use super::event::{Event, SegmentEvents};
use super::files::{File, Files};
use super::layout::{self, BLOCK, HeaderRead, ROUND_HEADER, RoundHeader, RoundKind, Span};
use super::segment;

/// Read size when searching for data after the last intact round.
const TRACE_BYTES: usize = 1024 * 1024;

/// A reader for an unverified segment file.
pub(crate) struct SegmentReader<'a> {
    pub(crate) number: u32,
    pub(crate) file: Arc<dyn File>,
    pub(crate) bytes: u64,
    pub(crate) seed: u32,
    identity: u64,
    read: &'a Cell<u64>,
}

/// The result of reading a round.
pub(crate) enum RoundRead {
    Whole(RoundHeader, Vec<u8>),
    /// The round is missing, torn or corrupt.
    Broken,
}

/// Describes the data after the last intact round.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Trace {
    /// End of the last byte that is not zero, if there is any.
    pub(crate) dirty_end: Option<u64>,
    /// Whether a later round exists, which proves that the broken round had been synced.
    pub(crate) later_round: bool,
}

/// The result of scanning a segment's intact rounds.
pub(crate) struct Scan {
    pub(crate) events: Vec<(ReplicaId, ShardId, Event)>,
    /// The last intact round other than the footer.
    pub(crate) last: Span,
    pub(crate) last_bytes: Vec<u8>,
    /// Number of the round that comes next.
    pub(crate) next_round: u64,
    /// The footer after `last`, if it is intact.
    pub(crate) footer: Option<(RoundHeader, Vec<u8>)>,
    pub(crate) rounds: u64,
}

impl<'a> SegmentReader<'a> {
    pub(crate) fn open(
        files: &dyn Files,
        number: u32,
        identity: u64,
        read: &'a Cell<u64>,
    ) -> Result<SegmentReader<'a>, LogError> {
        let name = segment::name(number);
        let file = files.open(&name).map_err(|e| LogError::io("open", &name, e))?;
        let bytes = file.bytes().map_err(|e| LogError::io("measure", &name, e))?;
        let seed = layout::seed(identity, number);
        Ok(SegmentReader { number, file, bytes, seed, identity, read })
    }

    pub(crate) fn corrupt(&self, offset: u64, what: &'static str) -> LogError {
        LogError::corrupt(self.number, offset, what)
    }

    pub(crate) fn io(&self, action: &'static str, error: std::io::Error) -> LogError {
        LogError::io(action, &segment::name(self.number), error)
    }

    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, LogError> {
        let mut buffer = vec![0; bytes];
        let filled = self.file.read_at(offset, &mut buffer).map_err(|e| self.io("read", e))?;
        buffer.truncate(filled);
        self.read.set(self.read.get() + filled as u64);
        Ok(buffer)
    }

    /// Reads the header at `offset` without checking its identity. Fails on an unsupported version.
    pub(crate) fn header(&self, offset: u64) -> Result<Option<RoundHeader>, LogError> {
        match RoundHeader::decode(&self.read(offset, ROUND_HEADER)?) {
            HeaderRead::Header(header) => Ok(Some(header)),
            HeaderRead::Version(version) => {
                Err(LogError::Version { segment: self.number, version })
            }
            HeaderRead::Nothing => Ok(None),
        }
    }

    fn is_ours(&self, header: &RoundHeader) -> bool {
        header.segment == self.number && header.identity == self.identity
    }

    /// Reads the round at `offset` and verifies that it is intact and belongs to this segment.
    pub(crate) fn round(&self, offset: u64) -> Result<RoundRead, LogError> {
        let Some(header) = self.header(offset)? else { return Ok(RoundRead::Broken) };
        let reaches = offset + u64::from(header.length);
        if !self.is_ours(&header) || reaches > self.bytes.min(u64::from(u32::MAX)) {
            return Ok(RoundRead::Broken);
        }
        let body =
            self.read(offset + ROUND_HEADER as u64, header.length as usize - ROUND_HEADER)?;
        if layout::body_is_whole(&header, &body, self.seed) {
            Ok(RoundRead::Whole(header, body))
        } else {
            Ok(RoundRead::Broken)
        }
    }

    /// Examines the rest of the segment after round `expected` was not found at `offset`.
    pub(crate) fn trace(&self, offset: u64, expected: u64) -> Result<Trace, LogError> {
        static ZEROS: [u8; BLOCK] = [0; BLOCK];
        let mut trace = Trace::default();
        let mut at = offset;
        while at < self.bytes {
            let bytes = self.read(at, TRACE_BYTES)?;
            if bytes.is_empty() {
                break;
            }
            for (number, block) in bytes.chunks(BLOCK).enumerate() {
                // Most of a segment is still zero, and comparing whole blocks is much faster.
                if *block == ZEROS[..block.len()] {
                    continue;
                }
                let length = block.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                trace.dirty_end = Some(at + (number * BLOCK + length) as u64);
                if let HeaderRead::Header(header) = RoundHeader::decode(block) {
                    // A header with a lower number can only be part of a record's payload.
                    trace.later_round |= self.is_ours(&header) && header.round > expected;
                }
            }
            at += bytes.len() as u64;
        }
        Ok(trace)
    }

    /// Reads the rounds after the checkpoint `after`, which is round number `round`.
    pub(crate) fn scan(&self, after: Span, round: u64, bytes: Vec<u8>) -> Result<Scan, LogError> {
        let mut scan = Scan {
            events: Vec::new(),
            last: after,
            last_bytes: bytes,
            next_round: round + 1,
            footer: None,
            rounds: 0,
        };
        loop {
            let offset = u64::from(scan.last.end);
            let RoundRead::Whole(header, body) = self.round(offset)? else { return Ok(scan) };
            if header.round != scan.next_round || header.previous != scan.last {
                return Err(self.corrupt(offset, "a round is out of sequence"));
            }
            match header.kind {
                RoundKind::Data => {}
                RoundKind::Footer => {
                    scan.footer = Some((header, body));
                    return Ok(scan);
                }
                RoundKind::Checkpoint => {
                    return Err(self.corrupt(offset, "unexpected checkpoint within a segment"));
                }
            }
            self.events(&header, &body, offset, &mut scan.events)?;
            let (start, end) = (scan.last.end, scan.last.end + header.length);
            scan.last = Span { segment: self.number, start, end };
            scan.last_bytes = [&header.encode(), body.as_slice()].concat();
            scan.next_round += 1;
            scan.rounds += 1;
        }
    }

    /// Decodes the events of the data round at `offset`.
    fn events(
        &self,
        header: &RoundHeader,
        body: &[u8],
        offset: u64,
        out: &mut Vec<(ReplicaId, ShardId, Event)>,
    ) -> Result<(), LogError> {
        let mut rest = body;
        for _ in 0..header.records {
            let at = offset + header.length as u64 - rest.len() as u64;
            let (record, payload) = layout::take_record(rest, self.seed)
                .ok_or_else(|| self.corrupt(at, "a record's checksum does not match"))?;
            let event = Event::of_record(&record, payload, at as u32)
                .ok_or_else(|| self.corrupt(at, "unexpected record type in a data round"))?;
            out.push((ReplicaId(record.replica), ShardId(record.shard), event));
            rest = &rest[layout::RECORD_HEADER + payload.len()..];
        }
        Ok(())
    }
}

/// Builds the footer contents for the scanned events.
pub(crate) fn footer_of(scan: &Scan) -> SegmentEvents {
    let mut events = SegmentEvents::default();
    for (replica, shard, event) in &scan.events {
        events.push(*replica, *shard, event.clone());
    }
    events
}
