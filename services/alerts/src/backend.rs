//! The interface between the pipeline and its durable state.
//!
//! Each operation is atomic. The `embedded` back end serves one process, and its errors are fatal.
//! The `postgres` back end serves any number of replicas, and its errors are retried. The
//! operations that consume the undivided change stream or the opportunity feed succeed only on the
//! leader.

use std::collections::{HashMap, HashSet};

use platbook_client::{ShardId, Token};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::database::accounts::{Account, Favourite, SignInLink};
use crate::database::homes::WorkPage;
use crate::database::notifications::{DueSearch, Match, Rendered};
use crate::database::outbox::{Claims, Email, Exchange, Origin};
use crate::database::profiles::{Baseline, Retention};
use crate::database::recipients::{MailQuery, UserMail};
use crate::database::records::Record;
use crate::database::replicas::{LeaseStatus, Share};
use crate::database::searches::{SaveOutcome, SaveRequest, UserSearch};
use crate::database::suppressions::Suppression;
use crate::database::transitions::{Due, Evaluation, Step, Update};
use crate::database::{Position, Result};
use crate::embedded::{self, Embedded};
use crate::model::history::{History, News};
use crate::model::home::{HomeKey, HomeListing};
use crate::model::index::{Bucket, BucketQuery, IndexEntry};
use crate::model::profile::Profile;
use crate::model::schedule::Timing;
use crate::postgres::Postgres;
use crate::users::entry::{Entry, EntryKind};
use crate::users::roster;
use crate::users::saved::SavedSearch;

pub(crate) enum Database {
    Embedded(Embedded),
    Postgres(Postgres),
}

/// Defines methods that call the method of the same name on the back end.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($($arg:ident: $type:ty),*) -> $output:ty;)*) => {
        impl Database {
            $($(#[$doc])*
            pub(crate) async fn $name(&self, $($arg: $type),*) -> Result<$output> {
                match self {
                    Database::Embedded(database) => database.$name($($arg),*).await,
                    Database::Postgres(database) => database.$name($($arg),*).await,
                }
            })*
        }
    };
}

