//! The integration tests of `platbook-pull`. Each runs a scenario of `tests/python`, with real
//! processes and an imitated provider on loopback.

mod ways;

use std::path::Path;
use std::process::Command;

fn run(scenario: &[&str]) {
    let programs = Path::new(env!("CARGO_BIN_EXE_platbook-pull")).parent().expect("a directory");
    let python = std::env::var_os("PLATBOOK_PYTHON").unwrap_or_else(|| "python3".into());
    let mut command = Command::new(python);
    command.args(["-B", "tests/python/scenarios.py"]).arg(programs).args(scenario);
    assert!(command.status().expect("Python is installed").success(), "{scenario:?} failed");
}

#[test]
fn every_preset_copies_a_provider_that_changes_during_paging() {
    run(&["presets"]);
}

#[test]
fn a_sweep_deletes_only_its_own_unchanged_listings_on_complete_evidence() {
    run(&["sweeps"]);
}

#[test]
fn polls_continue_during_a_sweep_and_a_failing_sweep_is_reported() {
    run(&["slow_sweeps"]);
}

#[test]
fn unusual_keys_timestamps_links_and_pages_lose_no_listing() {
    run(&["formats"]);
}

#[test]
fn the_identity_from_setup_suffices_and_no_credential_reaches_a_bundle() {
    run(&["installed"]);
}

#[test]
fn changes_and_withdrawals_apply_whatever_the_providers_clock_shows() {
    run(&["clocks"]);
}

#[test]
fn bad_responses_are_retried_or_explained_without_revealing_credentials() {
    run(&["refusals"]);
}

#[test]
fn separate_media_are_joined_and_followed_by_their_own_timestamps() {
    run(&["media"]);
}

#[test]
fn photos_are_copied_served_mailed_and_removed_with_their_listing() {
    run(&["photos"]);
}

#[test]
fn filters_and_mappings_apply_to_polls_as_a_dry_run_predicts() {
    run(&["selection"]);
}

#[test]
fn a_source_is_migrated_keeps_its_feed_through_new_tokens_and_is_retired() {
    run(&["lifetime"]);
}

#[test]
fn polls_keep_the_cuts_that_they_see_and_a_repeated_record_writes_nothing() {
    run(&["history"]);
}

#[test]
fn a_source_whose_group_was_deleted_is_copied_again() {
    run(&["deleted_group"]);
}

#[test]
fn budgets_filters_and_photos_follow_the_rules_of_each_provider() {
    run(&["providers"]);
}

mod bucket {
    #[test]
    fn photos_are_copied_to_a_bucket_served_from_it_and_removed() {
        super::run(&["bucket"]);
    }
}

mod kills {
    use super::run;

    #[test]
    fn a_standby_takes_over_and_closes_the_gap_of_a_rewound_or_replaced_store() {
        run(&["standby"]);
    }

    #[test]
    fn with_oauth_and_key_sets_the_store_equals_the_provider_within_the_budget() {
        run(&["kills", "trestle"]);
    }

    #[test]
    fn with_expiring_links_the_store_equals_the_provider_within_the_budget() {
        run(&["kills", "bridge"]);
    }
}
