//! Keeps an encrypted copy of a server's settings and secrets, and reports on it.
//!
//! Each round decrypts the stored copy and compares it with the files, so a copy that was deleted
//! or damaged is replaced like an outdated one. The part is therefore broken only while the whole
//! generation is gone, from which `platbook doctor` concludes that no part has a copy.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use object_store::ObjectStoreExt;
use platbook_runtime::Restorable;
use platbook_runtime::listen::ServiceStatus;
use platbook_server::Clock;
use platbook_server::metrics::Page;
use platbook_storage::{Location, Mount};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{Store, sealing};

const FILE: &str = "configuration";
const PAUSE: Duration = Duration::from_secs(20);
const MOUNT_PAUSE: Duration = Duration::from_secs(1);
pub(super) const SEALED_BYTES_MAX: u64 = 32 << 20;

/// What to copy, as `platbook serve` describes it.
#[derive(Deserialize)]
pub(crate) struct Plan {
    generation: String,
    key: String,
    /// The data directory.
    dir: PathBuf,
    /// Absolute, or relative to `dir`.
    files: Vec<String>,
    /// Like `files`, but a service may create them later.
    #[serde(default)]
    optional_files: Vec<String>,
}

/// The decrypted copy.
#[derive(Serialize, Deserialize)]
pub(super) struct Bundle {
    dir: PathBuf,
    /// The contents in Base64, by their names in the plan.
    files: BTreeMap<String, String>,
}

impl Plan {
    pub(crate) fn read(path: &Path) -> Result<Plan> {
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(path)?)?);
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    pub(super) fn open(&self) -> Result<Store> {
        Ok(self.generation.parse::<Location>()?.open()?)
    }

    fn bundle(&self) -> Result<Bundle> {
        let mut files = BTreeMap::new();
        // Any other error is reported below, so that it cannot drop a file from the copy.
        let may_exist = |name: &&String| !matches!(self.dir.join(name).try_exists(), Ok(false));
        for name in self.files.iter().chain(self.optional_files.iter().filter(may_exist)) {
            let mut bytes = Vec::new();
            std::fs::File::open(self.dir.join(name))
                .and_then(|file| file.take(SEALED_BYTES_MAX).read_to_end(&mut bytes))
                .with_context(|| format!("cannot read {name}"))?;
            files.insert(name.clone(), STANDARD.encode(bytes));
        }
        Ok(Bundle { dir: self.dir.clone(), files })
    }

    /// Makes the stored copy equal to the files.
    pub(super) async fn store(&self, generation: &Store) -> Result<()> {
        let wanted = serde_json::to_vec(&self.bundle()?)?;
        let stored = super::read(generation, FILE).await?.unwrap_or_default();
        if sealing::open(&self.key, &stored).is_ok_and(|stored| stored == wanted) {
            return Ok(());
        }
        let sealed = sealing::seal(&self.key, wanted);
        ensure!(sealed.len() as u64 <= SEALED_BYTES_MAX, "it exceeds {SEALED_BYTES_MAX} bytes");
        generation.put(&FILE.into(), sealed.into()).await?;
        Ok(())
    }
}

pub(super) async fn fetch(generation: &Store, key: &str) -> Result<Option<Bundle>> {
    let Some(sealed) = super::read(generation, FILE).await? else { return Ok(None) };
    Ok(Some(serde_json::from_slice(&sealing::open(key, &sealed)?)?))
}

/// Adds the configuration, if there is a plan, to what the service copies and reports.
pub(crate) struct Copier {
    plan: Option<Plan>,
    state: watch::Sender<Restorable>,
    listings: Arc<dyn ServiceStatus>,
}

impl Copier {
    pub(crate) fn new(plan: Option<Plan>, listings: Arc<dyn ServiceStatus>) -> Arc<Copier> {
        Arc::new(Copier {
            plan,
            state: watch::Sender::new(Restorable::Unconfirmed(None)),
            listings,
        })
    }

    /// Runs until the future is dropped.
    pub(crate) async fn run(&self) -> ! {
        let Some(plan) = &self.plan else { std::future::pending::<!>().await };
        let Some(mount) = Mount::of(Path::new(&plan.generation)) else { self.copy(plan).await };
        loop {
            let lost = async {
                loop {
                    if let Err(error) = mount.clone().check().await {
                        return error;
                    }
                    tokio::time::sleep(MOUNT_PAUSE).await;
                }
            };
            let error = tokio::select! {
                error = lost => error,
                never = self.copy(plan) => match never {},
            };
            tracing::error!(%error, "nothing is backed up");
            self.state.send_replace(Restorable::Broken(error.to_string()));
            while mount.clone().check().await.is_err() {
                tokio::time::sleep(MOUNT_PAUSE).await;
            }
        }
    }

    async fn copy(&self, plan: &Plan) -> ! {
        let mut opened = None;
        loop {
            let now = Clock::system().wall();
            let round = async {
                let generation = opened.take().map_or_else(|| plan.open(), Ok)?;
                plan.store(opened.insert(generation)).await
            };
            self.state.send_replace(match round.await {
                Ok(()) => Restorable::Until(now),
                Err(error) => {
                    let error = format!("cannot copy the configuration: {error:#}");
                    tracing::error!("{error}; retrying");
                    Restorable::Unconfirmed(Some(error))
                }
            });
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl ServiceStatus for Copier {
    fn write_metrics(&self, page: &mut Page) {
        self.listings.write_metrics(page);
        if self.plan.is_some() {
            self.state.borrow().write_metrics(page, FILE);
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn the_copy_is_rewritten_only_if_it_is_outdated_or_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let plan = Plan {
            generation: "".into(),
            key: "k".into(),
            dir: dir.path().into(),
            files: vec!["a".into()],
            optional_files: vec!["b".into()],
        };
        let store: Store = Arc::new(InMemory::new());
        assert!(plan.store(&store).await.is_err(), "a file is missing");
        let round = async |text: &str| {
            std::fs::write(dir.path().join("a"), text).unwrap();
            plan.store(&store).await.unwrap();
            let copy = fetch(&store, "k").await.unwrap().unwrap();
            assert_eq!(copy.files["a"], STANDARD.encode(text));
            store.head(&FILE.into()).await.unwrap().e_tag
        };
        assert_eq!(round("one").await, round("one").await);
        round("two").await;
        store.put(&FILE.into(), "".into()).await.unwrap();
        round("two").await;
        std::fs::write(dir.path().join("b"), "later").unwrap();
        round("two").await;
        assert!(fetch(&store, "k").await.unwrap().unwrap().files.contains_key("b"));
    }

    #[test]
    fn a_stored_copy_of_format_1_opens() {
        let sealed = STANDARD.decode(include_str!("../../tests/configuration-1.base64").trim());
        let opened = sealing::open("0123-4567-89ab-cdef", &sealed.unwrap()).unwrap();
        let bundle: Bundle = serde_json::from_slice(&opened).unwrap();
        assert_eq!(bundle.dir, Path::new("/data"));
        assert_eq!(bundle.files["serve.toml"], STANDARD.encode("[serve]\n"));
    }
}
