//! The state of the active process, its round, and the queries that all its parts use.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_client::Client;
use platbook_http::encode;
use tokio::time::Instant;

use crate::args::PullArgs;
use crate::cursor::{Cursor, Paging, Query, key_literal, quoted};
use crate::journal::{Journal, Priority};
use crate::photo_files::Files;
use crate::photos::Slice;
use crate::position::{Features, Purpose};
use crate::preset::Media;
use crate::provider::{FeedReplaced, Provider, Scan};
use crate::record::{Page, field, text, with_field};
use crate::settings::Settings;
use crate::status::Status;
use crate::sweep::OwnRows;
use crate::writer::Writer;

/// The number of keys in one filter. Servers commonly limit an expression to 100 nodes.
pub(crate) const LOOKUP_KEYS_MAX: usize = 15;
/// With separate Media, a page of listings grows by all of theirs.
const JOINED_PAGE_SIZE: usize = 200;
const JOINED_BYTES_MAX: usize = 256 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Puller {
    pub(crate) client: Client,
    pub(crate) settings: Arc<Settings>,
    pub(crate) status: Arc<Status>,
    pub(crate) provider: Provider,
    pub(crate) journal: Journal,
    pub(crate) writer: Arc<Writer>,
    pub(crate) files: Option<Files>,
    /// When a sweep must give way to a poll.
    pub(crate) next_poll: Instant,
    pub(crate) photo_slice: Slice,
    /// The statuses of offers, as far as the provider has not refused to filter by them.
    pub(crate) offer_statuses: &'static [&'static str],
    /// Whether the provider has refused a query without `--filter` since the last sweep.
    pub(crate) requires_filter: bool,
    /// What the last sweep has read from the store.
    pub(crate) own_rows: Option<OwnRows>,
    /// Hashes of the photo changes that the last poll has handled.
    pub(crate) handled_changes: HashSet<u64>,
    /// The earliest time for a sweep after one has failed.
    pub(crate) sweep_after: Instant,
    /// Whether the last sweep of this process has failed.
    pub(crate) has_sweep_failed: bool,
    /// Whether this process has finished a sweep.
    pub(crate) has_swept: bool,
    reported_at: Instant,
}

impl Puller {
    pub(crate) fn new(
        args: &PullArgs,
        settings: Arc<Settings>,
        status: Arc<Status>,
    ) -> Result<Puller> {
        let provider = Provider::new(settings.clone(), &args.credentials, status.clone())?;
        let client = args.client.connect()?;
        let place = args.photos.as_ref().filter(|_| !args.dry_run);
        let files = place.map(|place| Files::open(place, &settings.source));
        let files = files.transpose().context("invalid --photos")?;
        let writer = Writer::new(client.clone(), settings.clone(), status.clone(), &args.reading)?;
        Ok(Puller {
            journal: Journal::new(client.clone(), settings.clone(), status.clone(), files.clone()),
            writer: Arc::new(writer),
            photo_slice: Slice::starting_now(settings.poll_every),
            offer_statuses: settings.preset.offer_statuses,
            client,
            settings,
            status,
            provider,
            files,
            next_poll: Instant::now(),
            requires_filter: false,
            own_rows: None,
            handled_changes: HashSet::new(),
            sweep_after: Instant::now(),
            has_sweep_failed: false,
            has_swept: false,
            reported_at: Instant::now(),
        })
    }

    /// Brings the store up to date, and saves the position.
    pub(crate) async fn round(&mut self) -> Result<()> {
        self.journal.load().await?;
        // Nothing has used the position yet, so this round can continue with a new one.
        match self.provider.check_feed(&mut self.journal).await {
            Err(error) if error.is::<FeedReplaced>() => tracing::warn!("{error}"),
            checked => checked?,
        }
        self.plan_photos();
        self.status.note_position(&self.journal.position);
        if self.journal.position.features.is_none() {
            self.journal.position.features = Some(self.probe().await?);
        }
        self.poll().await?;
        self.sweep_if_due().await?;
        self.work_on_photos().await?;
        self.journal.settle().await?;
        self.status.note_position(&self.journal.position);
        Ok(())
    }

