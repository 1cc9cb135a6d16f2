//! The operations of [`crate::backend::Database`] on the embedded file.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use redb::{ReadTransaction, ReadableTable, WriteTransaction};
use serde_json::Value;

use super::{
    DIGEST_BUCKETS, METADATA, SEARCHES, State, accounts, digests, entries, get_by_id, histories,
    index, metadata, notifications, outbox, profiles, recipients, searches, set_metadata,
    suppressions, transitions,
};
use crate::database::accounts::{Account, Favourite, SignInLink};
use crate::database::notifications::{DueSearch, Match, Rendered};
use crate::database::outbox::{Claims, Email, Exchange, Origin, Outcome, YIELD_MS};
use crate::database::profiles::{Baseline, Retention};
use crate::database::recipients::{MailQuery, UserMail};
use crate::database::searches::{SaveOutcome, SaveRequest, UserSearch};
use crate::database::suppressions::Suppression;
use crate::database::transitions::{BATCH, CURSOR, Due, Evaluation, Step, Update};
use crate::database::{HOLD, OPPORTUNITY_CURSOR, POSITION, Position, Result};
use crate::model::history::{History, News};
use crate::model::index::{Bucket, BucketQuery, IndexEntry};
use crate::model::profile::Profile;
use crate::model::schedule;
use crate::users::entry::{Entry, EntryKind};
use crate::users::saved::SavedSearch;
use crate::users::throttle::Throttle;

pub(crate) struct Embedded {
    pub(crate) state: State,
    throttle: Mutex<Throttle>,
    /// When each email that has yielded may be claimed again. After a restart it yields anew.
    yielded: Mutex<HashMap<u64, Instant>>,
}

impl Embedded {
    pub(crate) fn new(state: State) -> Embedded {
        Embedded { state, throttle: Mutex::default(), yielded: Mutex::default() }
    }

    pub(crate) async fn save_search(&self, request: SaveRequest) -> Result<SaveOutcome> {
        let SaveRequest { saved, is_create_only, may_inherit } = request;
        let save = move |write: &WriteTransaction| {
            match searches::by_name(write, &saved.user, &saved.name)? {
                Some(_) if is_create_only => return Ok(SaveOutcome::Exists),
                Some(old) if !may_inherit(&old) => {
                    searches::delete(write, &saved.user, Some(&saved.name))?;
                }
                _ => {}
            }
            let stored = searches::save(write, saved)?;
            if let Some((_, saved)) = stored.as_ref().filter(|it| it.1.refinements.favourites) {
                searches::follow_favourites(write, &saved.user)?;
            }
            Ok(stored.map_or(SaveOutcome::Full, |(_, saved)| SaveOutcome::Stored(Box::new(saved))))
        };
        self.state.write(save).await
    }

    pub(crate) async fn user_searches(&self, user: String) -> Result<Vec<UserSearch>> {
        self.state.read(move |read| searches::by_user(read, &user)).await
    }

    pub(crate) async fn search_by_link(&self, link: String) -> Result<Option<SavedSearch>> {
        let found = self.state.read(move |read| searches::by_link(read, &link)).await?;
        Ok(found.map(|(_, saved)| saved))
    }

    pub(crate) async fn set_subscribed(&self, link: String, is_subscribed: bool) -> Result<bool> {
        let found =
            self.state.write(move |write| searches::set_subscribed(write, &link, is_subscribed));
        Ok(found.await?.is_some())
    }

    pub(crate) async fn delete(&self, user: String, name: Option<String>) -> Result<usize> {
        let ids = self.state.write(move |write| searches::delete(write, &user, name.as_deref()));
        Ok(ids.await?.len())
    }

    pub(crate) async fn active_searches(&self) -> Result<u64> {
        Ok(self.state.read(|read| metadata(read, index::ACTIVE)).await?.unwrap_or(0))
    }

    pub(crate) async fn occupied(&self, buckets: Vec<Bucket>) -> Result<HashSet<Bucket>> {
        self.state.read(move |read| index::occupied(read, buckets)).await
    }

    pub(crate) async fn index_page(&self, queries: Vec<BucketQuery>) -> Result<Vec<IndexEntry>> {
        self.state.read(move |read| index::page(read, queries)).await
    }

