//! The flags and startup of `platbook alerts`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use lettre::message::Mailbox;
use platbook_client::ClientFlags;
use platbook_http::SecretUrl;
use platbook_listing::warnings;
use platbook_runtime::listen::{ListenArgs, ListenDefaults, Listener, ServiceStatus};
use platbook_runtime::{Monitor, Remote, Restorable};
use platbook_server::last_error::LastError;
use platbook_server::metrics::{Counter, Gauge, Page};
use platbook_server::{Clock, Limits, WithStatus};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::app::App;
use crate::backend::Database;
use crate::backup::schedule::{self, ScheduleArgs};
use crate::comps::Comps;
use crate::database::POSITION;
use crate::database::outbox::LOG_DAYS;
use crate::deliver::bounce::Denials;
use crate::deliver::metrics::DeliveryMetrics;
use crate::deliver::pacer::Pacer;
use crate::deliver::{Relay, RelayParser, Transport, send};
use crate::embedded::{self, DATABASE_FILE, Embedded, MIGRATED, State};
use crate::matching::{digest, evaluate};
use crate::model::transition::WAIT_SECONDS_MAX;
use crate::postgres::{self, Postgres};
use crate::render::compose::{Composer, templates};
use crate::render::enqueue;
use crate::stream::{member, sink};
use crate::{api, leader};

const BOUNCE_SECRET_BYTES_MIN: usize = 16;
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The disclaimer is stored with every email in the delivery log.
const DISCLAIMER_CHARS_MAX: usize = 4_000;
const SIGN_IN_CONNECTIONS: usize = 32;
/// The default of `--wait`, which leaves room to email a price cut within ten seconds.
const WAIT_SECONDS: u64 = 2;
/// Its default after a deletion, because some feeds replace a listing by deleting it first.
const DELETION_WAIT_SECONDS: u64 = 60;

#[derive(Debug)]
struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8082";
    const LISTEN_ENV: &'static str = "PLATBOOK_ALERTS_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_ALERTS_INSECURE";
}

