//! The workload, and the record of every write against which the recovered store is compared.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::scenario::Plan;
use super::shell::file_error;
use crate::Error;
use crate::http::Connection;
use crate::operator::{Chance, now_ms, timestamp};

/// A ZIP with some of the initial listings, which the load never writes to.
pub(super) const QUIET_ZIP: u64 = 10_001;
const CLIENTS: u64 = 8;
const IDS_PER_CLIENT: u64 = 50;
/// The number of listings that a client may delete, kept small so that lost deletes stay below the
/// safety limit of `platbook reconcile`.
const DELETABLE_PER_CLIENT: u64 = 10;

/// The writes of the load that a recovery lost.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loss {
    /// All acknowledged writes.
    pub acknowledged: usize,
    /// Acknowledged writes that are newer than the recovered version of their listing.
    pub lost: usize,
    /// The time from the earliest lost write to the disaster.
    pub window: Duration,
}

/// An upsert, or a delete if it has no body.
struct Version {
    body: Option<String>,
    acknowledged: Option<Instant>,
}

type Histories = BTreeMap<String, Vec<Version>>;

/// The source of truth.
#[derive(Default)]
pub(super) struct Provider {
    /// The versions of each listing. The first is its state before the load.
    histories: Histories,
}

pub(super) fn now() -> String {
    timestamp(now_ms())
}

/// Returns a listing of about 2 KB.
pub(super) fn listing(id: &str, zip: u64, rng: &mut Chance) -> String {
    let remarks: String = (0..200).map(|_| format!("word{} ", rng.below(10_000))).collect();
    let listing = json!({
        "ListingKey": id, "PostalCode": zip.to_string(), "StandardStatus": "Active",
        "ListPrice": 100_000 + rng.below(900_000), "ModificationTimestamp": now(),
        "PublicRemarks": remarks,
    });
    listing.to_string()
}

impl Provider {
    /// Records and returns a listing that must not be lost.
    pub(super) fn add(&mut self, id: &str, zip: u64) -> String {
        let body = listing(id, zip, &mut Chance::new(zip, id));
        let version = Version { body: Some(body.clone()), acknowledged: None };
        self.histories.insert(id.to_string(), vec![version]);
        body
    }

    /// Updates, moves and deletes listings, and calls `destroy` while writes are in flight. Returns
    /// the time of that call.
    pub(super) async fn write_until(
        &mut self,
        router: &str,
        plan: Plan,
        destroy: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Instant, Error> {
        let (stop, stopped) = watch::channel(());
        let client = |number| write(Connection::to(router), number, plan, stopped.clone());
        let clients: JoinSet<Histories> = (0..CLIENTS).map(client).collect();
        tokio::time::sleep(plan.after).await;
        let destroyed_at = Instant::now();
        destroy()?;
        drop(stop);
        self.histories.extend(clients.join_all().await.into_iter().flatten());
        Ok(destroyed_at)
    }

    /// Writes the current listings to `path`.
    pub(super) fn save(&self, path: &Path) -> Result<(), Error> {
        let mut out = BufWriter::new(File::create(path).map_err(file_error(path))?);
        for body in self.histories.values().filter_map(|history| history.last()?.body.as_ref()) {
            writeln!(out, "{body}").map_err(file_error(path))?;
        }
        out.flush().map_err(file_error(path))
    }

    /// Forgets all earlier versions, so that [`Provider::compare`] accepts only the current ones.
    pub(super) fn require_current(&mut self) {
        for history in self.histories.values_mut() {
            history.drain(..history.len() - 1);
        }
    }

    /// Checks that an export has some version of each listing and nothing else.
    pub(super) fn compare(&self, export: &Path, destroyed_at: Instant) -> Result<Loss, Error> {
        let violated = |id: &str, fault: &str| Error::Violated {
            what: format!("{}: listing {id} {fault}", export.display()),
        };
        let mut found = BTreeMap::new();
        for line in BufReader::new(File::open(export).map_err(file_error(export))?).lines() {
            let line = line.map_err(file_error(export))?;
            let listing: Value = serde_json::from_str(&line).unwrap_or_default();
            let id = listing["ListingKey"].as_str().unwrap_or_default();
            let history = self.histories.get(id).map_or(&[][..], Vec::as_slice);
            let at = history.iter().rposition(|version| version.body.as_ref() == Some(&line));
            let at = at.ok_or_else(|| violated(id, "has unexpected content"))?;
            if found.insert(id.to_string(), at).is_some() {
                return Err(violated(id, "is in two ZIPs"));
            }
        }
        let mut loss = Loss::default();
        for (id, history) in &self.histories {
            let deleted = || history.iter().rposition(|version| version.body.is_none());
            let at = found.get(id).copied().or_else(deleted);
            let at = at.ok_or_else(|| violated(id, "is missing"))?;
            loss.acknowledged += history.iter().filter_map(|version| version.acknowledged).count();
            for written_at in history[at + 1..].iter().filter_map(|version| version.acknowledged) {
                loss.lost += 1;
                loss.window = loss.window.max(destroyed_at.saturating_duration_since(written_at));
            }
        }
        Ok(loss)
    }
}

/// Runs one client, which is the only writer of its listings.
async fn write(
    mut connection: Connection,
    client: u64,
    plan: Plan,
    mut stopped: watch::Receiver<()>,
) -> Histories {
    let mut rng = Chance::new(plan.seed, &format!("client {client}"));
    let mut histories = Histories::new();
    let writing = async {
        loop {
            let number = rng.below(IDS_PER_CLIENT);
            let id = format!("C{client}-{number}");
            let path = format!("/v1/listings/{id}");
            let is_delete = number < DELETABLE_PER_CLIENT && rng.happens(500);
            let body = (!is_delete).then(|| listing(&id, 98_100 + rng.below(8), &mut rng));
            let absent = || vec![Version { body: None, acknowledged: None }];
            let history = histories.entry(id).or_insert_with(absent);
            let at = history.len();
            history.push(Version { body: body.clone(), acknowledged: None });
            let response = match body {
                Some(body) => connection.put(&path, &[], body).await,
                None => connection.delete(&path, &[]).await,
            };
            history[at].acknowledged = response.is_ok_and(|r| r.status < 300).then(Instant::now);
            tokio::time::sleep(plan.pause).await;
        }
    };
    tokio::select! {
        _ = writing => {}
        _ = stopped.changed() => {}
    }
    histories
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_version_is_a_loss_and_any_other_difference_is_a_violation() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut provider = Provider::default();
        let first = provider.add("A", QUIET_ZIP);
        let second = first.replace("Active", "Closed");
        let version = Version { body: Some(second.clone()), acknowledged: Some(Instant::now()) };
        provider.histories.get_mut("A").unwrap().push(version);
        let lost = |export: &str| {
            std::fs::write(file.path(), export).unwrap();
            provider.compare(file.path(), Instant::now()).ok().map(|loss| loss.lost)
        };
        assert_eq!([lost(&second), lost(&first)], [Some(0), Some(1)]);
        for wrong in ["", &format!("{first}\n{second}"), &first.replace("Active", "Pending")] {
            assert_eq!(lost(wrong), None);
        }
    }
}
