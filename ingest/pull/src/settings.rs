//! Combines the flags with the preset, and checks them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_client::ListingId;
use platbook_http::encode;
use platbook_program::max_deletes::MaxDeletes;
use platbook_source::Keys;
use xxhash_rust::xxh3::xxh3_64;

use crate::args::PullArgs;
use crate::budget::Limit;
use crate::cursor::{Paging, quoted};
use crate::photos::Scope;
use crate::preset::{Media, Preset, PresetName};
use crate::provider::service_url;
use crate::record::SYSTEM_FIELD;

const SOURCE_BYTES_MAX: usize = 32;
const SWEEP_SECONDS: u32 = 86_400;
const KEY_SWEEP_SECONDS: u32 = 3_600;

/// An error that only the operator can resolve.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Fatal(pub(crate) String);

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) preset: Preset,
    /// The root of the service, without a trailing slash.
    pub(crate) url: String,
    pub(crate) source: String,
    pub(crate) id_prefix: String,
    pub(crate) originating_system: Option<String>,
    pub(crate) accepted_system: Option<String>,
    /// The conditions of every query for listings.
    pub(crate) filters: Vec<String>,
    /// Whether `--filter` leaves out some listings of the source.
    pub(crate) is_partial: bool,
    pub(crate) resource: String,
    pub(crate) key_field: String,
    pub(crate) timestamp_field: String,
    pub(crate) paging: Option<Paging>,
    pub(crate) media: Option<Media>,
    pub(crate) page_size: Option<usize>,
    pub(crate) budget: Vec<Limit>,
    pub(crate) photo_budget: Option<Vec<Limit>>,
    pub(crate) overlap_ms: u64,
    pub(crate) poll_every: Duration,
    pub(crate) sweep_every_ms: Option<u64>,
    pub(crate) key_sweep_every_ms: Option<u64>,
    pub(crate) max_deletes: Option<MaxDeletes>,
    pub(crate) response_timeout: Duration,
    pub(crate) copies_photos: bool,
    pub(crate) photo_scope: Scope,
    pub(crate) tracks_history: bool,
    pub(crate) is_dry_run: bool,
    /// A hash of all that determines what is stored. If it changes, the source is copied again.
    pub(crate) parsed_fingerprint: String,
    /// The same with the text of the mapping, as release `61b3f478` computes it.
    pub(crate) fingerprint: String,
}

impl Settings {
    pub(crate) fn new(args: &PullArgs) -> Result<Settings> {
        let preset = args.preset.preset();
        let url = root(args, &preset)?;
        let system = args.originating_system.clone();
        ensure!(
            system.is_some() || args.preset != PresetName::Mlsgrid,
            "MLS Grid serves one MLS per request; pass --originating-system, such as `actris`"
        );
        let timestamp_field = args.timestamp_field.as_deref().unwrap_or(preset.timestamp_field);
        for name in [&args.resource, &args.key_field, timestamp_field] {
            ensure!(is_name(name), "invalid name {name:?}: use letters, digits and `_`");
        }
        let reading = args.reading.open(Keys::Required)?;
        let id_prefix = reading.id_prefix().unwrap_or_default().to_string();
        let source = args.source.clone().unwrap_or_else(|| {
            let identity = format!("{url} {system:?} {id_prefix} {:?}", args.credentials.client_id);
            format!("{}-{:06x}", preset.name, xxh3_64(identity.as_bytes()) >> 40)
        });
        check_source(&source)?;
        let own_filter = args.filter.iter().map(|filter| format!("({filter})"));
        let filters: Vec<_> =
            system.as_deref().map(of_system).into_iter().chain(own_filter).collect();
        let PullArgs { resource, key_field, paging, media, photos, .. } = args;
        let stored = format!(
            "{} {url} {filters:?} {resource} {key_field} {timestamp_field} {paging:?} {media:?} \
             {:?}",
            preset.name,
            photos.as_ref().map(ToString::to_string)
        );
        let mapping = args.reading.mapping().map(std::fs::read).transpose()?;
        let hash = |mapping| format!("{:016x}", xxh3_64(format!("{stored} {mapping}").as_bytes()));
        let (sweep_every_ms, key_sweep_every_ms) = sweep_periods_ms(args, &preset);
        let photo_quota = preset.photo_budget.filter(|_| args.budget.is_empty());
        Ok(Settings {
            preset,
            url,
            source,
            id_prefix,
            originating_system: system,
            accepted_system: args.accept_system.clone(),
            filters,
            is_partial: args.filter.is_some(),
            resource: resource.clone(),
            key_field: key_field.clone(),
            timestamp_field: timestamp_field.to_string(),
            paging: paging.or(preset.paging),
            media: media.or(preset.media),
            page_size: args.page_size.map(|size| size as usize),
            budget: limits(&args.budget, Some(preset.budget)).unwrap_or_default(),
            photo_budget: limits(&args.photo_budget, photo_quota),
            overlap_ms: u64::from(args.overlap.unwrap_or(preset.overlap_seconds)) * 1_000,
            poll_every: Duration::from_secs(args.poll_every),
            sweep_every_ms,
            key_sweep_every_ms,
            max_deletes: args.max_deletes,
            response_timeout: Duration::from_secs(args.response_timeout),
            copies_photos: photos.is_some(),
            photo_scope: args.photo_scope,
            tracks_history: args.track_history,
            is_dry_run: args.dry_run,
            parsed_fingerprint: hash(mapping.as_deref().map(canonical).unwrap_or_default()),
            fingerprint: hash(format!("{mapping:?}")),
        })
    }