/// The flags of the alerts service.
#[derive(Debug, clap::Args)]
pub struct ServeArgs {
    /// Directory for saved searches and unsent emails; created if missing
    #[arg(long, value_name = "DIR", env = "PLATBOOK_ALERTS_DATA")]
    #[arg(default_value = "platbook-alerts")]
    data: PathBuf,
    /// PostgreSQL database to use instead of --data, which any number of replicas can share:
    /// postgres://USER:PASSWORD@HOST/DATABASE
    #[arg(long, value_name = "URL", env = "PLATBOOK_DATABASE")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    database: Option<SecretUrl>,
    /// Maximum number of connections to --database, in addition to one for leader election
    #[arg(long, value_name = "N", env = "PLATBOOK_DATABASE_CONNECTIONS", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(2..=1_024))]
    database_connections: u16,
    /// How long the delivery log in --database keeps the text of an email
    #[arg(long, value_name = "DAYS", env = "PLATBOOK_ALERTS_LOG_TEXT_DAYS")]
    #[arg(default_value_t = LOG_DAYS)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(LOG_DAYS)))]
    log_text_days: u8,
    /// Email relay: smtps://USER:PASSWORD@HOST, smtp://HOST:PORT (STARTTLS unless the host is
    /// loopback) or maildir:PATH [default without --database: the maildir `mailbox` in --data]
    #[arg(long, value_name = "URL", env = "PLATBOOK_SMTP", value_parser = RelayParser)]
    #[arg(hide_env_values = true, hide_default_value = true)]
    smtp: Option<Relay>,
    /// Time limit for one attempt to deliver an email
    #[arg(long, value_name = "SECONDS", env = "PLATBOOK_SMTP_TIMEOUT", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    smtp_timeout: u64,
    /// Maximum number of emails that this process sends concurrently
    #[arg(long, value_name = "N", env = "PLATBOOK_SMTP_CONNECTIONS", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1_024))]
    smtp_connections: u16,
    /// Maximum number of emails per second from this process [default: no limit until the relay
    /// throttles]
    #[arg(long, value_name = "N", env = "PLATBOOK_SMTP_RATE")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    smtp_rate: Option<u32>,
    /// Accept bounces at /b/SECRET without credentials, for an Amazon SNS subscription
    #[arg(long, value_name = "SECRET", env = "PLATBOOK_ALERTS_BOUNCE_SECRET")]
    #[arg(hide_env_values = true, hide_default_value = true, value_parser = hash)]
    bounce_secret: Option<(blake3::Hash, usize)>,
    /// Sender address of the emails
    #[arg(long, value_name = "ADDRESS", env = "PLATBOOK_ALERTS_FROM")]
    #[arg(default_value = "Platbook <platbook@localhost>")]
    from: Mailbox,
    /// Sender address of sign-in links and confirmations [default: that of --from]
    #[arg(long, value_name = "ADDRESS", env = "PLATBOOK_ALERTS_ACCOUNT_FROM")]
    account_from: Option<Mailbox>,
    /// Base URL of unsubscribe and confirmation links [default: the --listen address]
    #[arg(long, value_name = "URL", env = "PLATBOOK_ALERTS_PUBLIC_URL")]
    public_url: Option<String>,
    /// URL template for links to listings; `{id}` is replaced with the listing ID
    #[arg(long, value_name = "URL", env = "PLATBOOK_LISTING_PAGE")]
    listing_page: Option<String>,
    /// Show the provider's photos in emails, if the feed's licence permits linking to them
    #[arg(long, env = "PLATBOOK_ALERTS_PICTURES")]
    pictures: bool,
    /// Notice below the listings of every alert, such as the one that the feed's licence requires
    #[arg(long, value_name = "TEXT", env = "PLATBOOK_DISCLAIMER")]
    disclaimer: Option<String>,
    /// Require recipients to confirm their address (double opt-in)
    #[arg(long, env = "PLATBOOK_ALERTS_CONFIRM")]
    confirm: bool,
    /// Combine the changes to a listing within this period into one alert [default: 2, and 60 after
    /// a deletion]
    #[arg(long, value_name = "SECONDS", env = "PLATBOOK_ALERTS_WAIT")]
    #[arg(value_parser = clap::value_parser!(u64).range(0..=WAIT_SECONDS_MAX))]
    wait: Option<u64>,
    /// URL of the comps service; enables the `opportunity` event
    #[arg(long, value_name = "URL", env = "PLATBOOK_COMPS", hide_env_values = true)]
    comps: Option<SecretUrl>,
    #[command(flatten)]
    backups: ScheduleArgs,
    #[command(flatten)]
    listen: ListenArgs<Defaults>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Returns the hash and the length of a secret. It cannot fail, because clap would quote the value.
fn hash(secret: &str) -> Result<(blake3::Hash, usize), std::convert::Infallible> {
    Ok((blake3::hash(secret.as_bytes()), secret.len()))
}

/// Runs the service until `stop` is cancelled.
///
/// # Errors
///
/// Returns an error if the configuration is invalid or the embedded database fails. An unavailable
/// store, relay or PostgreSQL server is retried instead.
pub async fn run(args: ServeArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let listener = args.listen.bind(&args.client, Limits::default()).await?;
    let Some(app) = stop.run_until_cancelled(open(args, &listener)).await else {
        return Ok(());
    };
    let app = Arc::new(app?);
    app.count_searches().await;
    let address = listener.server.address();
    info!(%address, searches = app.active_searches.get(), "alerts service is listening");
    let probes = listener.probes(app.monitor.clone(), app.clone());
    let service = WithStatus::new(probes, api::routes(app.clone()));
    let stop = stop.child_token();
    let _guard = stop.clone().drop_guard();
    let mut tasks = JoinSet::new();
    tasks.spawn(leader::run(app.clone(), stop.clone()));
    tasks.spawn(leader::until(stop.clone(), enqueue::run(app.clone())));
    tasks.spawn(member::run(app.clone(), stop.clone()));
    tasks.spawn(leader::until(stop.clone(), evaluate::run(app.clone(), stop.clone())));
    tasks.spawn(leader::until(stop.clone(), digest::run(app.clone())));
    tasks.spawn(send::run(app, stop.clone()));
    let serving = listener.server.needs(api::needs).serve(service, stop.clone());
    tokio::join!(serving, leader::join_all(tasks, &stop)).1
}

async fn open_file(data: &Path, backups: &ScheduleArgs) -> anyhow::Result<Database> {
    std::fs::create_dir_all(data)
        .with_context(|| format!("cannot create the data directory {}", data.display()))?;
    let path = data.join(DATABASE_FILE);
    let exists = std::fs::metadata(&path).is_ok_and(|file| file.len() > 0);
    backups.prepare(exists, &format!("{} is missing", path.display()), "--data").await?;
    if !exists {
        warn!(
            path = %path.display(),
            "creating an empty database; to recover saved searches, stop the service and run \
             `platbook alerts restore --from BACKUP --data {}`",
            data.display()
        );
    }
    let state = State::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    ensure!(
        state.read(|read| embedded::metadata::<bool>(read, MIGRATED)).await?.is_none(),
        "{} was migrated to PostgreSQL and is out of date; start the service with --database",
        path.display()
    );
    Ok(Database::Embedded(Embedded::new(state)))
}

/// Connects to PostgreSQL, and waits for it if it is down.
async fn open_postgres(args: &ServeArgs, url: &SecretUrl) -> anyhow::Result<Database> {
    let database = Postgres::new(url, args.database_connections.into())?;
    let check = || async {
        database.prepare().await?;
        anyhow::Ok((database.has_users().await?, database.metadata_json(POSITION).await?))
    };
    let (has_users, position) = loop {
        match check().await {
            Err(error) if postgres::is_outage(&error) => {
                warn!(error = format!("{error:#}"), "waiting for the database");
                tokio::time::sleep(CONNECT_RETRY_DELAY).await;
            }
            result => break result.context("cannot use --database")?,
        }
    };
    let has_data = has_users || position.is_some();
    args.backups.prepare(has_data, "the database is empty", "--database").await?;
    if !has_users && args.data.join(DATABASE_FILE).exists() {
        warn!(
            "the database has no users; to move those in --data, stop the service and run \
             `platbook alerts migrate --data {} --database URL`",
            args.data.display()
        );
    }
    Ok(Database::Postgres(database))
}

/// Checks the limits that clap would report by quoting the whole value.
fn check_lengths(args: &ServeArgs) -> anyhow::Result<()> {
    ensure!(
        args.bounce_secret.is_none_or(|(_, bytes)| bytes >= BOUNCE_SECRET_BYTES_MIN),
        "--bounce-secret must have at least {BOUNCE_SECRET_BYTES_MIN} characters"
    );
    ensure!(
        args.disclaimer.as_ref().is_none_or(|text| text.chars().count() <= DISCLAIMER_CHARS_MAX),
        "--disclaimer can have at most {DISCLAIMER_CHARS_MAX} characters; link to a longer text"
    );
    Ok(())
}

async fn open_database(args: &ServeArgs) -> anyhow::Result<Database> {
    let Some(url) = &args.database else { return open_file(&args.data, &args.backups).await };
    let database = open_postgres(args, url).await?;
    ensure!(
        args.smtp.is_some(),
        "--database requires --smtp; otherwise this replica would take a share of the emails and \
         write them to its local mailbox"
    );
    Ok(database)
}

/// Opens the database and creates the clients for the store, the relay and the comps service.
async fn open(args: ServeArgs, listener: &Listener) -> anyhow::Result<App> {
    let listen_url = &listener.url;
    check_lengths(&args)?;
    let database = open_database(&args).await?;
    let comps = args.comps.map(|url| Remote::new(&url, &args.client));
    let comps = comps.transpose().context("invalid --comps")?;
    if args.smtp.is_some() && args.public_url.is_none() {
        tracing::warn!(
            "unsubscribe links point to {listen_url}; set --public-url to an address that \
             recipients can reach"
        );
    }
    let relay = args.smtp.unwrap_or_else(|| Relay::Maildir(args.data.join("mailbox")));
    let public_url = args.public_url.as_deref().unwrap_or(listen_url);
    let clock = Clock::system();
    Ok(App {
        database,
        database_errors: Counter::default(),
        is_disconnected: Gauge::default(),
        is_leader: Gauge::default(),
        assignment: watch::Sender::default(),
        shards: Gauge::default(),
        resolved: watch::Sender::default(),
        evaluated: Counter::default(),
        log_text_days: args.log_text_days,
        pacer: Pacer::new(args.smtp_rate),
        smtp_connections: args.smtp_connections.into(),
        bounce_secret: args.bounce_secret.map(|(hash, _)| hash),
        denials: Denials::default(),
        client: args.client.connect()?,
        monitor: Monitor::new("alerts", clock.clone(), sink::COMMIT_INTERVAL),
        comps: comps.map(|remote| Comps::new(remote, clock.clone())),
        clock,
        composer: Composer {
            account_from: args.account_from.unwrap_or_else(|| args.from.clone()),
            from: args.from,
            public_url: public_url.trim_end_matches('/').to_string(),
            listing_page: args.listing_page,
            with_pictures: args.pictures,
            disclaimer: args.disclaimer.unwrap_or_default(),
            templates: templates()?,
        },
        transport: Transport::open(&relay, Duration::from_secs(args.smtp_timeout)).await?,
        wait_ms: args.wait.unwrap_or(WAIT_SECONDS) * 1_000,
        deletion_wait_ms: args.wait.unwrap_or(DELETION_WAIT_SECONDS) * 1_000,
        hold: Default::default(),
        must_confirm: args.confirm,
        delivery: DeliveryMetrics::default(),
        has_position: watch::Sender::new(false),
        active_searches: Gauge::default(),
        baseline_complete: Gauge::default(),
        has_comps_cursor: watch::Sender::new(false),
        security: listener.security.clone(),
        withdrawals: args.backups.recorder()?,
        backups: args.backups,
        sign_in_connections: Arc::new(Semaphore::new(SIGN_IN_CONNECTIONS)),
        home_lookups: Arc::new(Semaphore::new(crate::homes::LOOKUPS_MAX)),
        last_backup: Gauge::default(),
        backup_failures: Counter::default(),
        backup_error: LastError::default(),
        restorable: watch::Sender::new(Restorable::Unconfirmed(None)),
    })
}

impl ServiceStatus for App {
    /// The API and the unsubscribe links stay available while the store or the relay is down.
    fn unready(&self, _: &Monitor) -> Option<String> {
        if self.is_disconnected.get() == 1 {
            return Some("cannot reach the database; see the log for the cause".to_string());
        }
        (!*self.has_position.borrow()).then(|| "not yet connected to the store".to_string())
    }

