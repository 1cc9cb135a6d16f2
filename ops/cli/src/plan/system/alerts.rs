//! Derives matches and emails from market events, and sizes alerts and its database.
//!
//! A burst of the feed is mostly edits that interest nobody, so events have a rate of their own.
//! CPU time follows the peak, in which the burst, the most events and the morning's digests
//! coincide. Disk space and the bill follow the day.

use super::{Component, DAY_SECONDS, HOUR_SECONDS, REPLICAS_MIN, System, cores, needed};
use crate::plan::inputs::Costs;
use crate::plan::model::UTILIZATION;

/// How long alerts keeps its delivery log.
pub(super) const LOG_DAYS: u8 = 30;
/// The log expires in periods of this length.
const LOG_PERIOD_DAYS: f64 = 3.0;
/// How long the changes for a weekly digest are kept.
const HISTORY_DAYS: f64 = 8.0;
/// The default and the maximum of `--smtp-connections`.
const SMTP_CONNECTIONS_DEFAULT: u64 = 16;
pub(super) const SMTP_CONNECTIONS_MAX: u64 = 1_024;
/// The most emails that a search sends in an hour, and the most listings that an email shows.
const EMAILS_PER_HOUR_MAX: f64 = 6.0;
const SHOWN_MAX: f64 = 20.0;
/// The share of instant searches among those with which `matches_per_cut` is measured.
const MEASURED_INSTANT_SHARE: f64 = 0.5;

/// The number of emails that a user receives.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Emails {
    PerDay(f64),
    FromEvents,
}

/// A quantity for one search of each kind.
#[derive(Clone, Copy, Debug)]
struct PerSearch {
    instant: f64,
    digest: f64,
}

impl System {
    fn searches(&self) -> f64 {
        self.audience.users * self.audience.searches_per_user
    }

    pub(crate) fn searches_per_zip(&self) -> f64 {
        self.searches() / self.zips
    }

    fn average(&self, PerSearch { instant, digest }: PerSearch) -> f64 {
        instant * (1.0 - self.cost.digest_share) + digest * self.cost.digest_share
    }

    /// Returns the events that one burst adds to those of the market.
    fn burst_events(&self) -> f64 {
        self.workload.changes() * self.cost.cut_share * self.cost.burst_seconds
    }

    pub(crate) fn events_per_day(&self) -> f64 {
        self.market_events_per_day + self.burst_events()
    }

    /// Returns the events per second at the peak.
    pub(crate) fn events(&self) -> f64 {
        self.market_events_per_day / DAY_SECONDS * self.cost.event_peak_factor
            + self.workload.changes() * self.cost.cut_share
    }

    /// Returns how many of `events` the average search accepts.
    fn accepted(&self, events: f64) -> f64 {
        let measured_searches = self.cost.searches_per_zip * MEASURED_INSTANT_SHARE;
        events / self.zips * self.cost.matches_per_cut / measured_searches
    }

    /// Returns the matches of instant searches per second at the peak.
    pub(crate) fn matches(&self) -> f64 {
        self.searches() * (1.0 - self.cost.digest_share) * self.accepted(self.events())
    }

    /// A search can use its whole hourly allowance in a burst that is shorter than an hour.
    fn emails_per_burst_max(&self) -> f64 {
        EMAILS_PER_HOUR_MAX * (self.cost.burst_seconds / HOUR_SECONDS).ceil()
    }

    fn daily_emails(&self) -> PerSearch {
        let in_burst = self.accepted(self.burst_events()).min(self.emails_per_burst_max());
        let instant = self.accepted(self.market_events_per_day) + in_burst;
        PerSearch {
            instant: instant.min(24.0 * EMAILS_PER_HOUR_MAX),
            // A digest without a match is not sent. Matches are independent, so their number has a
            // Poisson distribution.
            digest: 1.0 - (-self.accepted(self.events_per_day())).exp(),
        }
    }

