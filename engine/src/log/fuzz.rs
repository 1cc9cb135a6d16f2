//! Fuzz target for log recovery from arbitrary file contents.
//!
//! Random bytes almost never pass a checksum, so most inputs are given valid checksums first.

use super::LogConfig;
use super::config::WriterKind;
use super::faults::FaultyFiles;
use super::layout::{self, RecordHeader, RecordType, RoundHeader, RoundKind, Span};
use super::recover::recover;
use super::segment;

const IDENTITY: u64 = 7;
const SEGMENT_BYTES: u32 = 16 * 1024;
const SEGMENT: u32 = 1;
/// Number of input bytes used for each record header.
const FIELDS: usize = 7;

/// Recovers a single-segment log built from `input`. If that succeeds, a second recovery must yield
/// the same entries.
pub fn recovery(input: &[u8]) {
    let Some((how, rest)) = input.split_first() else { return };
    let bytes = match how % 3 {
        0 => rest.to_vec(),
        1 => segment_of(rest),
        _ => damaged(rest),
    };
    let files = FaultyFiles::new();
    files.put(&segment::name(SEGMENT), bytes);
    let config = LogConfig {
        identity: IDENTITY,
        segment_bytes: SEGMENT_BYTES,
        verify: how & 4 != 0,
        writer: WriterKind::Task,
        ..LogConfig::default()
    };
    if let Ok(first) = recover(&config, &files) {
        let again = recover(&config, &files).expect("a recovered log can be recovered again");
        assert_eq!(again.groups.len(), first.groups.len(), "the groups changed");
        for (replica, (_, index)) in &first.groups {
            let (_, found) = &again.groups[replica];
            let same = found.entries().map(|e| e.0).eq(index.entries().map(|e| e.0));
            assert!(same, "the log of {replica} changed");
        }
    }
}

/// Builds a segment with one data round and valid checksums.
fn segment_of(input: &[u8]) -> Vec<u8> {
    let seed = layout::seed(IDENTITY, SEGMENT);
    let mut bytes = vec![0; layout::ROUND_HEADER];
    let mut header = header(RoundKind::Checkpoint, 1, Span::default());
    layout::seal_round(&mut bytes, &mut header, seed);
    let previous = Span { segment: SEGMENT, start: 0, end: bytes.len() as u32 };
    let mut round = vec![0; layout::ROUND_HEADER];
    let mut records = 0;
    let mut rest = input;
    while let Some((fields, behind)) = rest.split_first_chunk::<FIELDS>() {
        let [code, flag, shard, replica, term, index, length] = *fields;
        let (payload, behind) = behind.split_at(usize::from(length).min(behind.len()));
        let record = RecordHeader {
            record_type: RecordType::of(code).unwrap_or(RecordType::Entry),
            flag,
            shard: u32::from(shard),
            replica: u64::from(replica),
            term: u64::from(term),
            index: u64::from(index),
            length: payload.len() as u32,
        };
        layout::put_record(&mut round, seed, &record, payload);
        records += 1;
        rest = behind;
    }
    let mut header = RoundHeader { records, ..self::header(RoundKind::Data, 2, previous) };
    layout::seal_round(&mut round, &mut header, seed);
    bytes.extend_from_slice(&round);
    bytes
}

fn header(kind: RoundKind, round: u64, previous: Span) -> RoundHeader {
    RoundHeader {
        kind,
        identity: IDENTITY,
        round,
        segment: SEGMENT,
        length: 0,
        records: 0,
        previous,
        body_crc: 0,
    }
}

/// Builds a valid segment and corrupts some of its bytes.
fn damaged(input: &[u8]) -> Vec<u8> {
    let sound = [1, 2, 1, 2, 3, 4, 3, b'a', b'b', b'c', 3, 0, 1, 2, 0, 0, 1, b'v'];
    let mut bytes = segment_of(&sound);
    for change in input.as_chunks::<3>().0 {
        let at = usize::from(u16::from_le_bytes([change[0], change[1]])) % bytes.len();
        bytes[at] = change[2];
    }
    bytes
}