    pub(crate) fn features(&self) -> Result<Features> {
        self.journal.position.features.context("the position was reset")
    }

    /// Logs the progress of a long step from time to time.
    pub(crate) fn report(&mut self, step: &str, listings: u64, total: Option<u64>) {
        if self.reported_at.elapsed() >= PROGRESS_INTERVAL {
            self.reported_at = Instant::now();
            tracing::info!(listings, total, "{step}");
        }
    }

    /// Returns the query for the listings without their Media, at the resource's own URL.
    pub(crate) fn plain_query(&self) -> Query {
        let settings = &self.settings;
        Query {
            url: settings.listings_url(),
            filters: settings.filters.clone(),
            key_field: settings.key_field.clone(),
            stamp_field: Some(settings.timestamp_field.clone()),
            top: settings.page_size.unwrap_or(settings.preset.page_size),
            ..Query::default()
        }
    }

    /// Returns the query of a pass. With `is_live`, it omits the announcements of deletions.
    pub(crate) fn listings_query(&self, is_live: bool) -> Result<Query> {
        let preset = &self.settings.preset;
        let mut query = self.plain_query();
        query.url.push_str(preset.replication_path);
        query.filters.extend(preset.live_filter.filter(|_| is_live).map(String::from));
        match self.features()?.media {
            Media::Expand => query.options.push(("$expand", "Media".to_string())),
            Media::Separate => query.top = self.settings.page_size.unwrap_or(JOINED_PAGE_SIZE),
            Media::Inline => {}
        }
        Ok(query)
    }

    /// Returns the query for the keys and timestamps of the listings.
    pub(crate) fn keys_query(&self) -> Result<Query> {
        let Settings { key_field, timestamp_field, page_size, preset, .. } = &*self.settings;
        Ok(Query {
            options: vec![("$select", format!("{key_field},{timestamp_field}"))],
            top: page_size.unwrap_or(preset.key_page_size),
            ..self.listings_query(true)?
        })
    }

    pub(crate) fn media_query(&self) -> Query {
        let system = self.settings.system_filter().into_iter();
        Query {
            url: format!("{}/Media", self.settings.url),
            // Only a provider that requires this filter is sure to have the field in its Media.
            filters: system.filter(|_| self.settings.preset.live_filter.is_some()).collect(),
            key_field: "MediaKey".to_string(),
            ..self.plain_query()
        }
    }

    /// Gives the listings of a page the Media records that it lacks.
    pub(crate) async fn join_media(&mut self, page: &mut Page, priority: Priority) -> Result<()> {
        let Features { media, paging, .. } = self.features()?;
        let paging = if paging == Paging::Keyset { paging } else { Paging::Links };
        let mut lacking: Vec<_> = (page.records.iter_mut())
            .filter(|record| media == Media::Separate || record.lacks_media)
            .filter(|record| record.key.is_some() && !record.is_withdrawn)
            .collect();
        let mut bytes = 0;
        for records in lacking.chunks_mut(LOOKUP_KEYS_MAX) {
            let mut query = Query { stamp_field: None, ..self.media_query() };
            let keys = records.iter().filter_map(|record| record.key.as_deref());
            query.filters.push(any_of("ResourceRecordKey", keys.map(quoted)));
            let mut scan = Scan::new(query, Cursor::new(paging, None), priority);
            let mut found: HashMap<String, Vec<(u64, Option<String>, String)>> = HashMap::new();
            while let Some(media) = self.provider.next(&mut self.journal, &mut scan).await? {
                for record in media.records {
                    bytes += record.json.len();
                    let Some(owner) = owner_of(&record.json, &self.settings.resource) else {
                        continue;
                    };
                    let order =
                        field(&record.json, "Order").and_then(|raw| text(raw)?.parse().ok());
                    let entry = (order.unwrap_or(u64::MAX), record.key, record.json);
                    found.entry(owner).or_default().push(entry);
                }
                ensure!(bytes <= JOINED_BYTES_MAX, "a page has too many Media; lower --page-size");
            }
            for record in records {
                let mut own =
                    record.key.as_ref().and_then(|key| found.remove(key)).unwrap_or_default();
                // A query that was started again repeats records.
                own.sort_unstable();
                own.dedup_by(|one, other| one.1.is_some() && one.1 == other.1);
                let own: Vec<_> = own.into_iter().map(|(_, _, json)| json).collect();
                let json = with_field(&record.json, "Media@odata.nextLink", None);
                record.json = with_field(&json, "Media", Some(&format!("[{}]", own.join(","))));
            }
        }
        Ok(())
    }

