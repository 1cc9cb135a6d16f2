//! Finds inputs that are valid, but probably not what the user meant.

use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::quantity::short;
use super::system::{Emails, System};
use super::{PlanArgs, ZIPS_MAX};

/// The usual speeds of network links, in gigabits per second.
const LINK_GIGABITS: [f64; 10] = [1.0, 2.5, 5.0, 10.0, 20.0, 25.0, 40.0, 50.0, 100.0, 200.0];
/// A smaller history was probably typed without its unit.
const USUAL_HISTORY_BYTES_MIN: f64 = 1e6;
/// A smaller size was probably typed without its unit.
const USUAL_LISTING_BYTES_MIN: f64 = 100.0;
/// Both numbers of emails are estimates, so only a difference by this factor is reported.
const EMAILS_FACTOR: f64 = 2.0;
/// A search that sends more emails a day would soon be cancelled.
const USUAL_EMAILS_PER_SEARCH_MAX: f64 = 10.0;
/// This exceeds every count of the ZIPs of the United States, so it is probably a ZIP code.
const USUAL_ZIPS_MAX: f64 = 45_000.0;
/// ZIPs that are read are often larger than the average, but not by this factor.
const ZIP_SIZE_FACTOR: f64 = 10.0;
/// More changes per listing and day suggest that a daily total was given as the rate.
const USUAL_CHANGES_PER_LISTING_MAX: f64 = 100.0;

/// The flags whose values look as if a point separated their thousands, with those values.
#[derive(Debug)]
pub(super) struct Dotted(Vec<(String, String)>);

impl FromArgMatches for Dotted {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Dotted, clap::Error> {
        let mut all = Dotted(Vec::new());
        all.update_from_arg_matches(matches).map(|()| all)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for id in matches.ids().map(clap::Id::as_str) {
            let values = matches.get_raw(id).into_iter().flatten().filter_map(|raw| raw.to_str());
            let dotted = values.filter(|text| is_dotted(text));
            self.0.extend(dotted.map(|text| (id.replace('_', "-"), text.to_string())));
        }
        Ok(())
    }
}

impl Args for Dotted {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

fn is_dotted(text: &str) -> bool {
    let Some((whole, rest)) = text.trim_end_matches("/s").split_once('.') else { return false };
    whole.parse().is_ok_and(|whole: u16| (1..1_000).contains(&whole))
        && rest.len() == 3
        && rest.bytes().all(|byte| byte.is_ascii_digit())
}

pub(super) fn of(args: &PlanArgs, system: &System) -> Vec<String> {
    let mut all = Vec::new();
    for (flag, text) in &args.dotted.0 {
        all.push(format!("--{flag} {text} is a decimal number; only commas separate thousands"));
    }
    if let Some(history) = args.history.filter(|bytes| *bytes < USUAL_HISTORY_BYTES_MIN) {
        all.push(format!("the history has only {history} bytes; give --history a unit, as in 5TB"));
    }
    let bytes = system.workload.bytes;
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
    all.extend(
        [frequent_changes(system), frequent_emails(system), odd_zips(args, system)]
            .into_iter()
            .flatten(),
    );
    all
}

fn frequent_changes(system: &System) -> Option<String> {
    let each = (system.changes_per_day() / system.workload.listings).round();
    // The default rate alone exceeds the limit in a store of a few listings.
    let is_odd =
        system.workload.rate > 1.0 && each.is_finite() && each > USUAL_CHANGES_PER_LISTING_MAX;
    is_odd.then(|| {
        format!(
            "each listing changes {each} times a day; --rate is per second, and --daily per day"
        )
    })
}

fn frequent_emails(system: &System) -> Option<String> {
    let each = system.emails_per_user_day().round();
    let most = USUAL_EMAILS_PER_SEARCH_MAX * system.audience.searches_per_user.max(1.0);
    let advice = match system.audience.emails {
        Emails::PerDay(_) => "--emails is per user, not a total",
        Emails::FromEvents => "check --zips and --events",
    };
    (system.audience.users > 0.0 && each > most)
        .then(|| format!("each user gets {each} emails a day; {advice}"))
}

fn odd_zips(args: &PlanArgs, system: &System) -> Option<String> {
    let zips = args.zips?;
    if zips > USUAL_ZIPS_MAX {
        return Some(format!("--zips is a count, and the United States has about {ZIPS_MAX}"));
    }
    let (average, read) = ((system.workload.listings / zips).ceil(), system.zip_reads.listings);
    (system.zip_reads.per_second > 0.0 && read > ZIP_SIZE_FACTOR * average).then(|| {
        format!(
            "the average ZIP has {average} listings, but a read has {read}; check --zip-listings"
        )
    })
}
