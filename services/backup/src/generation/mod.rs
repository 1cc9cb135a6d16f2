//! The single backup location of `platbook serve`, which runs these hidden subcommands.
//!
//! ```text
//! generation-1/state           who writes here, and whether it replaces the earlier generations
//! generation-1/configuration   settings and secrets, encrypted
//! generation-1/listings/       written by the backup service
//! generation-1/users/          written by the alerts service
//! generation-1/history/        the warehouse's tables
//! ```
//!
//! A generation has one writer for ever, apart from `forget`. A restore only reads it and continues
//! in a new one, so neither a failed restore nor a lost server that returns can damage a backup.
//!
//! [`choice`] decides which generation to use, [`mirror`] fills a new one, and [`configuration`]
//! keeps the file that [`sealing`] encrypts.

mod choice;
pub(crate) mod configuration;
mod mirror;
mod sealing;

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use futures_util::TryStreamExt;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use platbook_program::output;
use platbook_storage::{GENERATION_PREFIX as PREFIX, HISTORY, LISTINGS, Location, is_outage};
use serde_json::json;

use self::choice::{Generation, State};
use self::configuration::Plan;
use crate::archive::{Archive, Series, shown};
use crate::partition;

const STATE: &str = "state";
const FORMAT: u32 = 1;
/// The parts that a new generation takes over. The listings get a new snapshot instead.
const COPIED: [&str; 2] = [HISTORY, "users"];

