//! Exhaustively model-checks the write protocol and reads by ID for one listing.
//!
//! Routers, the sweeper, readers and the clock take atomic steps in every possible order. Routers
//! can crash, stall until tombstones expire, and receive already acknowledged messages. All actors
//! run production code ([`Coordination`], [`ReadById`], `Register`, `row`); the model only
//! schedules them. The invariants are in `check.rs`. Each mutation disables one rule and must
//! produce a violation. `conditions.rs` does the same for conditional writes, and
//! `corrections.rs` adds the repair of future times, and `refusals.rs` the messages that meet
//! them. `history.rs` checks the reports of late messages.
//! `agreement.rs` checks the repair of rows that contradict their register.
//!
//! `make test-model` explores larger configurations as well (a quarter of an hour, gigabytes).
//!
//! [`Coordination`]: platbook_protocol::coordination::Coordination
//! [`ReadById`]: platbook_protocol::read_by_id::ReadById

mod agreement;
mod at_once;
mod check;
mod conditions;
mod config;
mod corrections;
mod explorer;
mod history;
mod refusals;
mod scenarios;
mod steps;
mod world;

use config::{Config, Mutation};
use scenarios::*;
use world::Violation;

/// Explores a configuration and prints its size. Panics with the shortest trace to any violation.
#[expect(clippy::print_stderr, reason = "libtest shows it only on failure or when asked to")]
fn must_hold(config: Config) {
    let started = std::time::Instant::now();
    let explored = explorer::explore(&config);
    let (states, quiet) = (explored.states, explored.quiet);
    eprintln!("{}: {states} states, {quiet} quiet, {:?}", config.name, started.elapsed());
    if let Some((violation, trace)) = explored.violation {
        panic!("{}: {violation:?} after\n{trace}", config.name);
    }
    assert!(quiet > 0, "{}: nothing was ever acknowledged", config.name);
}

/// Explores with a rule disabled and asserts that one of the `expected` violations occurs.
fn must_break(config: Config, expected: &[Violation]) {
    let explored = explorer::explore(&config);
    let name = format!("{} without {:?}", config.name, config.mutation);
    let Some((violation, trace)) = explored.violation else {
        panic!("{name}: {} states without a violation", explored.states);
    };
    assert!(expected.contains(&violation), "{name}: {violation:?} after\n{trace}");
}

#[test]
fn moves_hold() {
    must_hold(a_move());
    must_hold(a_move().ticks(2));
    must_hold(a_move().routers(3).copies(0));
    must_hold(a_move().repeats());
    must_hold(there_and_back().copies(0));
    must_hold(three_zips().copies(0));
}

#[test]
fn deletes_hold() {
    must_hold(recreated());
    must_hold(recreated().queue_time().copies(0));
    must_hold(recreated_elsewhere());
    must_hold(moved_and_deleted().copies(0));
    must_hold(late_update_kills().copies(0));
}

#[test]
fn equal_bodies_hold() {
    must_hold(same_body_again());
    must_hold(same_body_again().reads(1).copies(0).ticks(0));
    must_hold(copies_with_another_sent());
    must_hold(back_with_the_same_body().copies(0));
    must_hold(back_with_the_same_body().at_once(1).copies(0).ticks(0));
}

#[test]
fn digests_hold() {
    must_hold(a_move().digests());
    must_hold(a_move().digests().repeats().ticks(0));
    must_hold(copies_with_another_sent().digests().copies(0));
    must_hold(copies_with_another_sent().digests().hold(0).copies(0).ticks(0));
    must_hold(back_with_the_same_body().digests().copies(0).ticks(0));
    must_hold(recreated().digests().collects().copies(0));
    let config = copies_with_another_sent().digests().without(Mutation::UnchangedIsNotChecked);
    must_break(config, &[Violation::AcknowledgedIsLost]);
}

#[test]
fn plain_puts_hold() {
    must_hold(a_move().hold(0).hold(1));
    must_hold(same_body_again().hold(2).copies(0));
    must_hold(copies_with_another_sent().hold(1).copies(0).ticks(0));
    must_hold(there_and_back().hold(1).copies(0).ticks(0));
    must_hold(recreated().hold(1).copies(0).ticks(0));
    must_hold(moved_and_deleted().hold(2).copies(0).ticks(0));
}

#[test]
fn one_command_for_all_steps_holds() {
    must_hold(a_move().at_once(2));
    must_hold(a_move().at_once(1).reads(1).copies(0));
    must_hold(a_move().at_once(2).hold(0).hold(1));
    must_hold(there_and_back().at_once(2).copies(0).ticks(0));
    must_hold(three_zips().at_once(2).copies(0).ticks(0));
    must_hold(same_body_again().at_once(1).copies(0));
    must_hold(recreated_elsewhere().at_once(2).reads(1).copies(0).ticks(0));
    must_hold(moved_and_deleted().at_once(2).copies(0).ticks(0));
    must_hold(forgotten().at_once(2).copies(0));
}

