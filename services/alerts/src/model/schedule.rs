//! Computes when the next email of a saved search is due.

use jiff::civil::{DateTime, Weekday};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};

use crate::model::index::District;
use crate::users::saved::{Frequency, QuietHours, SavedSearch, zone};

/// The limit on instant emails per search and hour. Further matches are combined in a later email.
const PER_HOUR_MAX: usize = 6;
const HOUR_MS: u64 = 3_600_000;

/// When digests are due within their hour.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timing {
    /// At its start, as the user asked. One process has few enough digests for this.
    Punctual,
    /// At a minute that depends on the place, which evens out the load on a shared database.
    Spread,
}

/// Returns the earliest time, at or after `now`, at which the search may send an email.
///
/// `sent` holds the times of its recent emails. All times are Unix milliseconds.
pub(crate) fn due(saved: &SavedSearch, sent: &[u64], now: u64, timing: Timing) -> u64 {
    // The zone was valid when the search was saved. If it has since been removed, use UTC rather
    // than drop the email.
    let zone = zone(&saved.time_zone).unwrap_or(TimeZone::UTC);
    let at = match saved.when {
        Frequency::Instant => within_limit(sent, now),
        Frequency::Daily | Frequency::Weekly => {
            let day = (saved.when == Frequency::Weekly).then_some(Weekday::Monday);
            // An upgrade or an edit can move a digest to a later minute of the hour that it used.
            let now = sent.last().map_or(now, |last| now.max(now.min(*last) + HOUR_MS));
            let offset = match timing {
                Timing::Punctual => 0,
                Timing::Spread => offset(saved),
            };
            at_hour(now.saturating_sub(offset), &zone, saved.hour, day) + offset
        }
    };
    saved.quiet.map_or(at, |quiet| after_quiet(at, &zone, quiet))
}

/// Like [`due`], for an email that is already queued. A late digest does not wait for another day.
pub(crate) fn permitted(saved: &SavedSearch, sent: &[u64], now: u64) -> u64 {
    let at = within_limit(sent, now);
    let Some(quiet) = saved.quiet else { return at };
    after_quiet(at, &zone(&saved.time_zone).unwrap_or(TimeZone::UTC), quiet)
}

/// Adds an email to the times of a search's recent ones.
pub(crate) fn record(sent: &mut Vec<u64>, now: u64) {
    sent.push(now);
    sent.drain(..sent.len().saturating_sub(PER_HOUR_MAX));
}

fn within_limit(sent: &[u64], now: u64) -> u64 {
    let in_hour: Vec<u64> = sent.iter().copied().filter(|sent| sent + HOUR_MS > now).collect();
    in_hour.len().checked_sub(PER_HOUR_MAX).map_or(now, |first| in_hour[first] + HOUR_MS)
}

/// Returns how long after the start of its hour a digest is due. Digests of one district are due
/// together, so that they share the work of reading its changes.
fn offset(saved: &SavedSearch) -> u64 {
    let spread = |key: &[u8]| {
        let [a, b, c, d, ..] = *blake3::hash(key).as_bytes();
        u64::from(u32::from_le_bytes([a, b, c, d])) % (HOUR_MS - District::RANKS)
    };
    match District::of(saved) {
        Some(District { key, rank }) => spread(&key.to_le_bytes()) + rank,
        None => spread(saved.user.as_bytes()),
    }
}

/// Returns a due time in the outbox that puts an email ahead of all recent digests.
pub(crate) fn urgent(now: u64) -> u64 {
    now.saturating_sub(24 * HOUR_MS)
}

/// Returns the due time in the outbox of an email that a search renders at `now`.
pub(crate) fn send_at(saved: &SavedSearch, now: u64) -> u64 {
    if saved.when == Frequency::Instant { urgent(now) } else { now }
}

fn local(ms: u64, zone: &TimeZone) -> Option<DateTime> {
    Some(zone.to_datetime(Timestamp::from_millisecond(ms.try_into().ok()?).ok()?))
}

/// Returns the next occurrence of a local hour, optionally on a given weekday.
///
/// An hour skipped by daylight saving time maps to the following hour. A repeated hour counts once.
fn at_hour(now: u64, zone: &TimeZone, hour: u8, day: Option<Weekday>) -> u64 {
    let next = || {
        let today = local(now, zone)?.date();
        (0..=8).find_map(|days| {
            let date = today.checked_add(i64::from(days).days()).ok()?;
            if day.is_some_and(|day| day != date.weekday()) {
                return None;
            }
            let at = zone.to_timestamp(date.at(hour as i8, 0, 0, 0)).ok()?;
            let at = u64::try_from(at.as_millisecond()).ok()?;
            (at >= now).then_some(at)
        })
    };
    next().unwrap_or(now)
}