operations! {
    /// Creates or replaces a search, and lifts the suppression of its address. Pausing a search
    /// or changing its address cancels its queued emails.
    save_search(request: SaveRequest) -> SaveOutcome;
    /// Returns a user's searches by name.
    user_searches(user: String) -> Vec<UserSearch>;
    /// Returns the search that has this link secret.
    search_by_link(link: String) -> Option<SavedSearch>;
    /// Confirms or unsubscribes the search that has this link secret. Returns whether it exists.
    set_subscribed(link: String, is_subscribed: bool) -> bool;
    /// Deletes one search, or without a name all of the user's data. Returns the number of
    /// deleted searches.
    delete(user: String, name: Option<String>) -> usize;
    /// Returns the number of searches that send email.
    active_searches() -> u64;
    /// Returns the buckets that have at least one search.
    occupied(buckets: Vec<Bucket>) -> HashSet<Bucket>;
    /// Returns the first page of index entries that satisfy `queries`, which are sorted by bucket.
    index_page(queries: Vec<BucketQuery>) -> Vec<IndexEntry>;
    /// Returns those of the searches that still exist.
    load_searches(ids: Vec<u64>) -> Vec<(u64, SavedSearch)>;

    /// Makes this process the leader if there is none.
    acquire() -> LeaseStatus;
    /// Extends the leader's term, and publishes its progress. Returns `false` after a takeover.
    renew(resolved: u64) -> bool;
    /// Lets another replica take over immediately.
    release() -> ();
    /// Returns the consumer group of the replicas, or `None` if there can be only one.
    group_name() -> Option<String>;
    /// Hands the leader's committed position to the members.
    divide(committed: &Token, resolved: u64) -> ();
    /// Hands the members' positions back to the leader.
    unite() -> ();
    /// Returns the time up to which all shards have been read, if the stream is divided.
    divided_progress() -> Option<u64>;
    /// Returns whether [`Database::take_share`] would add a shard to this member's.
    can_take_more(assigned: &[ShardId]) -> bool;
    /// Takes the assigned shards and those that have stopped advancing, if the stream is divided.
    take_share(assigned: &[ShardId]) -> Option<Share>;
    /// Queues changes with the position and resolved time after them. Returns the resolved time of
    /// all shards, or `None` without storing anything if the member has lost part of its share.
    commit_share(
        share: &mut Share, changes: Vec<Update>, due: Due, token: &Token, resolved: u64
    ) -> Option<u64>;
    /// Continues any change of format that runs in the background.
    upgrade_index() -> ();

    /// Returns the JSON value of a metadata key.
    metadata_json(key: &'static str) -> Option<String>;
    /// Records the time at which the [hold](crate::hold) of alerts ends.
    record_hold(until: u64) -> ();
    /// Returns the committed position. The following changes to the stream's state are rejected if
    /// that state has changed in any other way since this call.
    checkpoint() -> Position;
    /// Updates the profiles, queues the relevant changes and records the position after them.
    add_transitions(changes: Vec<Update>, due: Due, position: Position, profiles: Retention) -> ();
    /// Returns an unfinished batch, or else starts one with transitions that are due at `now` and
    /// [await](Update::awaited) no time after `resolved`.
    next_evaluation(now: u64, resolved: u64) -> Option<Evaluation>;
    /// Queues notifications, stores events for digests, and records the evaluation's progress.
    notify(evaluation: &Evaluation, step: Step) -> ();
    /// Like [`Database::notify`], but records a position in the opportunity feed, as JSON.
    notify_opportunities(
        matches: Vec<Match>, news: Vec<News>, cursor: Option<String>, due: u64
    ) -> ();
    /// Adds the snapshot rows of unknown listings. Returns `false` if the snapshot was superseded.
    fill_profiles(rows: Vec<(String, u64, Profile)>, progress: Baseline) -> bool;

    /// Returns whether any search is matched when it is due.
    has_digests() -> bool;
    /// Claims up to `max` digests in the order of their due times, and returns them by ID. The
    /// caller limits their periods to a horizon.
    due_digests(now: u64, max: usize) -> Vec<DueSearch>;
    /// Extends the claims on digests.
    renew_digests(due: &[DueSearch]) -> ();
    /// Returns a stamp up to which no further event can appear.
    horizon() -> i64;
    /// Returns the next listings of a bucket by ID. Histories that end at `since` may be empty.
    histories(bucket: Bucket, after: String, since: i64) -> Vec<(String, History)>;

    /// Claims up to `max` searches whose email is due.
    due_searches(now: u64, max: usize) -> Vec<DueSearch>;
    /// Returns the price at which each search last reported each listing as an opportunity.
    reported(pairs: Vec<(u64, String)>) -> Vec<Option<u64>>;
    /// Returns each listing's profile before its queued changes, which may include a held price.
    settled_profiles(ids: Vec<String>) -> Vec<Option<Profile>>;
    /// Replaces notifications with their drafts, except for searches that have a queued email.
    complete(rendered: Vec<Rendered>, now: u64) -> ();
    /// Queues an email for immediate delivery.
    queue_email(email: Email, now: u64) -> ();
    /// Records outcomes with their receipts, and claims further emails.
    exchange(exchange: Exchange) -> Claims;
    /// Given the IDs and addresses of queued emails, returns the searches of those that were not
    /// cancelled, by email ID.
    origins(emails: Vec<(u64, String)>) -> HashMap<u64, Origin>;
    /// Returns the queued emails, recent log entries and searches of users, from one snapshot.
    user_mail(query: MailQuery) -> HashMap<String, UserMail>;
    /// Returns the number of unsent emails.
    outbox_len() -> u64;
    /// Returns up to `max` entries of a user's delivery log, newest first.
    delivery_log(user: String, max: usize) -> Vec<Value>;
    /// Removes expired sign-in data, histories that no digest needs, and log entries older than
    /// `before`. A back end that stores the text of emails apart keeps it for `text_days`.
    prune(now: u64, before: u64, text_days: u8) -> ();

    /// Returns the listings of followed homes that have one of the IDs or keys, possibly twice.
    home_listings(ids: Vec<String>, keys: Vec<HomeKey>) -> Vec<HomeListing>;
    /// Stores distinct listings, which are sorted by ID, unless a later revision is stored.
    store_home_listings(listings: Vec<HomeListing>) -> ();
    /// Returns the listings that the next users have worked on.
    work_page(after: String) -> WorkPage;
    /// Stores the progress of the pass over that work, as JSON.
    record_sweep(json: String) -> ();

    suppress(entries: Vec<Suppression>) -> ();
    /// Returns up to `max` entries whose address sorts after `after`.
    suppressions(after: String, max: usize) -> Vec<Suppression>;
    lift(address: String) -> ();
    /// Removes the entries whose reason contains `text`, and returns their count.
    lift_by_reason(text: String) -> u64;

    account(user: String) -> Option<Account>;
    /// Creates the account if necessary, and sets its address.
    save_account(user: String, email: Option<String>, now: u64) -> Account;
    revoke_sessions(user: String) -> ();
    /// Returns up to `max` accounts, or only those whose address is `email`, ignoring case.
    accounts(email: Option<String>, max: usize) -> Vec<Account>;
    /// Stores the roster. Returns `false` unless the stored one has the version `replaces`.
    replace_roster(replaces: String, new: Entry) -> bool;
    /// Returns a user's favourites, newest first.
    favourites(user: String) -> Vec<Favourite>;
    /// Returns `false` if the user has too many favourites.
    add_favourite(user: String, id: String, now: u64) -> bool;
    remove_favourite(user: String, id: String) -> ();
    /// Returns a user's entries of one kind, by ID.
    entries(user: String, kind: EntryKind) -> Vec<Entry>;
    /// Creates or replaces an entry. Returns `false` if the user has too many of its kind.
    save_entry(user: String, entry: Entry) -> bool;
    remove_entry(user: String, kind: EntryKind, id: String) -> ();
    /// Counts a request for a sign-in link, or returns `false` if it exceeds a rate limit.
    admit_sign_in(address: &str, client: Option<&str>, now: u64) -> bool;
    /// Stores a link under the hash of its token, until it expires or the user is deleted.
    add_link(user: String, token: String, link: SignInLink) -> ();
    /// Returns whether a link is stored, even if it has expired.
    has_link(user: String, token: String) -> bool;
    /// Consumes a link. Returns the account and the page to open, unless the link is invalid.
    sign_in(user: String, token: String, now: u64) -> Option<(Account, Option<String>)>;
}

impl Database {
    /// Returns when digests are due within their hour.
    pub(crate) fn timing(&self) -> Timing {
        match self {
            Database::Embedded(_) => Timing::Punctual,
            Database::Postgres(_) => Timing::Spread,
        }
    }

    /// Returns a decoded metadata value.
    pub(crate) async fn metadata<T: DeserializeOwned>(
        &self,
        key: &'static str,
    ) -> Result<Option<T>> {
        Ok(self.metadata_json(key).await?.as_deref().map(serde_json::from_str).transpose()?)
    }

    /// Returns the text of the console's roster, which is empty if there is none.
    pub(crate) async fn roster(&self) -> Result<String> {
        let entry = self.entries(roster::HOLDER.to_string(), EntryKind::Roster).await?.pop();
        Ok(entry.map(|entry| entry.text).unwrap_or_default())
    }

    /// Visits the records of a backup in one snapshot. Must be called on a blocking thread.
    pub(crate) fn export(&self, emit: impl FnMut(Record) -> Result<()>) -> Result<()> {
        match self {
            Database::Embedded(database) => {
                embedded::records::export(&database.state.begin_read()?, emit)
            }
            Database::Postgres(database) => database.export(emit),
        }
    }
}
