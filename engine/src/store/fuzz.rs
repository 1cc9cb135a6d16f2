//! Fuzz target for snapshot streams, keys and values.

use platbook_protocol::agreement::Tenure;

use super::agreement::{self, DueComparison};
use super::key::Key;
use super::layout::LayoutError;
use super::stream::{self, Frame};
use super::value::effects::EffectsRecord;
use super::value::state::{self, Membership, State};
use super::value::{fences, group, list, map, register, row, tally};

/// Decodes the frames, entries and keys of a snapshot stream, optionally after adding valid
/// checksums.
pub fn snapshot(input: &[u8]) {
    let Some((sealed, rest)) = input.split_first() else { return };
    let bytes = if sealed & 1 == 0 { rest.to_vec() } else { sealed_frames(rest) };
    let (mut at, mut number) = (0, 0);
    while let Ok(Some((frame, used))) = stream::next_frame(&bytes[at..], number) {
        assert!(used > 0 && at + used <= bytes.len(), "a frame is no longer than its input");
        if let Frame::Entries(payload) = frame {
            for entry in stream::entries(payload) {
                let Ok((key, value)) = entry else { break };
                walk(key, value);
            }
        }
        at += used;
        number += 1;
    }
}

/// Converts a sequence of kind, length and payload into checksummed frames.
fn sealed_frames(mut input: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    while let Some(([kind, length], rest)) = input.split_first_chunk::<2>() {
        let (payload, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        out.extend_from_slice(&stream::wrap(*kind, payload));
        input = rest;
    }
    out
}

/// Checks that a decodable key round-trips, and decodes its value.
fn walk(bytes: &[u8], value: &[u8]) {
    let Ok(key) = Key::decode(bytes) else { return };
    assert_eq!(key.encode(), bytes, "two encodings of one key");
    let read: Result<(), LayoutError> = match key {
        // Version 1 is re-encoded as a newer version, so it does not round-trip.
        Key::State(_) if value.first() == Some(&1) => State::decode(value).map(|_| ()),
        Key::State(_) => same(value, State::decode(value), State::encode),
        Key::Membership(_) => same(value, Membership::decode(value), Membership::encode),
        Key::Effects(..) => EffectsRecord::decode(value).map(|_| ()),
        Key::Journal(..) => super::value::journal::decode(value).map(|_| ()),
        Key::JournalStart(_) => super::value::journal::decode_start(value).map(|_| ()),
        Key::Unconfirmed(..) => super::value::unconfirmed::decode(value).map(|_| ()),
        Key::Replica(_) => {
            same(value, state::decode_replica(value), |replica| state::encode_replica(*replica))
        }
        Key::Register(_) => register::RegisterRecord::decode(value).map(|_| ()),
        Key::Row(..) => row::RowRecord::decode(value).map(|_| ()),
        Key::RowMetadata(..) => row::RowRecord::decode_metadata(value).map(|_| ()),
        Key::Eras(_) => same(value, super::eras::decode(value), super::eras::encode),
        Key::Fences(_) => same(value, fences::decode(value), fences::encode),
        Key::Tenure(_) => agreement::decode::<Tenure>(value).map(|_| ()),
        Key::EarlierTenures(_) => agreement::decode::<Vec<Tenure>>(value).map(|_| ()),
        Key::Comparison(_) => agreement::decode::<DueComparison>(value).map(|_| ()),
        Key::Migration(_) => row::decode_migration(value).map(|_| ()),
        Key::Zip(_) => same(value, row::ZipTotals::decode(value), row::ZipTotals::encode),
        Key::Quarantine(_) => list::decode_quarantined(value).map(|_| ()),
        Key::Suspect(_) => list::SuspectRecord::decode(value).map(|_| ()),
        Key::Held(_) => same(value, register::decode_held(value), register::encode_held),
        Key::Swept(_) => list::decode_swept(value).map(|_| ()),
        Key::Offset(..) => same(value, group::decode_offset(value), group::encode_offset),
        Key::Group(..) => group::decode(value).map(|_| ()),
        Key::Checkpoint(..) => super::checkpoints::decode(value).map(|_| ()),
        Key::Map(_) => map::decode(value).map(|_| ()),
        Key::Dictionary(..) | Key::Setting(..) => map::decode_opaque(value).map(|_| ()),
        Key::Counted(_) => tally::decode_counted(value).map(|_| ()),
        Key::Tallies(..) => same(value, tally::decode_page(value), tally::encode_page),
        Key::Due(..) | Key::Witness(..) => Ok(()),
    };
    // A decoding error is acceptable; only a panic is a failure.
    drop(read);
}

fn same<T>(
    bytes: &[u8],
    read: Result<T, LayoutError>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> Result<(), LayoutError> {
    let value = read?;
    assert_eq!(encode(&value), bytes, "two encodings of one value");
    Ok(())
}