fn after_quiet(at: u64, zone: &TimeZone, QuietHours { from, until }: QuietHours) -> u64 {
    let is_quiet = local(at, zone).is_some_and(|time| {
        let hour = time.hour() as u8;
        if from <= until { (from..until).contains(&hour) } else { hour >= from || hour < until }
    });
    if is_quiet { at_hour(at, zone, until, None) } else { at }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(text: &str) -> SavedSearch {
        let mut body = serde_json::json!({"email": "a@b.c", "zip": "98103"});
        for part in text.split_whitespace() {
            let (name, value) = part.split_once('=').expect("a pair");
            body[name] = value.into();
        }
        SavedSearch::parse("a", "b", body.to_string().as_bytes()).expect("valid")
    }

    fn ms(text: &str) -> u64 {
        text.parse::<Timestamp>().expect("a time").as_millisecond() as u64
    }

    #[test]
    fn emails_follow_local_time_across_daylight_saving_changes() {
        let daily = "when=daily hour=2 time_zone=America/Los_Angeles";
        for (search, now, due_at) in [
            ("", "2026-05-01T10:00:00Z", "2026-05-01T10:00:00Z"),
            ("when=daily hour=8", "2026-05-01T10:00:00Z", "2026-05-02T08:00:00Z"),
            ("when=weekly hour=8", "2026-05-01T10:00:00Z", "2026-05-04T08:00:00Z"),
            ("when=weekly hour=8", "2026-05-04T08:00:00Z", "2026-05-04T08:00:00Z"),
            // 02:00 is skipped on 8 March 2026, and 01:00 occurs twice on 1 November.
            (daily, "2026-03-08T08:30:00Z", "2026-03-08T10:00:00Z"),
            (
                "when=daily hour=1 time_zone=America/Los_Angeles",
                "2026-11-01T07:30:00Z",
                "2026-11-01T08:00:00Z",
            ),
            (
                "when=daily hour=1 time_zone=America/Los_Angeles",
                "2026-11-01T08:00:01Z",
                "2026-11-02T09:00:00Z",
            ),
            (
                "quiet=22-7 time_zone=America/New_York",
                "2026-05-02T03:00:00Z",
                "2026-05-02T11:00:00Z",
            ),
            (
                "quiet=22-7 time_zone=America/New_York",
                "2026-05-02T11:00:00Z",
                "2026-05-02T11:00:00Z",
            ),
            ("quiet=9-17 time_zone=Asia/Kolkata", "2026-05-02T06:00:00Z", "2026-05-02T11:30:00Z"),
        ] {
            let shift = if search.contains("when") { offset(&saved(search)) } else { 0 };
            let found = due(&saved(search), &[], ms(now) + shift, Timing::Spread) - shift;
            assert_eq!(found, ms(due_at), "{search} at {now}");
            let punctual = due(&saved(search), &[], ms(now), Timing::Punctual);
            assert_eq!(punctual, ms(due_at), "{search} at {now}");
        }
    }

    #[test]
    fn digests_are_spread_over_their_hour() {
        let hour = ms("2026-05-01T08:00:00Z");
        let mut counts = [0; 6];
        for zip in 10_000..10_600 {
            let at = due(&saved(&format!("when=daily zip={zip}")), &[], hour, Timing::Spread);
            let again =
                due(&saved(&format!("when=daily zip={zip}")), &[hour], hour, Timing::Spread);
            assert_eq!(again, at + 24 * HOUR_MS);
            counts[((at - hour) / 600_000) as usize] += 1;
        }
        assert!(counts.iter().all(|count| (70..130).contains(count)), "{counts:?}");
    }

    fn offset_of(user: usize, place: &str) -> u64 {
        let body = format!(r#"{{"email":"a@b.c","when":"daily",{place}}}"#);
        offset(&SavedSearch::parse(&user.to_string(), "b", body.as_bytes()).expect("valid"))
    }

    #[test]
    fn digests_of_one_city_are_due_together_however_it_is_spelled() {
        assert_eq!(offset_of(1, r#""city":"St. Paul""#), offset_of(2, r#""city":"SAINT PAUL""#));
    }

    #[test]
    fn digests_of_nearby_areas_are_due_within_a_few_milliseconds() {
        let moments = |step: f64| {
            let offset = |number: usize| {
                let south = 35.0 + (number / 16) as f64 * step;
                let west = -100.0 + (number % 16) as f64 * step;
                let (north, east) = (south + 0.1, west + 0.12);
                offset_of(number, &format!(r#""bounds":"{south},{west},{north},{east}""#))
            };
            let mut all: Vec<u64> = (0..256).map(offset).collect();
            all.sort_unstable();
            1 + all.windows(2).filter(|pair| pair[1] - pair[0] >= District::RANKS).count()
        };
        assert_eq!(moments(0.0), 1);
        // These areas lie in one city, which can touch four districts.
        assert!(moments(0.01) <= 4, "{}", moments(0.01));
        assert!(moments(0.8) > 240, "distant areas are spread over the hour");
    }

    #[test]
    fn a_queued_email_waits_for_quiet_hours_and_the_limit_but_not_for_the_next_digest() {
        let now = 10 * HOUR_MS;
        assert_eq!(permitted(&saved("when=daily hour=8"), &[], now), now);
        assert_eq!(permitted(&saved("when=daily hour=8 quiet=9-12"), &[], now), 12 * HOUR_MS);
        assert_eq!(permitted(&saved(""), &[now; 6], now), 11 * HOUR_MS);
        assert_eq!(permitted(&saved("quiet=11-13"), &[now; 6], now), 13 * HOUR_MS);
    }

    #[test]
    fn a_search_sends_at_most_six_emails_per_hour() {
        let sent: Vec<u64> = (0..6).map(|number| HOUR_MS + number * 1_000).collect();
        let now = HOUR_MS + 60_000;
        assert_eq!(due(&saved(""), &sent, now, Timing::Spread), 2 * HOUR_MS);
        assert_eq!(due(&saved(""), &sent[1..], now, Timing::Spread), now);
        assert_eq!(due(&saved(""), &sent, 2 * HOUR_MS, Timing::Spread), 2 * HOUR_MS);
    }
}
