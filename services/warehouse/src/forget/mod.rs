//! `platbook warehouse forget`: erases a listing from every copy that the installation manages.
//!
//! The copies are the quarantine of the [`store`], the [`tables`], the backups and, with `platbook
//! serve`, the tables and backups of all other generations. A copy that cannot be changed does not
//! keep the others from being erased, but is named in the error. Every step can be repeated.
//!
//! In each location, an [`Erasure`] is recorded first. It keeps the erased versions from returning
//! through a restore, a repeated read of the change stream, an import or a later message.

mod store;
mod tables;

use anyhow::{Context, bail};
use platbook_backup::forget::{Backups, check_reached};
use platbook_client::{ClientFlags, ListingId};
use platbook_program::output;
use platbook_storage::{Erasure, HISTORY, Location};
use serde::Serialize;

use self::store::Store;

/// The copies that go by themselves, and those that the installation does not manage.
const NOT_REACHED: [&str; 7] = [
    "the store's log, for up to a week; its database files and indexes, until they are compacted",
    "the tables' replaced files and the console's cache, for up to eight days",
    "the delivery log of the alerts service, for up to 33 days; sent emails; users' own notes",
    "the Kafka topic, until the broker compacts it",
    "your own copies of the tables and backups",
    "exports, undo files and the provider's queue",
    "your own consumers of the change stream",
];
const NO_BACKUP: &str =
    "any backup, because none is configured here: pass --backup, or run `platbook backup forget`";
const NO_STORE: &str = "the store and its quarantine, which this command cannot ask: run \
    `platbook explain` as the administrator";
const VERSIONED: &str =
    "the noncurrent versions of the backup's files, until the bucket expires them";

/// Arguments of `platbook warehouse forget`.
#[derive(Debug, clap::Args)]
pub struct ForgetArgs {
    /// Id of the listing. Delete it from the store first, and wait until `verify` passes
    id: String,
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Location of a backup to erase the listing from; repeatable
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    backup: Vec<Location>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Default, Serialize)]
struct Report<'a> {
    files: usize,
    id: &'a str,
    rows: usize,
    /// The path of the erasure, in the warehouse and in each of `backups`.
    record: String,
    backups: Vec<String>,
    backup_files: usize,
    /// The tables of the other generations.
    histories: Vec<String>,
    quarantined: usize,
    not_reached: Vec<&'static str>,
}

/// Erases the listing, and prints a report.
///
/// # Errors
///
/// Fails without erasing anything if the store still has the listing or the tables are unusable.
/// Otherwise it fails at the end if a copy remains.
pub async fn run(args: ForgetArgs) -> anyhow::Result<()> {
    let id = ListingId::try_new(&args.id).context("invalid listing ID")?;
    let header = tables::open(args.at.open()?).await?;
    let Copies { backups, histories, mut failures } = Copies::find(&args).await?;
    let mut report = Report { id: &args.id, backups: backups.names(), ..Report::default() };
    if report.backups.is_empty() && args.backup.is_empty() {
        report.not_reached.push(NO_BACKUP);
    }
    match store::clear(&args.client, &id).await {
        Ok(Store::Live) => bail!("nothing was erased: the store still has {id}; delete it first"),
        Ok(Store::Cleared(messages)) => report.quarantined = messages,
        Ok(Store::Unknown) => report.not_reached.push(NO_STORE),
        Err(error) => failures.push(error.context("the store's quarantine")),
    }

    let erasure = Erasure::new(&args.id, header.clock().wall().0);
    let erasure = tables::record(&header, erasure).await?;
    report.record = erasure.path();
    let in_tables = |location: &Location| format!("the tables in {location}");
    match tables::erase(header, &args.id).await {
        Ok(removed) => (report.files, report.rows) = (removed.files, removed.rows),
        Err(error) => failures.push(error.context(in_tables(&args.at))),
    }
    let leftovers = tables::erase_leftovers(&args.at, &args.id).await;
    failures.extend(leftovers.context(in_tables(&args.at)).err());
    let erased = backups.erase(&erasure).await;
    report.backup_files = erased.files;
    failures.extend(erased.failures);
    for location in &histories {
        let erased = Box::pin(tables::erase_generation(location, &erasure)).await;
        failures.extend(erased.context(in_tables(location)).err());
        report.histories.push(location.to_string());
    }

    for copy in &report.not_reached {
        tracing::warn!("not reached: {copy}");
    }
    check_reached(&failures)?;
    if report.rows == 0 {
        tracing::warn!(id = args.id, "the tables have no rows of this listing");
    }
    report.not_reached.extend(erased.is_versioned.then_some(VERSIONED));
    report.not_reached.extend(NOT_REACHED);
    output::line(&serde_json::to_string(&report)?)
}

/// The copies beside the tables of `--warehouse`.
#[derive(Default)]
struct Copies {
    backups: Backups,
    /// The tables of the other generations.
    histories: Vec<Location>,
    /// The locations that could not be searched.
    failures: Vec<anyhow::Error>,
}

impl Copies {
    async fn find(args: &ForgetArgs) -> anyhow::Result<Copies> {
        let own = args.at.resolved()?;
        let mut copies = Copies::default();
        for location in &args.backup {
            let added = async {
                copies.backups.add(location).await?;
                copies.add_histories(location, &own).await
            };
            let added = added.await.with_context(|| {
                format!("the backup {location}, which `platbook backup forget` reaches on its host")
            });
            copies.failures.extend(added.err());
        }
        let added = async {
            copies.backups.add_generations(&own).await?;
            copies.add_histories(&own, &own).await
        };
        let added = added.await.with_context(|| format!("the generations beside {own}"));
        copies.failures.extend(added.err());
        Ok(copies)
    }

    async fn add_histories(&mut self, location: &Location, own: &Location) -> anyhow::Result<()> {
        for history in location.in_generations(HISTORY).await? {
            let history = history.resolved()?;
            if history != *own && !self.histories.contains(&history) {
                self.histories.push(history);
            }
        }
        Ok(())
    }
}