    /// Returns the name of the consumer group that elects the active process.
    pub(crate) fn group(&self) -> String {
        group_of(&self.source)
    }

    /// Returns the ID of a record's listing, if its key makes a valid one.
    pub(crate) fn id_of(&self, key: &str) -> Option<ListingId> {
        ListingId::try_new(&format!("{}{key}", self.id_prefix)).ok()
    }

    /// Returns the condition of `--originating-system`.
    pub(crate) fn system_filter(&self) -> Option<String> {
        self.originating_system.as_deref().map(of_system)
    }

    /// Returns the URL of the listings.
    pub(crate) fn listings_url(&self) -> String {
        format!("{}/{}", self.url, self.resource)
    }
}

/// Returns the periods of the full sweeps and of the key sweeps.
fn sweep_periods_ms(args: &PullArgs, preset: &Preset) -> (Option<u64>, Option<u64>) {
    let full = (!args.no_sweep).then_some(args.sweep_every.unwrap_or(SWEEP_SECONDS));
    // An operator who sets the period may have to spare the provider's quota, which both kinds use.
    let has_key_sweeps = preset.live_filter.is_none() && args.sweep_every.is_none();
    let keys = args.key_sweep_every.or(has_key_sweeps.then_some(KEY_SWEEP_SECONDS));
    let to_ms = |seconds| u64::from(seconds) * 1_000;
    (full.map(to_ms), keys.map(to_ms))
}

pub(crate) fn group_of(source: &str) -> String {
    format!("pull-{source}")
}

pub(crate) fn check_source(source: &str) -> Result<()> {
    ensure!(
        is_name(&source.replace('-', "_")) && source.len() <= SOURCE_BYTES_MAX,
        "invalid --source {source:?}: use up to {SOURCE_BYTES_MAX} letters, digits, `-` or `_`"
    );
    Ok(())
}

fn of_system(name: &str) -> String {
    format!("{SYSTEM_FIELD} eq {}", quoted(name))
}

/// Returns the limits of a flag, or else those of the preset.
fn limits(flag: &[Limit], preset: Option<&[&str]>) -> Option<Vec<Limit>> {
    if flag.is_empty() {
        let parse = |limit: &&str| limit.parse::<Limit>().expect("a test parses the presets");
        return Some(preset?.iter().map(parse).collect());
    }
    Some(flag.iter().copied().filter(Limit::is_bounded).collect())
}