    fn write_metrics(&self, page: &mut Page) {
        page.put("platbook_alerts_searches", &self.active_searches);
        page.put("platbook_alerts_leader", &self.is_leader);
        page.put("platbook_alerts_shards", &self.shards);
        page.put("platbook_alerts_evaluated_total", &self.evaluated);
        page.put("platbook_alerts_database_errors_total", &self.database_errors);
        page.put("platbook_alerts_send_rate_limit", self.pacer.limit().unwrap_or(0.0));
        page.put("platbook_alerts_lag_seconds", self.monitor.lag().as_secs_f64());
        page.put("platbook_alerts_gaps_total", self.monitor.gaps());
        page.put("platbook_alerts_baseline_complete", &self.baseline_complete);
        page.put("platbook_alerts_last_backup_timestamp_seconds", &self.last_backup);
        page.put("platbook_alerts_backup_failures_total", &self.backup_failures);
        // Only the leader makes backups, so the error of a former leader is out of date.
        if self.is_leader.get() == 0 {
            self.backup_error.clear();
        }
        self.backup_error.write(page, "platbook_alerts_backup_failing");
        schedule::write_metrics(self, page);
        let comps_errors = self.comps.as_ref().map_or(0, |comps| comps.errors.get());
        page.put("platbook_alerts_comps_errors_total", comps_errors);
        page.help(warnings::METRIC, warnings::HELP);
        for (field, count) in warnings::counts() {
            page.put_labelled(warnings::METRIC, &[("field", field)], count);
        }
        self.delivery.write(page, self.clock.wall().0);
    }
}
