//! The fuzz targets. Each must terminate on arbitrary input, and panics if a property of the parser
//! is violated. `chaos-tests/fuzz` also compiles this file.

use base64::Engine;
use platbook_input::{Input, Layout, Options, ShapeError};
use platbook_parser::forward::ListingDigest;
use platbook_parser::{Parsed, Parser, minify};
use platbook_protocol::command::{Operations, Response};
use platbook_protocol::follow::{Follow, FollowStart, NewestChange};
use platbook_protocol::frame::{Decompressor, FrameHead};
use platbook_protocol::late::stream::{decode_message, split_record};
use platbook_protocol::map::ShardMap;
use platbook_protocol::records::{self, Record};
use platbook_protocol::summary::Summary;
use platbook_protocol::token::Token;
use platbook_protocol::trace::Traceparent;
use platbook_protocol::{codec, rpc};
use platbook_tls::{Certificate, DetectedProtocol};

/// A function that exercises a parser of untrusted input.
pub(crate) type Target = fn(&[u8]);

/// All targets, keyed by corpus name.
pub(crate) const TARGETS: [(&str, Target); 16] = [
    ("log", platbook_engine::log::fuzz::recovery),
    ("snapshot", platbook_engine::store::fuzz::snapshot),
    ("link", platbook_node::fuzz::link),
    ("raft", platbook_node::fuzz::message),
    ("rpc", rpc),
    ("token", token),
    ("records", stream),
    ("queue", platbook_ingest::consume::fuzz::body),
    ("listing", listing),
    ("query", platbook_router::fuzz::query),
    ("input", records_of_input),
    ("bearer", platbook_server::fuzz::bearer),
    ("access", platbook_server::fuzz::access),
    ("opening", opening),
    ("criteria", platbook_criteria::fuzz::parameters),
    ("trace", trace),
];