#[test]
fn readers_hold() {
    must_hold(a_move().reads(2).ticks(0));
    must_hold(a_move().reads(1));
    must_hold(there_and_back().reads(1).copies(0).ticks(0));
    must_hold(recreated_elsewhere().reads(2).copies(0).ticks(0));
    must_hold(moved_and_deleted().reads(1).copies(0).ticks(0));
}

#[test]
fn readers_that_guess_hold() {
    must_hold(a_move().reads(2).guesses().ticks(0));
    must_hold(there_and_back().reads(1).guesses().copies(0).ticks(0));
    must_hold(recreated_elsewhere().reads(2).guesses().copies(0).ticks(0));
    must_hold(moved_and_deleted().reads(1).guesses().copies(0).ticks(0));
}

#[test]
fn clocks_that_differ_hold() {
    must_hold(a_move().lag(1));
    must_hold(recreated().lag(1).copies(0));
    must_hold(same_body_again().lag(1).copies(0));
}

#[test]
fn collected_registers_hold() {
    must_hold(forgotten());
    must_hold(forgotten().reads(1).ticks(0));
    must_hold(recreated().collects());
}

#[test]
#[ignore = "takes 15 minutes and gigabytes of memory: run `make test-model`"]
fn larger_configurations_hold() {
    for scenario in [
        there_and_back(),
        three_zips(),
        same_body_again(),
        back_with_the_same_body(),
        recreated(),
        recreated_elsewhere(),
        moved_and_deleted(),
        late_update_kills(),
    ] {
        must_hold(scenario.clone().ticks(2).copies(0));
        must_hold(scenario.clone().lag(1));
        must_hold(scenario.clone().repeats().copies(0));
        must_hold(scenario.clone().reads(1).copies(0));
        must_hold(scenario.clone().reads(2).ticks(0));
        must_hold(scenario.clone().queue_time());
        must_hold(scenario.clone().digests().copies(0));
        must_hold(scenario.clone().at_once(1).copies(0));
        must_hold(scenario.clone().at_once(3));
        must_hold(scenario.clone().routers(3).copies(0));
        for held in 0..3 {
            must_hold(scenario.clone().hold(held).copies(0));
            must_hold(scenario.clone().hold(held).reads(1).copies(0).ticks(0));
        }
    }
    must_hold(recreated_and_moved_back().copies(0).ticks(0));
}

#[test]
fn every_write_rule_is_necessary() {
    use Violation::*;
    must_break(a_move().without(Mutation::StaleIsNotChecked), &[AcknowledgedIsLost]);
    must_break(same_body_again().without(Mutation::SameBodyCountsAsWritten), &[AcknowledgedIsLost]);
    must_break(recreated().without(Mutation::SameBodyCountsAsWritten), &[AcknowledgedIsLost]);
    must_break(back_with_the_same_body().without(Mutation::SameBodyIsNoChange), &[StreamIsWrong]);
    must_break(a_move().without(Mutation::EraseWithoutMarker), &[SettledIsNotErased]);
    must_break(a_move().without(Mutation::NothingExpires), &[SettledIsNotErased]);
    must_break(a_move().without(Mutation::EraseBeforeWrite), &[InNoZip]);
    must_break(a_move().without(Mutation::SupersededIsNotErased), &[AcknowledgedIsLost]);
    must_break(same_body_again().without(Mutation::RevisionByClockAlone), &[TwoBodies]);
    must_break(recreated().without(Mutation::RepeatObeysTheMessage), &[SettledIsNotErased]);
    must_break(three_zips().without(Mutation::SettleWithoutRevision), &[SettledIsNotErased]);
    must_break(a_move().hold(1).without(Mutation::HeldIsNotFinished), &[Stuck]);
    must_break(a_move().without(Mutation::FloorIsForgotten), &[Stuck]);
    let config = a_move().at_once(2).without(Mutation::OnlyTheTargetIsWritten);
    must_break(config, &[SettledIsNotErased]);
    must_break(
        forgotten().copies(2).without(Mutation::FloorOfShardIsForgotten),
        &[AcknowledgedIsLost, StreamIsWrong],
    );
    must_break(forgotten().copies(2).without(Mutation::NothingIsTooOld), &[Revived]);
}

#[test]
fn a_marker_must_not_exempt_a_write() {
    let config = deleted_twice().routers(3).copies(0).steady();
    must_break(config.without(Mutation::MarkerExempts), &[Violation::SettledIsNotErased]);
}

#[test]
fn every_read_rule_is_necessary() {
    use Violation::*;
    let config = a_move().reads(1).ticks(0);
    must_break(config.without(Mutation::ReaderIgnoresMarkers), &[NotFound, WentBack]);
    let config = recreated_elsewhere().reads(1).ticks(0);
    must_break(config.without(Mutation::ReaderIgnoresDeath), &[WentBack]);
    let config = a_move().reads(2).guesses().ticks(0);
    must_break(config.without(Mutation::GuessIsBelieved), &[WentBack]);
}
