//! Writes, damages and reads the [archive](crate::copies).

use http::Method;
use platbook_protocol::Slot;
use platbook_protocol::map::REPLICAS_WANTED;
use platbook_protocol::status::{ClusterStatus, ShardStatus, Slots};
use tokio::time::sleep;

use super::{Administrator, POLL, REQUEST_TIMEOUT};
use crate::copies::{ARCHIVE_LISTINGS, ARCHIVE_ZIP};
use crate::http::Http;
use crate::machines::router_address;
use crate::promise;
use crate::recorder::Recorder;

/// The number of reads that follow damage.
const READS: u64 = 8;

/// Returns the shard that holds the archive.
pub(super) fn shard_of(status: &ClusterStatus) -> &ShardStatus {
    let has_it = |slots: Slots| (slots.first..=slots.last).contains(&Slot::of_zip(&ARCHIVE_ZIP).0);
    let shard = status.shards.iter().find(|shard| shard.slots.is_some_and(has_it));
    shard.expect("every slot has a shard")
}

/// Returns whether every established replica of the archive's shard is a correct copy.
pub(super) fn is_whole(status: &ClusterStatus, recorder: &Recorder) -> bool {
    let correct = recorder.copies().correct().clone();
    shard_of(status).replicas.iter().all(|one| one.is_joining() || correct.contains(&one.node))
}

impl Administrator {
    /// Writes the archive to a cluster without faults, and starts to guard its copies.
    pub(crate) async fn write_archive(&mut self) -> Result<(), String> {
        self.until("the new cluster is healthy", promise::is_healthy).await?;
        let mut http = Http::to(router_address("router1"));
        for number in 0..ARCHIVE_LISTINGS {
            let path = format!("/v1/listings/archive-{number}");
            let body =
                format!(r#"{{"ListingKey":"archive-{number}","PostalCode":"{ARCHIVE_ZIP}"}}"#);
            let response = http.call(Method::PUT, &path, &[], body, REQUEST_TIMEOUT).await?;
            if response.status != 200 {
                return Err(format!("a healthy cluster refused a write: {}", response.text()));
            }
        }
        let recorder = self.recorder.clone();
        let is_copied = |_: &ClusterStatus| recorder.copies().guard(REPLICAS_WANTED);
        self.until("every replica has the archive", is_copied).await.map(drop)
    }

    /// Damages a node's copy. A reader, a new consumer or nobody then comes across it.
    pub(super) fn damage(&mut self, node: usize) {
        let id = self.machines.nodes[node].borrow().id;
        if !self.recorder.copies().damage(id, self.rng.below(4) > 0) {
            return;
        }
        self.note("damage", node);
        self.machines.has_damage.set(true);
        match self.rng.below(4) {
            0 => drop(tokio::task::spawn_local(read(self.recorder.clone()))),
            1 => self.journal.wants_snapshot.set(true),
            _ => {}
        }
    }
}

/// Checks that a read of the whole ZIP either fails or is complete.
async fn read(recorder: Recorder) {
    let mut http = Http::to(router_address("router1"));
    let path = format!("/v1/zips/{ARCHIVE_ZIP}/listings");
    let headers = [("accept", "application/x-ndjson")];
    for _ in 0..READS {
        let response = http.call(Method::GET, &path, &headers, "", REQUEST_TIMEOUT).await;
        if let Some(response) = response.ok().filter(|response| response.status == 200) {
            match response.text().lines().count() {
                ARCHIVE_LISTINGS => recorder.reached("damaged ZIP read whole"),
                count => recorder.violated(format!("{path} returned only {count} listings")),
            }
        }
        sleep(POLL).await;
    }
}
