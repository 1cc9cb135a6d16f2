//! Measures throughput and peak memory for each input format. Each format is measured in its own
//! process on 1 GiB of generated data.
//!
//! `cargo run --release -p platbook-input --example speed`

#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::io::Write;
use std::process::Command;
use std::time::Instant;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use platbook_input::{Input, Options};
use serde_json::{Value, json};

const TOTAL_BYTES: usize = 1 << 30;
const CHUNK_BYTES: usize = 256 << 10;
const SHAPES: [&str; 11] = [
    "lines",
    "list",
    "list, pretty",
    "page",
    "objects",
    "csv",
    "csv, quoted",
    "utf-16",
    "gzip",
    "zstd",
    "gzip x1000",
];

/// A generated input, consisting of a prefix, a repeated part and a suffix.
struct GeneratedInput {
    begin: String,
    part: Bytes,
    end: &'static str,
    /// The uncompressed size of the repeated part.
    text_bytes: usize,
}

fn main() {
    match std::env::args().nth(1) {
        Some(shape) => measure(&shape),
        None => {
            println!("{:<14} {:>9} {:>10} {:>8}", "shape", "MB/s", "records", "peak MB");
            for shape in SHAPES {
                let program = std::env::current_exe().expect("this program has a path");
                let status = Command::new(program).arg(shape).status().expect("it starts");
                assert!(status.success(), "{shape} failed");
            }
        }
    }
}

fn measure(shape: &str) {
    let made = make(shape);
    // Reset the peak RSS, so that generating the input is not counted.
    std::fs::write("/proc/self/clear_refs", "5").expect("clear_refs is writable");
    let before = peak_kib();
    let mut input = Input::new(Options::default());
    let (mut records, mut text_bytes) = (0_u64, 0);
    let start = Instant::now();
    input.push(made.begin.clone().into());
    while text_bytes < TOTAL_BYTES {
        let mut rest = made.part.clone();
        while !rest.is_empty() {
            input.push(rest.split_to(rest.len().min(CHUNK_BYTES)));
            records += take(&mut input);
        }
        text_bytes += made.text_bytes;
    }
    input.push(made.end.into());
    input.end();
    records += take(&mut input);
    let speed = text_bytes as f64 / 1e6 / start.elapsed().as_secs_f64();
    let peak = (peak_kib() - before) as f64 / 1024.0;
    println!("{shape:<14} {speed:>9.0} {records:>10} {peak:>8.1}");
}

fn take(input: &mut Input) -> u64 {
    let mut records = 0;
    while let Some(record) = input.next().expect("the input is valid") {
        record.content.expect("the record is valid");
        records += 1;
    }
    records
}

/// Returns the peak resident set size of this process.
fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("procfs is mounted");
    let line =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("VmHWM is reported");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

fn make(shape: &str) -> GeneratedInput {
    let listings: Vec<Value> = (0..500).map(listing).collect();
    let each = |write: &dyn Fn(&Value) -> String| listings.iter().map(write).collect::<String>();
    let lines = each(&|listing| format!("{listing}\n"));
    let commas = each(&|listing| format!("{listing},"));
    let text = |begin: &str, part: String, end| GeneratedInput {
        begin: begin.to_string(),
        text_bytes: part.len(),
        part: part.into(),
        end,
    };
    let packed = |part: Vec<u8>, text_bytes| GeneratedInput {
        begin: String::new(),
        part: part.into(),
        end: "",
        text_bytes,
    };
    let pretty = |listing: &Value| serde_json::to_string_pretty(listing).expect("JSON");
    match shape {
        "lines" => text("", lines, ""),
        "list" => text("[", commas, "{}]"),
        "list, pretty" => text("[\n", each(&|listing| format!("{},\n", pretty(listing))), "{}\n]"),
        "page" => text("{\"@odata.context\":\"x\",\"value\":[", commas, "{}]}"),
        "objects" => text("", each(&|listing| format!("{}\n", pretty(listing))), ""),
        "csv" => text("", each(&|listing| row(listing, "")), "").with_header(&listings[0]),
        "csv, quoted" => {
            text("", each(&|listing| row(listing, "\"")), "").with_header(&listings[0])
        }
        "utf-16" => {
            let wide: Vec<u8> =
                format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            let text_bytes = wide.len();
            packed(wide, text_bytes)
        }
        "gzip" => packed(gzip(lines.as_bytes()), lines.len()),
        "zstd" => {
            packed(zstd::encode_all(lines.as_bytes(), 3).expect("zstd succeeds"), lines.len())
        }
        "gzip x1000" => {
            let line = format!("{{\"ListingKey\":\"a\",\"x\":\"{}\"}}\n", "x".repeat(10_000));
            let text = line.repeat(6_000);
            packed(gzip(text.as_bytes()), text.len())
        }
        _ => panic!("no such shape: {shape}"),
    }
}

impl GeneratedInput {
    fn with_header(mut self, listing: &Value) -> GeneratedInput {
        let names = listing.as_object().expect("an object").keys();
        self.begin = names.cloned().collect::<Vec<_>>().join(",") + "\n";
        self
    }
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text).expect("gzip succeeds");
    encoder.finish().expect("gzip succeeds")
}

/// Generates a listing of about 6 KB, 20% of which is remarks.
fn listing(number: usize) -> Value {
    let mut listing = json!({
        "ListingKey": format!("K{number}"),
        "ListPrice": 512_500 + number,
        "Latitude": 47.6712,
        "PublicRemarks": "Near the market; garden, new roof. ".repeat(35),
    });
    for field in 0..150 {
        listing[format!("ExtraFieldNumber{field}")] = match field % 3 {
            0 => json!(field * number),
            1 => json!(format!("Some value {number}")),
            _ => Value::Null,
        };
    }
    listing
}

fn row(listing: &Value, quote: &str) -> String {
    let cell = |value: &Value| match value {
        Value::String(text) => format!("{quote}{}{quote}", text.replace(',', " ")),
        Value::Null => String::new(),
        value => value.to_string(),
    };
    let cells = listing.as_object().expect("an object").values().map(cell);
    cells.collect::<Vec<_>>().join(",") + "\n"
}
