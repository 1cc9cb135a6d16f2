//! The flags of `platbook pull`.

use platbook_client::ClientFlags;
use platbook_http::SecretUrl;
use platbook_program::max_deletes::MaxDeletes;
use platbook_runtime::listen::{ListenDefaults, ProbeArgs};
use platbook_source::SourceArgs;
use platbook_storage::Location;

use crate::budget::Limit;
use crate::cursor::Paging;
use crate::photos::Scope;
use crate::preset::{Media, PresetName};
use crate::provider::CredentialArgs;
use crate::retire::Retirement;

#[derive(Debug, clap::Args)]
pub(crate) struct PullArgs {
    /// Provider, which sets the defaults for the URL, paging, limits and deletions
    #[arg(long, value_enum, env = "PLATBOOK_PULL_PRESET", default_value_t = PresetName::Reso)]
    pub(crate) preset: PresetName,
    /// Root of the OData service, such as `https://api.example.com/odata` [default: the preset's]
    #[arg(long, value_name = "URL", env = "PLATBOOK_PULL_URL")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    pub(crate) url: Option<SecretUrl>,
    /// Name of the source, under which its position is stored and its listings are marked; the
    /// default also depends on --client-id
    /// [default: derived from the URL, --originating-system and the ID prefix]
    #[arg(long, value_name = "NAME", env = "PLATBOOK_PULL_SOURCE")]
    pub(crate) source: Option<String>,
    /// Copy only the listings with this OriginatingSystemName; MLS Grid requires it
    #[arg(long, value_name = "NAME", env = "PLATBOOK_PULL_ORIGINATING_SYSTEM")]
    pub(crate) originating_system: Option<String>,
    /// Let new credentials replace the source's feed with one that has this OriginatingSystemName
    #[arg(long, value_name = "NAME")]
    pub(crate) accept_system: Option<String>,
    /// Code of the dataset, for Bridge
    #[arg(long, value_name = "CODE", env = "PLATBOOK_PULL_DATASET")]
    pub(crate) dataset: Option<String>,
    /// Copy only the listings that match this OData expression, such as "City eq 'Austin'"
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
    /// Budget of requests or bytes, such as `2/s,7200/h,4GB/h`. It replaces the preset's; `none`
    /// removes it. All sources with the same credentials count against it
    #[arg(long, value_name = "N/PERIOD", env = "PLATBOOK_PULL_BUDGET", value_delimiter = ',')]
    pub(crate) budget: Vec<Limit>,
    /// Seconds between polls
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) poll_every: u64,
    /// Seconds for which a change may be invisible at the provider; polls reach back this far
    /// [default: 300, or 1200 for Spark]
    #[arg(long, value_name = "SECONDS")]
    pub(crate) overlap: Option<u32>,
    /// Seconds between sweeps, which compare all keys to find deleted and missed listings. With 0,
    /// every poll is followed by one. Setting this turns off the default of --key-sweep-every
    /// [default: 86400]
    #[arg(long, value_name = "SECONDS")]
    pub(crate) sweep_every: Option<u32>,
    /// Seconds between the cheaper sweeps that only find deleted listings [default: 3600, or none
    /// for MLS Grid, which announces deletions]
    #[arg(long, value_name = "SECONDS")]
    pub(crate) key_sweep_every: Option<u32>,
    /// Never compare all keys
    #[arg(long)]
    pub(crate) no_sweep: bool,
    /// Maximum number of listings that a sweep deletes, or a percentage such as `20%` [default:
    /// 5%; in a small source, 20% but at most 100]
    #[arg(long, value_name = "N")]
    pub(crate) max_deletes: Option<MaxDeletes>,
    /// Keep the price cuts and returns to the market that polls reveal, in the field
    /// `@platbook.history` of each listing that does not state them
    #[arg(long)]
    pub(crate) track_history: bool,
    /// How listings get their Media records [default: the preset's, or detected]
    #[arg(long, value_enum)]
    pub(crate) media: Option<Media>,
    /// Copy the photos to this place, from which `platbook console --photos` serves them
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_PHOTOS")]
    pub(crate) photos: Option<Location>,
    /// Which photos to copy
    #[arg(long, value_enum, default_value_t = Scope::All)]
    pub(crate) photo_scope: Scope,
    /// Separate budget for downloads, which otherwise count against --budget [default: the
    /// preset's, unless --budget is set]
    #[arg(long, value_name = "N/PERIOD", value_delimiter = ',')]
    pub(crate) photo_budget: Vec<Limit>,
    /// How to get the next page [default: the preset's, or detected]
    #[arg(long, value_enum)]
    pub(crate) paging: Option<Paging>,
    /// Records per request [default: the preset's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) page_size: Option<u32>,
    /// Name of the resource that has the listings
    #[arg(long, value_name = "NAME", default_value = "Property")]
    pub(crate) resource: String,
    /// Field that identifies a record
    #[arg(long, value_name = "NAME", default_value = "ListingKey")]
    pub(crate) key_field: String,
    /// Field that says when a record changed [default: the preset's]
    #[arg(long, value_name = "NAME")]
    pub(crate) timestamp_field: Option<String>,
    /// Seconds that the provider may take for one response
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub(crate) response_timeout: u64,
    /// Name of this process among those of the source. With a fixed name, a restarted process
    /// continues without waiting for its old session to expire [default: random]
    #[arg(long, value_name = "NAME", env = "PLATBOOK_PULL_MEMBER")]
    pub(crate) member: Option<String>,
    /// If the cluster is empty, start only once the backup and the warehouse at these URLs are
    /// ready, which they are not while they hold the data of a lost cluster
    #[arg(long, value_name = "URL,URL", env = "PLATBOOK_WAIT_FOR", value_delimiter = ',')]
    #[arg(hide_env_values = true, hide_default_value = true)]
    pub(crate) wait_for: Vec<SecretUrl>,
    /// Exit after one poll, and after the sweep and the photos that are due
    #[arg(long)]
    pub(crate) until_now: bool,
    /// Report what --until-now or --retire would do, and change no listing, photo or position
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Forget a stopped source, and keep or delete its listings
    #[arg(long, value_enum, value_name = "LISTINGS")]
    pub(crate) retire: Option<Retirement>,
    #[command(flatten)]
    pub(crate) reading: SourceArgs,
    #[command(flatten)]
    pub(crate) probes: ProbeArgs<Defaults>,
    #[command(flatten)]
    pub(crate) client: ClientFlags,
}

#[derive(Debug)]
pub(crate) struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8089";
    const LISTEN_ENV: &'static str = "PLATBOOK_PULL_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_PULL_INSECURE";
}