/// Returns a mapping without its comments, layout and order.
fn canonical(mapping: &[u8]) -> String {
    let parse = || {
        // The TOML parser skips a byte order mark.
        let text = std::str::from_utf8(mapping).ok()?;
        let mut value = serde_json::to_value(text.parse::<toml::Table>().ok()?).ok()?;
        value.sort_all_objects();
        Some(value.to_string())
    };
    // A file in another encoding is compared byte for byte.
    parse().unwrap_or_else(|| format!("{mapping:?}"))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn root(args: &PullArgs, preset: &Preset) -> Result<String> {
    let url = args.url.as_ref().map(|url| url.expose()).or(preset.url);
    let url =
        url.context("pass the root of the provider's API with --url, or choose a --preset")?;
    let url = service_url(url).context("invalid --url")?;
    // Providers often hand out the URL of the metadata or of the listings.
    let url = url.strip_suffix("/$metadata").unwrap_or(&url);
    let url = url.strip_suffix(&format!("/{}", args.resource)).unwrap_or(url);
    ensure!(
        args.preset != PresetName::Bridge || args.dataset.is_some() || args.url.is_some(),
        "Bridge serves one dataset per URL; pass its code with --dataset"
    );
    Ok(match &args.dataset {
        Some(dataset) => {
            let last = format!("/{}", encode(dataset));
            format!("{}{last}", url.strip_suffix(&last).unwrap_or(url))
        }
        None => url.to_string(),
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;

    use super::*;

    /// Returns the settings for the words of a command line.
    pub(crate) fn settings(words: &str) -> Result<Settings> {
        let cli = crate::Cli::try_parse_from(["pull"].into_iter().chain(words.split_whitespace()))?;
        Settings::new(&cli.pull)
    }

    #[test]
    fn every_preset_has_a_url_and_a_budget() {
        for (words, url) in [
            ("--preset mlsgrid --originating-system a", "https://api.mlsgrid.com/v2"),
            ("--preset trestle", "https://api.cotality.com/trestle/odata"),
            ("--preset bridge --dataset a", "https://api.bridgedataoutput.com/api/v2/OData/a"),
            ("--preset bridge --dataset a --url https://mls.example/a", "https://mls.example/a"),
            ("--preset spark", "https://replication.sparkapi.com/Version/3/Reso/OData"),
            ("--url https://mls.example/odata/Property/", "https://mls.example/odata"),
        ] {
            let settings = settings(words).unwrap();
            assert_eq!(settings.url, url);
            assert!(settings.budget.len() >= 2, "{words}");
        }
    }

    #[test]
    fn a_missing_or_unsafe_setting_is_named() {
        for (words, expected) in [
            ("", "--url"),
            ("--preset mlsgrid", "--originating-system"),
            ("--preset bridge", "--dataset"),
            ("--preset spark --source a.b", "--source"),
            ("--preset spark --key-field a'b", "invalid name"),
            ("--url http://mls.example/odata", "https"),
            ("--url https://mls.example/odata?access_token=hunter2", "invalid --url"),
            ("--url https://me:hunter2@mls.example", "invalid --url"),
        ] {
            let error = format!("{:#}", settings(words).unwrap_err());
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn an_explicit_period_limits_key_sweeps_unless_they_have_their_own() {
        for (flags, full, keys) in [
            ("", 86_400_000, Some(3_600_000)),
            ("--sweep-every 86400", 86_400_000, None),
            ("--sweep-every 604800 --key-sweep-every 60", 604_800_000, Some(60_000)),
        ] {
            let found = settings(&format!("--preset spark {flags}")).unwrap();
            assert_eq!((found.sweep_every_ms, found.key_sweep_every_ms), (Some(full), keys));
        }
    }

    #[test]
    fn only_the_content_of_a_mapping_counts() {
        let plain = canonical(b"id_prefix = \"a-\"\nroot = \"/r\"");
        assert_eq!(canonical(b"# Austin\r\nroot='/r'\r\nid_prefix='a-'\r\n"), plain);
        assert_ne!(canonical(b"id_prefix = \"b-\"\nroot = \"/r\""), plain);
    }

    #[test]
    fn different_feeds_get_different_names() {
        let name = |words| settings(words).unwrap().source;
        assert_ne!(name("--url https://a.example"), name("--url https://b.example"));
        assert_ne!(name("--preset trestle --client-id a"), name("--preset trestle --client-id b"));
        assert_eq!(name("--preset spark"), name("--preset spark --filter x --page-size 5"));
    }
}