    /// Looks listings up and writes them. Returns the keys that the provider still has.
    pub(crate) async fn refresh(
        &mut self,
        keys: &[String],
        purpose: Purpose,
    ) -> Result<HashSet<String>> {
        let mut found = HashSet::new();
        for keys in keys.chunks(self.lookup_size()) {
            for mut page in self.look_up(keys, purpose, Priority::LISTINGS).await? {
                found.extend(page.records.iter().filter_map(|record| record.key.clone()));
                self.join_media(&mut page, Priority::LISTINGS).await?;
                self.write_polled(page, purpose).await?;
            }
        }
        Ok(found)
    }

    /// Returns the number of keys that one lookup can have.
    pub(crate) fn lookup_size(&self) -> usize {
        if self.settings.preset.filters_by_key { LOOKUP_KEYS_MAX } else { 1 }
    }

    pub(crate) async fn look_up(
        &mut self,
        keys: &[String],
        purpose: Purpose,
        priority: Priority,
    ) -> Result<Vec<Page>> {
        let is_numeric = self.features()?.has_numeric_keys;
        let url = self.settings.listings_url();
        let mut query = Query { url, top: keys.len() + 1, ..self.listings_query(false)? };
        if !self.settings.preset.filters_by_key {
            let options = query.options.iter().map(|(name, value)| format!("?{name}={value}"));
            let key = encode(&key_literal(&keys[0], is_numeric)).replace("%27", "'");
            let url = format!("{}({key}){}", query.url, options.collect::<String>());
            return Ok(vec![
                self.provider.entity(&mut self.journal, &url, &query, priority).await?,
            ]);
        }
        if purpose == Purpose::Departure {
            query.filters = Vec::from_iter(self.settings.system_filter());
        }
        let literals = keys.iter().map(|key| key_literal(key, is_numeric));
        query.filters.push(any_of(&query.key_field, literals));
        let mut scan = Scan::new(query, Cursor::new(Paging::Links, None), priority);
        let mut pages = Vec::new();
        while let Some(page) = self.provider.next(&mut self.journal, &mut scan).await? {
            // Without this check, an ignored filter would make every key look absent.
            let is_wanted =
                |key: &String| keys.iter().any(|wanted| wanted.eq_ignore_ascii_case(key));
            ensure!(
                page.records.iter().all(|record| record.key.as_ref().is_some_and(is_wanted)),
                "the provider ignores a $filter on {}",
                self.settings.key_field
            );
            pages.push(page);
        }
        Ok(pages)
    }
}

/// Returns the key of the listing to which a Media record belongs. Agents' keys may be the same.
pub(crate) fn owner_of(media: &str, resource: &str) -> Option<String> {
    let name = field(media, "ResourceName").and_then(text);
    let is_listing =
        |name: String| [resource, "Property"].iter().any(|r| name.eq_ignore_ascii_case(r));
    field(media, "ResourceRecordKey").and_then(text).filter(|_| name.is_none_or(is_listing))
}

/// Builds a filter without `in`, which OData 4.0 lacks.
pub(crate) fn any_of(name: &str, literals: impl Iterator<Item = String>) -> String {
    let terms: Vec<_> = literals.map(|literal| format!("{name} eq {literal}")).collect();
    format!("({})", terms.join(" or "))
}