    pub(crate) async fn load_searches(&self, ids: Vec<u64>) -> Result<Vec<(u64, SavedSearch)>> {
        let load = |read: &ReadTransaction| {
            let table = read.open_table(SEARCHES)?;
            let mut found = Vec::new();
            for id in ids {
                found.extend(get_by_id(&table, id)?.map(|saved| (id, saved)));
            }
            Ok(found)
        };
        self.state.read(load).await
    }

    pub(crate) async fn metadata_json(&self, key: &'static str) -> Result<Option<String>> {
        let load = move |read: &ReadTransaction| {
            let table = read.open_table(METADATA)?;
            let json = table.get(key)?;
            Ok(json.map(|json| String::from_utf8_lossy(json.value()).into_owned()))
        };
        self.state.read(load).await
    }

    pub(crate) async fn record_hold(&self, until: u64) -> Result<()> {
        self.state.write(move |write| set_metadata(write, HOLD, Some(&until.to_string()))).await
    }

    pub(crate) async fn checkpoint(&self) -> Result<Position> {
        Ok(self.state.read(|read| metadata(read, POSITION)).await?.unwrap_or_default())
    }

    pub(crate) async fn add_transitions(
        &self,
        changes: Vec<Update>,
        due: Due,
        position: Position,
        retention: Retention,
    ) -> Result<()> {
        let add = move |write: &WriteTransaction| {
            transitions::add(write, changes, due, &position)?;
            if retention == Retention::Keep { Ok(()) } else { profiles::reset(write, retention) }
        };
        self.state.write(add).await
    }

    pub(crate) async fn next_evaluation(
        &self,
        now: u64,
        resolved: u64,
    ) -> Result<Option<Evaluation>> {
        if let Some(at) = self.state.read(|read| metadata(read, CURSOR)).await? {
            let batch = self.state.read(|read| metadata(read, BATCH)).await?.unwrap_or_default();
            return Ok(Some(Evaluation { id: 0, batch, at }));
        }
        // Reading first spares an idle service a durable commit.
        let due = self.state.read(move |read| transitions::due(read, now, resolved)).await?;
        if due.is_empty() {
            return Ok(None);
        }
        let start = move |write: &WriteTransaction| {
            let ids = due.into_iter().map(|(id, _)| id);
            let batch = transitions::take(write, ids, now, resolved)?;
            set_metadata(write, BATCH, Some(&serde_json::to_string(&batch)?))?;
            set_metadata(write, CURSOR, Some("null"))?;
            Ok(Some(Evaluation { id: 0, batch, at: None }))
        };
        self.state.write(start).await
    }

    pub(crate) async fn notify(&self, _: &Evaluation, step: Step) -> Result<()> {
        let cursor = step.to.as_ref().map(serde_json::to_string).transpose()?;
        let notify = move |write: &WriteTransaction| {
            set_metadata(write, CURSOR, cursor.as_deref())?;
            if cursor.is_none() {
                set_metadata(write, BATCH, None)?;
            }
            notifications::add(write, step.matches, step.due)?;
            histories::add(write, step.news)
        };
        self.state.write(notify).await
    }

    pub(crate) async fn notify_opportunities(
        &self,
        matches: Vec<Match>,
        news: Vec<News>,
        cursor: Option<String>,
        due: u64,
    ) -> Result<()> {
        let notify = move |write: &WriteTransaction| {
            if cursor.is_some() {
                set_metadata(write, OPPORTUNITY_CURSOR, cursor.as_deref())?;
            }
            notifications::add(write, matches, due)?;
            histories::add(write, news)
        };
        self.state.write(notify).await
    }

    pub(crate) async fn fill_profiles(
        &self,
        rows: Vec<(String, u64, Profile)>,
        progress: Baseline,
    ) -> Result<bool> {
        self.state.write(move |write| profiles::fill(write, &rows, &progress)).await
    }

    pub(crate) async fn has_digests(&self) -> Result<bool> {
        self.state.read(|read| Ok(read.open_table(DIGEST_BUCKETS)?.first()?.is_some())).await
    }