    /// Returns the emails of a day that the events cause, whatever `--emails` says.
    pub(crate) fn emails_from_events(&self) -> f64 {
        self.searches() * self.average(self.daily_emails())
    }

    /// Returns the digests among those emails.
    pub(crate) fn digests_from_events(&self) -> f64 {
        self.searches() * self.cost.digest_share * self.daily_emails().digest
    }

    pub(crate) fn emails_per_user_day(&self) -> f64 {
        match self.audience.emails {
            Emails::PerDay(count) => count,
            Emails::FromEvents => {
                self.audience.searches_per_user * self.average(self.daily_emails())
            }
        }
    }

    pub(crate) fn emails_per_day(&self) -> f64 {
        self.audience.users * self.emails_per_user_day()
    }

    /// Returns the share of the day's digests that are due in each second of the morning.
    fn morning_rate(&self) -> f64 {
        (self.cost.morning_share / HOUR_SECONDS).max(self.cost.email_peak_factor / DAY_SECONDS)
    }

    /// Returns the instant emails and the digests that are sent per second at the peak.
    fn peak_emails(&self) -> (f64, f64) {
        let (instant, daily_digests) = match self.audience.emails {
            Emails::PerDay(_) => {
                let daily = self.emails_per_day();
                (daily / DAY_SECONDS * self.cost.email_peak_factor, daily)
            }
            Emails::FromEvents => {
                let rate_max = self.emails_per_burst_max() / self.cost.burst_seconds;
                let rate = self.accepted(self.events()).min(rate_max);
                (self.searches() * rate, self.searches() * self.daily_emails().digest)
            }
        };
        let share = self.cost.digest_share;
        (instant * (1.0 - share), daily_digests * share * self.morning_rate())
    }

    /// Returns the emails per second at the peak.
    pub(crate) fn emails(&self) -> f64 {
        let (instant, digests) = self.peak_emails();
        instant + digests
    }

    /// Returns the digests that are due per second at the peak, including the empty ones.
    fn due_digests(&self) -> f64 {
        self.searches() * self.cost.digest_share * self.morning_rate()
    }

    /// Returns the listings that emails show per second at the peak.
    pub(crate) fn listings_shown(&self) -> f64 {
        let shown = |emails: f64, matches: f64| matches.min(emails * SHOWN_MAX).max(emails);
        let (instant, digests) = self.peak_emails();
        let digest_matches = self.due_digests() * self.accepted(self.events_per_day());
        shown(instant, self.matches()) + shown(digests, digest_matches)
    }

    /// The cost of an email includes its first listing.
    fn sending(&self, email_us: f64, listing_us: f64) -> f64 {
        cores(self.emails(), email_us) + cores(self.listings_shown() - self.emails(), listing_us)
    }

    /// Returns how many of `events` are kept for digests. A single digest makes that all of them,
    /// because it can gain any place before it is due.
    fn kept(&self, events: f64) -> f64 {
        if self.searches() * self.cost.digest_share > 0.0 { events } else { 0.0 }
    }

    /// Returns the listings with an event that is kept for digests.
    fn changed_within(&self, days: f64) -> f64 {
        self.workload.listings.min(self.kept(self.events_per_day() * days))
    }

    /// Returns the cores that compare due digests with a day of changes in their places.
    fn digesting(&self, digest_us: f64, listing_us: f64) -> f64 {
        let listings = self.changed_within(1.0) / self.zips * self.cost.zips_per_search;
        cores(self.due_digests(), digest_us + listings * listing_us)
    }

    pub(super) fn alerts_matching_cores(&self) -> f64 {
        self.per_change(self.cost.alerts_us_per_change)
            + cores(self.kept(self.events()), self.cost.alerts_us_per_history)
            + cores(self.matches(), self.cost.alerts_us_per_instant_match)
    }

