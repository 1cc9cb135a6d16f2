//! `platbook backup forget`, and the same steps for `platbook warehouse forget`: finds the backups
//! of an installation, and erases a listing from them.

use anyhow::{Context, bail};
use platbook_program::output;
use platbook_protocol::{ListingId, TimeMs};
use platbook_server::Clock;
use platbook_storage::{Erasure, ErasureError, Forgotten, LISTINGS, Location, check_backup};
use serde::Serialize;

use crate::archive::Archive;
use crate::erase::{Erased, Eraser};
use crate::partition;

/// The flags of `platbook backup forget`.
#[derive(Debug, clap::Args)]
pub(crate) struct ForgetArgs {
    /// ID of the listing. Delete it from the store first; every version until now is erased
    id: String,
    /// Location of the backup
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    from: Location,
}

#[derive(Serialize)]
struct Report<'a> {
    id: &'a str,
    /// The path of the erasure in each of `backups`.
    record: String,
    backups: Vec<String>,
    backup_files: usize,
}

/// The backups from which a listing is to be erased.
#[derive(Debug, Default)]
pub struct Backups {
    /// Each location as it was found, and [resolved](Location::resolved).
    locations: Vec<(Location, Location)>,
}

impl Backups {
    /// Adds a backup, and the other generations if it belongs to `platbook serve`.
    ///
    /// # Errors
    ///
    /// Fails if the location cannot be listed, or has no backup.
    pub async fn add(&mut self, location: &Location) -> anyhow::Result<()> {
        match check_backup(&*location.open()?).await {
            Ok(()) => self.insert(location.clone())?,
            Err(ErasureError::NoBackup) if !location.in_generations(LISTINGS).await?.is_empty() => {
            }
            Err(error) => return Err(error.into()),
        }
        self.add_generations(location).await
    }

    /// Adds the backup of every generation, if `location` belongs to `platbook serve`.
    ///
    /// # Errors
    ///
    /// Fails if the generations cannot be listed.
    pub async fn add_generations(&mut self, location: &Location) -> anyhow::Result<()> {
        location.in_generations(LISTINGS).await?.into_iter().try_for_each(|one| self.insert(one))
    }

    fn insert(&mut self, location: Location) -> anyhow::Result<()> {
        let resolved = location.resolved()?;
        if self.locations.iter().all(|(_, known)| *known != resolved) {
            self.locations.push((location, resolved));
        }
        Ok(())
    }

    /// Returns the locations as text.
    pub fn names(&self) -> Vec<String> {
        self.locations.iter().map(|(location, _)| location.to_string()).collect()
    }

    /// Saves the record in each backup, and erases every listing that its records cover. A failure
    /// does not keep the other files from being erased.
    pub async fn erase(&self, erasure: &Erasure) -> Erased {
        let mut all = Erased::default();
        for (location, _) in &self.locations {
            let erased = erase(location, erasure).await;
            let Erased { files, is_versioned, failures } = erased
                .unwrap_or_else(|error| Erased { failures: vec![error], ..Erased::default() });
            if is_versioned {
                tracing::warn!(
                    %location,
                    "the bucket has versioning, so it keeps the listing until the noncurrent \
                     versions of its files expire"
                );
            }
            all.files += files;
            all.is_versioned |= is_versioned;
            let named = |error: anyhow::Error| error.context(format!("the backup {location}"));
            all.failures.extend(failures.into_iter().map(named));
        }
        all
    }

    /// Returns the latest restorable time.
    async fn until(&self) -> anyhow::Result<TimeMs> {
        let mut newest = TimeMs(0);
        for (location, _) in &self.locations {
            let catalog = partition::catalog(&Archive::new(location.open()?)).await?;
            let series = catalog.values().flat_map(|series| series.values());
            newest = series.filter_map(|series| series.until()).fold(newest, TimeMs::max);
        }
        Ok(newest)
    }
}

async fn erase(location: &Location, erasure: &Erasure) -> anyhow::Result<Erased> {
    let storage = location.open()?;
    erasure.save(&*storage).await?;
    tracing::info!(%location, "erasing the listing from the backup, which reads all its files");
    let mut erased = Eraser::open(Archive::new(storage.clone())).await?.erase_all().await?;
    erased.failures.extend(location.remove_partial_files().await.err().map(Into::into));
    // The eraser passes over a damaged record, whose listing therefore stays.
    erased.failures.extend(Forgotten::default().load(&*storage).await.err().map(Into::into));
    Ok(erased)
}

/// Fails if there are copies that may still have the listing, and names them.
///
/// # Errors
///
/// Returns the first few of `failures` as one error.
pub fn check_reached(failures: &[anyhow::Error]) -> anyhow::Result<()> {
    const SHOWN_MAX: usize = 10;
    if failures.is_empty() {
        return Ok(());
    }
    let shown = failures.iter().take(SHOWN_MAX).map(|error| format!("{error:#}"));
    let others = failures.len().saturating_sub(SHOWN_MAX);
    let others = (others > 0).then(|| format!("and {others} more"));
    bail!(
        "the listing may remain in these copies; it was erased from the others, and the command \
         can be repeated:\n  {}",
        Vec::from_iter(shown.chain(others)).join("\n  ")
    )
}

/// Erases the listing from the backup.
pub(crate) async fn run(args: ForgetArgs) -> anyhow::Result<()> {
    let id = ListingId::try_new(&args.id).context("invalid listing ID")?;
    let mut backups = Backups::default();
    backups.add(&args.from).await.with_context(|| format!("cannot use {}", args.from))?;
    // If this host's clock is behind, the record must still cover all that is backed up.
    let until = Clock::system().wall().max(backups.until().await?);
    let erasure = Erasure::new(id.as_str(), until.0);
    let erased = backups.erase(&erasure).await;
    check_reached(&erased.failures)?;
    tracing::warn!("only the backup of the listings was changed; see `platbook warehouse forget`");
    let report = Report {
        id: &args.id,
        record: erasure.path(),
        backups: backups.names(),
        backup_files: erased.files,
    };
    output::line(&serde_json::to_string(&report)?)
}
