//! Finds inputs that are valid, but probably not what the user meant.

use super::quantity::short;
use super::system::System;

/// The usual speeds of network links, in gigabits per second.
const LINK_GIGABITS: [f64; 10] = [1.0, 2.5, 5.0, 10.0, 20.0, 25.0, 40.0, 50.0, 100.0, 200.0];
/// A smaller number was probably typed with a point between its thousands.
const USUAL_LISTINGS_MIN: f64 = 1_000.0;
/// A smaller size was probably typed without its unit.
const USUAL_LISTING_BYTES_MIN: f64 = 100.0;
/// Both numbers of emails are estimates, so only a difference by this factor is reported.
const EMAILS_FACTOR: f64 = 2.0;

pub(super) fn of(system: &System) -> Vec<String> {
    let mut all = Vec::new();
    let (listings, bytes) = (system.workload.listings, system.workload.bytes);
    if listings > 0.0 && listings < USUAL_LISTINGS_MIN {
        let listings = short(listings);
        all.push(format!("the plan is for {listings} listings; only commas separate thousands"));
    }
    if bytes < USUAL_LISTING_BYTES_MIN {
        all.push(format!("a listing has only {bytes} bytes; give --bytes a unit, as in 10KB"));
    }
    let gigabytes = system.machine.network_rate / 1e9;
    if LINK_GIGABITS.contains(&gigabytes) {
        let meant = gigabytes * 1e3 / 8.0;
        all.push(format!("--network is in bytes; for {gigabytes} Gbit/s, give {meant}MB/s"));
    }
    if system.changes_per_day().round() < system.events_per_day().round() {
        let flags = "--rate, --daily, --rate-changed and --events";
        all.push(format!("a day has fewer changes than events; check {flags}"));
    }
    let caused = system.emails_from_events().round();
    if caused > EMAILS_FACTOR * system.emails_per_day() {
        let caused = short(caused);
        all.push(format!(
            "the events would cause {caused} emails a day; check --emails and --zips"
        ));
    }
    all
}
