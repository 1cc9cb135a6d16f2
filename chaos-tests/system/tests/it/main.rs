//! The tests of whole installations, which run the real programs.

mod agreement;
mod bench;
mod certs;
mod changes;
mod chaos;
mod chart;
mod client;
mod clocks;
mod compat;
mod consumers;
mod copies;
mod credentials;
mod debug;
mod demo;
mod digests;
mod disk;
mod doctor;
mod efficiency;
mod examples;
mod explain;
mod follow;
mod groups;
mod holds;
mod image;
mod installation;
mod interfaces;
mod interrupted;
mod late;
mod list_and_follow;
mod load;
mod missed;
mod modes;
mod new_service;
mod openapi;
mod operating;
mod outages;
mod owners;
mod package;
mod plan;
mod privacy;
mod production;
mod prometheus;
mod public_port;
mod python;
mod quick_start;
mod reconcile;
mod relay;
mod renewal;
mod repairs;
mod retention;
mod rewind;
#[path = "../../../../client/tests/it/scripted.rs"]
mod scripted;
mod serve;
mod setup;
mod splits;
mod start;
mod starved;
mod stored;
mod tokens;
mod traces;
mod transcripts;
mod truth;
mod wrong_address;
mod zip_cache;

/// Returns the path of the `platbook` program under test.
fn platbook_path() -> &'static str {
    static PATH: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        platbook_chaos_tests::beside::program("platbook").display().to_string()
    });
    &PATH
}
