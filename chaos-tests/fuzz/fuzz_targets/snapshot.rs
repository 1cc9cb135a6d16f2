#![no_main]
#[path = "../../tests/it/corpora/targets.rs"]
mod targets;

libfuzzer_sys::fuzz_target!(|input: &[u8]| targets::run("snapshot", input));