    pub(crate) async fn due_digests(&self, now: u64, max: usize) -> Result<Vec<DueSearch>> {
        self.state.read(move |read| digests::due(read, now, max)).await
    }

    pub(crate) async fn horizon(&self) -> Result<i64> {
        self.state.read(|read| histories::last_stamp(&read.open_table(METADATA)?)).await
    }

    pub(crate) async fn histories(
        &self,
        bucket: Bucket,
        after: String,
        _: i64,
    ) -> Result<Vec<(String, History)>> {
        self.state.read(move |read| histories::page(read, bucket, &after)).await
    }

    pub(crate) async fn reported(&self, pairs: Vec<(u64, String)>) -> Result<Vec<Option<u64>>> {
        self.state.read(move |read| notifications::reported(read, &pairs)).await
    }

    pub(crate) async fn settled_profiles(&self, ids: Vec<String>) -> Result<Vec<Option<Profile>>> {
        self.state.read(move |read| transitions::settled_profiles(read, &ids)).await
    }

    pub(crate) async fn due_searches(&self, now: u64, max: usize) -> Result<Vec<DueSearch>> {
        self.state.read(move |read| notifications::due(read, now, max)).await
    }

    pub(crate) async fn complete(&self, rendered: Vec<Rendered>, now: u64) -> Result<()> {
        let complete = move |write: &WriteTransaction| {
            rendered.into_iter().try_for_each(|one| notifications::complete(write, one, now))
        };
        self.state.write(complete).await
    }

    pub(crate) async fn queue_email(&self, email: Email, now: u64) -> Result<()> {
        self.state.write(move |write| outbox::add(write, email, schedule::urgent(now))).await
    }

    pub(crate) async fn exchange(&self, exchange: Exchange) -> Result<Claims> {
        let Exchange { finished, held, renew, free, now } = exchange;
        let mut skip: HashSet<u64> = finished.iter().map(|one| one.id).collect();
        skip.extend(&held);
        {
            let started = Instant::now();
            let mut yielded = self.yielded.lock().unwrap_or_else(PoisonError::into_inner);
            yielded.retain(|_, until| started < *until);
            let new = finished.iter().filter(|one| one.outcome == Outcome::Yielded);
            yielded.extend(new.map(|one| (one.id, started + Duration::from_millis(YIELD_MS))));
            skip.extend(yielded.keys());
        }
        let due = self.state.read(move |read| outbox::due(read, now, &skip, free)).await?;
        // No other process can take over a claim.
        let renewed = if renew { held } else { Vec::new() };
        if finished.is_empty() && due.is_empty() {
            return Ok(Claims { claimed: Vec::new(), renewed });
        }
        let update = move |write: &WriteTransaction| {
            for one in finished {
                outbox::finish(write, &one, now)?;
            }
            outbox::claim(write, &due)
        };
        Ok(Claims { claimed: self.state.write(update).await?, renewed })
    }

    pub(crate) async fn origins(&self, emails: Vec<(u64, String)>) -> Result<HashMap<u64, Origin>> {
        let load = |read: &ReadTransaction| {
            let mut found = HashMap::new();
            for (id, address) in emails {
                found.extend(outbox::origin(read, id, &address)?.map(|origin| (id, origin)));
            }
            Ok(found)
        };
        self.state.read(load).await
    }

    pub(crate) async fn user_mail(&self, query: MailQuery) -> Result<HashMap<String, UserMail>> {
        let load = |read: &ReadTransaction| {
            let mut found = HashMap::new();
            for (user, since) in query.0 {
                let mail = recipients::mail(read, &user, since)?;
                found.insert(user, mail);
            }
            Ok(found)
        };
        self.state.read(load).await
    }

    pub(crate) async fn outbox_len(&self) -> Result<u64> {
        self.state.read(outbox::len).await
    }

    pub(crate) async fn delivery_log(&self, user: String, max: usize) -> Result<Vec<Value>> {
        self.state.read(move |read| outbox::log(read, &user, max)).await
    }

    pub(crate) async fn prune(&self, now: u64, before: u64, _: u8) -> Result<()> {
        self.state.write(move |write| histories::prune(write, (now / 1_000).cast_signed())).await?;
        self.state.write(move |write| outbox::prune_log(write, before)).await?;
        self.state.write(move |write| accounts::prune_links(write, now)).await
    }