    fn database_matching_cores(&self) -> f64 {
        self.per_change(self.cost.postgresql_us_per_change)
            + cores(self.kept(self.events()), self.cost.postgresql_us_per_history)
            + cores(self.matches(), self.cost.postgresql_us_per_match)
    }

    /// Matching waits for PostgreSQL, so a member is occupied for the CPU time of both.
    pub(super) fn matching_cores(&self) -> f64 {
        self.alerts_matching_cores() + self.database_matching_cores()
    }

    /// Returns the connections to the relay that all replicas together need.
    pub(crate) fn smtp_connections(&self) -> u64 {
        needed(self.emails() * self.cost.smtp_seconds)
    }

    /// Returns the `--smtp-connections` for each of `replicas`.
    pub(crate) fn smtp_connections_each(&self, replicas: u64) -> u64 {
        let share = self.smtp_connections().div_ceil(replicas);
        share.clamp(SMTP_CONNECTIONS_DEFAULT, SMTP_CONNECTIONS_MAX)
    }

    pub(crate) fn alerts(&self) -> Component {
        let busy = self.alerts_matching_cores()
            + self.digesting(self.cost.alerts_us_per_digest, self.cost.digest_us_per_listing)
            + self.sending(self.cost.alerts_us_per_email, self.cost.alerts_us_per_listing_shown);
        let replicas = needed(busy.max(self.matching_cores()))
            .max(self.smtp_connections().div_ceil(SMTP_CONNECTIONS_MAX));
        Component::new("alerts", replicas, busy)
    }

    /// Returns the busy cores of the database under `replicas` of alerts.
    pub(super) fn database_cores(&self, replicas: u64) -> f64 {
        let cost = &self.cost;
        self.database_matching_cores()
            + self.digesting(cost.postgresql_us_per_digest, cost.postgresql_us_per_digest_listing)
            + self.per_request(cost.postgresql_us_per_request)
            + self.sending(cost.postgresql_us_per_email, cost.postgresql_us_per_listing_shown)
            + self.while_steady(cost.postgresql_batch_cores) * replicas as f64
    }

    /// Returns the bytes that the database writes per second at the peak.
    pub(super) fn database_writes(&self) -> f64 {
        self.workload.changes() * self.cost.postgresql_written_bytes_per_change
            + self.kept(self.events()) * self.cost.postgresql_written_bytes_per_history
            + self.matches() * self.cost.postgresql_written_bytes_per_match
            + self.emails() * self.cost.postgresql_written_bytes_per_email
    }

    pub(super) fn database_bytes(&self, text_days: u8) -> f64 {
        let Costs { postgresql_bytes_per_email, postgresql_bytes_per_email_text, .. } = self.cost;
        let log = (f64::from(LOG_DAYS) + LOG_PERIOD_DAYS) * postgresql_bytes_per_email
            + (f64::from(text_days) + LOG_PERIOD_DAYS) * postgresql_bytes_per_email_text;
        self.searches() * (self.cost.postgresql_bytes_per_search + self.cost.homes_bytes_per_search)
            + self.emails_per_day() * log
            + self.workload.listings * self.cost.postgresql_bytes_per_listing
            + self.changed_within(HISTORY_DAYS) * self.cost.postgresql_bytes_per_history
    }

    /// Returns the largest `--log-text-days` of alerts that keeps its disk at the target.
    pub(crate) fn log_text_days(&self) -> u8 {
        let room = UTILIZATION * self.machine.disk_bytes;
        (1..=LOG_DAYS).rfind(|days| self.database_bytes(*days) <= room).unwrap_or(1)
    }

    /// A primary and a synchronous standby.
    pub(super) fn postgresql(&self) -> Component {
        let busy = self.database_cores(self.alerts().replicas);
        let disk_bytes = Some(self.database_bytes(self.log_text_days()) as u64);
        Component { disk_bytes, ..Component::new("PostgreSQL", REPLICAS_MIN, busy) }
    }
}