/// Decodes a message between router and node. The first byte selects the message type.
fn rpc(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    match kind % 12 {
        0 => {
            if let Ok(message) = codec::decode_borrowed::<rpc::Propose<'_>>(bytes) {
                ops(message.ops);
            }
        }
        1 => drop(codec::decode_borrowed::<rpc::ReadRows<'_>>(bytes)),
        2 => drop(codec::decode_borrowed::<rpc::ReadRegisters<'_>>(bytes)),
        3 => drop(codec::decode::<rpc::Scan>(bytes)),
        4 => drop(codec::decode::<rpc::PutMap>(bytes)),
        5 => drop(codec::decode::<Follow>(bytes)),
        6 => drop(codec::decode::<Result<FollowStart, rpc::RpcError>>(bytes)),
        7 => drop((decode_message(bytes), split_record(bytes))),
        8 => drop(codec::decode::<rpc::ListPage>(bytes)),
        9 => {
            if let Ok(map) = codec::decode::<ShardMap>(bytes) {
                let again: ShardMap =
                    codec::decode(&codec::encode(&map)).expect("it was just read");
                assert_eq!(again, map);
            }
        }
        10 => drop(codec::decode::<Result<Response, rpc::RpcError>>(bytes)),
        _ => {
            drop(codec::decode::<NewestChange>(bytes));
            drop(codec::decode::<rpc::NodeStatus>(bytes));
        }
    }
    ops(bytes);
}

/// Checks that every replica can decode the operations that pass validation.
fn ops(bytes: &[u8]) {
    let read = Operations::proposed(bytes).take_while(Result::is_ok).count();
    match platbook_engine::command::check_ops(bytes) {
        Ok(count) => assert_eq!(count as usize, read, "a valid operation failed to decode"),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Exercises TLS detection and certificate parsing, on both raw and PEM-wrapped input.
fn opening(input: &[u8]) {
    let is_tls = DetectedProtocol::of(input) != DetectedProtocol::Plain;
    assert_eq!(is_tls, input.first() == Some(&22));
    drop(Certificate::read_all(input));
    let body = base64::engine::general_purpose::STANDARD.encode(input);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    drop(Certificate::read_all(pem.as_bytes()));
}

/// Checks that a `traceparent` header round-trips.
fn trace(input: &[u8]) {
    if let Ok(Traceparent::Recorded(context)) = String::from_utf8_lossy(input).parse() {
        assert_eq!(context.to_string().parse(), Ok(Traceparent::Recorded(context)));
    }
}

/// Decodes a resume token. The first byte selects whether a valid checksum is appended first.
fn token(input: &[u8]) {
    let Some((sealed, bytes)) = input.split_first() else { return };
    let text = if sealed & 1 == 0 {
        String::from_utf8_lossy(bytes).into_owned()
    } else {
        let crc = crc32c::crc32c(bytes).to_le_bytes();
        let sealed = [bytes, crc.as_slice()].concat();
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(sealed)
    };
    if let Ok(token) = Token::decode(&text) {
        let again = token.encode().expect("a token that was read fits");
        assert_eq!(Token::decode(&again).as_ref(), Ok(&token), "the token did not round-trip");
    }
}

/// Decodes the binary change stream as a client does, up to the first incomplete record.
fn stream(input: &[u8]) {
    let mut rest = input;
    while let Ok(Some(bytes)) = records::length(rest) {
        let Some(record) = rest[records::LENGTH_BYTES..].get(..bytes) else { return };
        let read = Record::read(record);
        if let Ok(Some(read)) = read {
            let mut again = Vec::new();
            read.push(&mut again);
            assert_eq!(&again[records::LENGTH_BYTES..], record, "the record did not round-trip");
        }
        if let Ok(Some(Record::Change(change))) = read {
            if let Some(Ok(summary)) = change.before.map(Summary::decode) {
                assert!(!summary.encode().is_empty(), "a summary encoded to zero bytes");
            }
            drop(Decompressor::new().decompress(change.frame));
        }
        rest = &rest[records::LENGTH_BYTES + bytes..];
    }
}

/// Parses the input as a listing, a bulk request line, a summary and a frame. JSON handling is
/// compared with `serde_json`.
fn listing(input: &[u8]) {
    let minified = minify(input);
    let reference = serde_json::from_slice::<&serde_json::value::RawValue>(input);
    match (&minified, &reference) {
        (Ok(minified), Ok(reference)) => {
            let again = minify(minified).expect("minified output is valid JSON");
            assert_eq!(again.as_ref(), minified.as_ref(), "minifying is not idempotent");
            let value: Result<serde_json::Value, _> = serde_json::from_str(reference.get());
            if let Ok(value) = value {
                let ours: serde_json::Value =
                    serde_json::from_slice(minified).expect("minified JSON is JSON");
                assert_eq!(ours, value, "minifying changed the value");
            }
        }
        (Ok(_), Err(error)) => panic!("accepted invalid JSON: {error}"),
        // Our parser is stricter: it rejects out-of-range numbers, lone surrogates and deep
        // nesting.
        (Err(_), _) => {}
    }
    let parser = Parser::default();
    let digest = str::from_utf8(input).ok().and_then(|it| ListingDigest::of_message(&parser, it));
    if let Ok(Parsed::Upsert(listing)) = parser.message(input) {
        assert_eq!(digest, Some(ListingDigest::of(&listing)), "a reload finds another digest");
        let summary = Summary::decode(&listing.summary).expect("a summary of our own");
        assert_eq!(summary.encode(), listing.summary);
    }
    if let Ok(summary) = Summary::decode(input) {
        // The first encoding truncates long strings. Later round trips must be stable.
        let written = summary.encode();
        let again = Summary::decode(&written).expect("it was just written");
        assert_eq!(again.encode(), written);
    }
    if FrameHead::parse(input).is_ok() {
        drop(Decompressor::new().decompress(input));
    }
}

/// Parses a file or request body in any format, including RETS and GeoJSON. The first byte selects
/// the chunk size, which must not affect the result.
fn records_of_input(input: &[u8]) {
    let Some((piece_bytes, bytes)) = input.split_first() else { return };
    let whole = read_in_pieces(bytes, bytes.len().max(1));
    let cut = read_in_pieces(bytes, usize::from(*piece_bytes).max(1));
    // The output produced before corruption is detected depends on the decompression chunk size.
    let is_damaged = |(_, end): &(_, Option<ShapeError>)| {
        matches!(end, Some(ShapeError::Damaged { .. } | ShapeError::CutOff { .. }))
    };
    if !is_damaged(&whole) && !is_damaged(&cut) {
        assert_eq!(cut, whole, "records differ with chunk size {piece_bytes}");
    }
}

fn read_in_pieces(
    bytes: &[u8],
    piece_bytes: usize,
) -> (Vec<platbook_input::Record>, Option<ShapeError>) {
    let options = Options { record_bytes_max: 1000, ..Options::default() };
    let mut layout = Layout::default();
    layout.reads_features = true;
    let mut input = Input::new(options).with_layout(layout);
    let mut records = Vec::new();
    for piece in bytes.chunks(piece_bytes).map(Some).chain([None]) {
        match piece {
            Some(piece) => input.push(piece.to_vec().into()),
            None => input.end(),
        }
        loop {
            match input.next() {
                Ok(Some(record)) => {
                    let content = record.content.as_deref().unwrap_or_default();
                    assert!(!content.contains(&b'\n'), "a record contains a line feed");
                    records.push(record);
                }
                Ok(None) => break,
                Err(error) => return (records, Some(error)),
            }
        }
    }
    (records, None)
}

/// Runs the named target on `input`.
#[allow(dead_code, reason = "the fuzzers call one target each, the replay goes through the list")]
pub(crate) fn run(name: &str, input: &[u8]) {
    let (_, target) = TARGETS.iter().find(|(found, _)| *found == name).expect("a target");
    target(input);
}