    pub(crate) async fn suppress(&self, entries: Vec<Suppression>) -> Result<()> {
        let suppress = move |write: &WriteTransaction| {
            entries.iter().try_for_each(|one| suppressions::add(write, &one.address, &one.reason))
        };
        self.state.write(suppress).await
    }

    pub(crate) async fn suppressions(&self, after: String, max: usize) -> Result<Vec<Suppression>> {
        self.state.read(move |read| suppressions::list(read, &after, max)).await
    }

    pub(crate) async fn lift(&self, address: String) -> Result<()> {
        self.state.write(move |write| suppressions::lift(write, &address)).await
    }

    pub(crate) async fn lift_by_reason(&self, text: String) -> Result<u64> {
        self.state.write(move |write| suppressions::lift_by_reason(write, &text)).await
    }

    pub(crate) async fn account(&self, user: String) -> Result<Option<Account>> {
        self.state.read(move |read| accounts::find(read, &user)).await
    }

    pub(crate) async fn save_account(
        &self,
        user: String,
        email: Option<String>,
        now: u64,
    ) -> Result<Account> {
        self.state.write(move |write| accounts::upsert(write, &user, email, now)).await
    }

    pub(crate) async fn revoke_sessions(&self, user: String) -> Result<()> {
        self.state.write(move |write| accounts::revoke_sessions(write, &user)).await
    }

    pub(crate) async fn favourites(&self, user: String) -> Result<Vec<Favourite>> {
        self.state.read(move |read| accounts::favourites(read, &user)).await
    }

    pub(crate) async fn add_favourite(&self, user: String, id: String, now: u64) -> Result<bool> {
        let add = move |write: &WriteTransaction| {
            let fits = accounts::add_favourite(write, &user, &id, now)?;
            searches::follow_favourites(write, &user).map(|()| fits)
        };
        self.state.write(add).await
    }

    pub(crate) async fn remove_favourite(&self, user: String, id: String) -> Result<()> {
        let remove = move |write: &WriteTransaction| {
            accounts::remove_favourite(write, &user, &id)?;
            searches::follow_favourites(write, &user)
        };
        self.state.write(remove).await
    }

    pub(crate) async fn entries(&self, user: String, kind: EntryKind) -> Result<Vec<Entry>> {
        self.state.read(move |read| entries::list(read, &user, kind)).await
    }

    pub(crate) async fn save_entry(&self, user: String, entry: Entry) -> Result<bool> {
        self.state.write(move |write| entries::save(write, &user, &entry)).await
    }

    pub(crate) async fn remove_entry(
        &self,
        user: String,
        kind: EntryKind,
        id: String,
    ) -> Result<()> {
        self.state.write(move |write| entries::remove(write, &user, kind, &id)).await
    }

    pub(crate) async fn admit_sign_in(
        &self,
        address: &str,
        client: Option<&str>,
        now: u64,
    ) -> Result<bool> {
        Ok(self.throttle.lock().unwrap_or_else(PoisonError::into_inner).admit(address, client, now))
    }

    pub(crate) async fn add_link(
        &self,
        user: String,
        token: String,
        link: SignInLink,
    ) -> Result<()> {
        self.state.write(move |write| accounts::add_link(write, &user, &token, &link)).await
    }

    pub(crate) async fn has_link(&self, user: String, token: String) -> Result<bool> {
        self.state.read(move |read| accounts::has_link(read, &user, &token)).await
    }

    pub(crate) async fn sign_in(
        &self,
        user: String,
        token: String,
        now: u64,
    ) -> Result<Option<(Account, Option<String>)>> {
        if !self.has_link(user.clone(), token.clone()).await? {
            return Ok(None);
        }
        let sign_in = move |write: &WriteTransaction| {
            let Some(link) = accounts::take_link(write, &user, &token, now)? else {
                return Ok(None);
            };
            Ok(Some((accounts::upsert(write, &user, Some(link.email), now)?, link.next)))
        };
        self.state.write(sign_in).await
    }
}