type Store = Arc<dyn ObjectStore>;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Step {
    /// Claim a generation, fill it from the previous one, and print its name
    Begin(BeginArgs),
    /// Store the configuration, and let the generation replace the earlier ones
    Finish {
        /// File that describes the configuration
        plan: PathBuf,
    },
    /// Print the generation to restore, with its configuration
    Find(FindArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct BeginArgs {
    /// Location of all generations
    location: Location,
    /// ID of the server's data directory
    server: String,
    /// Number of generations that the server has had
    ordinal: u32,
    /// Generation to take the history and users' data from
    #[arg(long)]
    previous: Option<Location>,
    /// Parts of the previous generation to leave behind
    #[arg(long)]
    without: Vec<String>,
    /// Directory to take the history from, if there is no previous generation
    #[arg(long)]
    tables: Option<Location>,
    /// Accept the generations of other servers, because this one is restored from them
    #[arg(long)]
    successor: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct FindArgs {
    /// Location of all generations
    location: Location,
    /// Generation to use instead of the newest
    number: Option<u32>,
    /// Key that decrypts the configuration, which is otherwise omitted
    #[arg(long, env = "PLATBOOK_GENERATION_KEY", hide_env_values = true)]
    generation_key: Option<String>,
}

pub(crate) async fn run(step: Step) -> Result<()> {
    match step {
        Step::Begin(args) => {
            let (number, ordinal) = begin(&args).await?;
            output::line(&json!({"number": number, "ordinal": ordinal}).to_string())
        }
        Step::Finish { plan } => finish(&Plan::read(&plan)?).await,
        Step::Find(args) => find(&args).await,
    }
}

fn below(store: &Store, name: &str) -> Store {
    Arc::new(PrefixStore::new(store.clone(), name))
}

async fn has_files(store: &Store) -> Result<bool> {
    Ok(store.list(None).try_next().await?.is_some())
}

/// Reads a small file. Returns `None` if it is missing or too large to be ours.
async fn read(store: &Store, name: &str) -> Result<Option<bytes::Bytes>> {
    match store.get(&name.into()).await {
        Ok(file) if file.meta.size > configuration::SEALED_BYTES_MAX => Ok(None),
        Ok(file) => Ok(Some(file.bytes().await?)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn read_state(generation: &Store) -> Result<Option<State>> {
    let bytes = read(generation, STATE).await?.unwrap_or_default();
    let state: Option<State> = serde_json::from_slice(&bytes).ok();
    let format = state.as_ref().map_or(FORMAT, |state| state.format);
    ensure!(format <= FORMAT, "backup format {format} is newer than {FORMAT}; upgrade Platbook");
    Ok(state)
}

/// Describes the generations of a location, oldest first.
async fn survey(root: &Store) -> Result<Vec<Generation>> {
    let mut found = Vec::new();
    for name in root.list_with_delimiter(None).await?.common_prefixes {
        let number = name.as_ref().strip_prefix(PREFIX).and_then(|number| number.parse().ok());
        let Some(number) = number else { continue };
        let store = below(root, name.as_ref());
        // A crash can leave a directory without its first file.
        if !has_files(&store).await? {
            continue;
        }
        let catalog = partition::catalog(&Archive::new(below(&store, LISTINGS))).await?;
        let series = || catalog.values().flat_map(|series| series.values());
        found.push(Generation {
            number,
            state: read_state(&store).await?,
            has_data: !catalog.is_empty() || has_files(&below(&store, "users")).await?,
            from: series().filter_map(Series::from).min(),
            until: series().filter_map(Series::until).max(),
        });
    }
    found.sort_by_key(|generation| generation.number);
    Ok(found)
}

/// Returns the number and the ordinal of the generation that the server writes from now on.
async fn begin(args: &BeginArgs) -> Result<(u32, u32)> {
    let BeginArgs { location, server, ordinal, .. } = args;
    let root = location.open_or_create().await?;
    let all = survey(&root).await?;
    let mut sources = Vec::new();
    if let Some(previous) = &args.previous {
        let store = match open_existing(previous).await {
            Ok(store) => store,
            Err(error) if is_outage(error.as_ref()) => return Err(error),
            Err(error) => {
                // The operator may have moved the files, or mounted them elsewhere.
                let moved = ordinal.checked_sub(1).and_then(|ordinal| {
                    Some((choice::own(&all, server, ordinal)?.number, ordinal))
                });
                return moved.ok_or(error.context("cannot take over the history"));
            }
        };
        let parts = COPIED.into_iter().filter(|part| args.without.iter().all(|it| it != part));
        sources.extend(parts.map(|part| (part, below(&store, part))));
    } else if let Some(tables) = &args.tables {
        sources.push((HISTORY, tables.open()?));
    }
    let resumed = choice::own(&all, server, *ordinal).filter(|own| !own.is_finished());
    let number = match resumed {
        Some(own) => own.number,
        None => choice::next(&all, server, args.successor)?,
    };
    let name = format!("{PREFIX}{number}");
    let generation = below(&root, &name);
    if resumed.is_none() {
        let state =
            State { format: FORMAT, server: server.clone(), ordinal: *ordinal, is_finished: false };
        let state = serde_json::to_vec(&state)?.into();
        generation.put_opts(&STATE.into(), state, PutMode::Create.into()).await?;
    }
    // Some network file systems have no permissions.
    if let Location::Directory(dir) = location
        && let Err(error) =
            std::fs::set_permissions(dir.join(name), PermissionsExt::from_mode(0o700))
    {
        tracing::warn!(%error, "other users may be able to read the backup");
    }
    for (part, source) in sources {
        let copied = mirror::mirror(&source, &below(&generation, part)).await;
        copied.with_context(|| format!("cannot copy the directory `{part}`"))?;
    }
    Ok((number, *ordinal))
}

async fn open_existing(generation: &Location) -> Result<Store> {
    let store = generation.open()?;
    ensure!(has_files(&store).await?, "{generation} is empty");
    Ok(store)
}

async fn finish(plan: &Plan) -> Result<()> {
    let generation = plan.open()?;
    let Some(state) = read_state(&generation).await? else {
        bail!("the file `{STATE}` of the new generation is missing");
    };
    plan.store(&generation).await?;
    let state = serde_json::to_vec(&State { is_finished: true, ..state })?;
    generation.put(&STATE.into(), state.into()).await?;
    Ok(())
}

async fn find(args: &FindArgs) -> Result<()> {
    let root = args.location.open()?;
    let all = survey(&root).await?;
    let chosen = choice::restorable(&all, args.number)?;
    let generation = below(&root, &format!("{PREFIX}{}", chosen.number));
    let mut missing = Vec::new();
    for part in COPIED {
        if !has_files(&below(&generation, part)).await? {
            missing.push(part);
        }
    }
    let mut bundle = None;
    if let Some(key) = &args.generation_key {
        bundle = configuration::fetch(&generation, key).await?;
    }
    let until = chosen.until.map(|until| shown(until).to_string());
    let found = json!({
        "number": chosen.number, "until": until, "missing": missing, "configuration": bundle,
    });
    output::line(&found.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_server_takes_its_history_to_a_new_location_or_finds_it_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let args = |to, ordinal, previous: Option<&str>| BeginArgs {
            location: Location::Directory(path(to)),
            server: "a".into(),
            ordinal,
            previous: previous.map(|name| Location::Directory(path(name))),
            without: Vec::new(),
            tables: Some(Location::Directory(path("tables"))),
            successor: false,
        };
        fs::create_dir(path("tables")).unwrap();
        fs::write(path("tables/compacted"), "old").unwrap();
        assert_eq!(begin(&args("one", 0, None)).await.unwrap(), (1, 0));
        assert_eq!(
            fs::read_to_string(path("one/generation-1/state")).unwrap(),
            r#"{"format":1,"server":"a","ordinal":0,"is_finished":false}"#
        );
        // A repeated step uses the same generation, and leaves no file of the first attempt.
        fs::rename(path("tables/compacted"), path("tables/file")).unwrap();
        assert_eq!(begin(&args("one", 0, None)).await.unwrap(), (1, 0));
        assert!(!path("one/generation-1/history/compacted").exists());

        assert_eq!(begin(&args("two", 1, Some("one/generation-1"))).await.unwrap(), (1, 1));
        assert_eq!(fs::read(path("two/generation-1/history/file")).unwrap(), b"old");
        fs::rename(path("two"), path("moved")).unwrap();
        for outdated in ["one", "empty"] {
            assert!(begin(&args(outdated, 2, Some("two/generation-1"))).await.is_err());
        }
        assert_eq!(begin(&args("moved", 2, Some("two/generation-1"))).await.unwrap(), (1, 1));
    }
}
