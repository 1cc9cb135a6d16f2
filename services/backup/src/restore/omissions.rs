//! Replaces forgotten listings with tombstones, whatever time is being restored.

use std::sync::Arc;

use anyhow::Context;
use object_store::ObjectStore;
use platbook_protocol::TimeMs;
use platbook_protocol::backup::RestoredListing;
use platbook_server::Clock;
use platbook_storage::Forgotten;

use super::RestoreArgs;
use super::merge::Merged;

/// The listings that a restore must not load.
pub(super) struct Omissions {
    backup: Arc<dyn ObjectStore>,
    forgotten: Forgotten,
    /// The current time, or `None` if the cluster orders messages by sequence numbers.
    now: Option<TimeMs>,
}

impl Omissions {
    /// Reads the records of the backup and of each `--forgotten`.
    pub(super) async fn read(args: &RestoreArgs, is_sequenced: bool) -> anyhow::Result<Omissions> {
        let mut forgotten = Forgotten::default();
        for location in [&args.from].into_iter().chain(&args.forgotten) {
            let loaded = forgotten.load(&*location.open()?).await;
            let records = loaded.with_context(|| format!("cannot use {location}"))?;
            if records > 0 {
                tracing::info!(%location, records, "omitting forgotten listings");
            } else if *location != args.from {
                tracing::warn!(
                    %location,
                    "this location records no forgotten listing; ignore this if none was forgotten"
                );
            }
        }
        let now = (!is_sequenced).then(|| Clock::system().wall());
        Ok(Omissions { backup: args.from.open()?, forgotten, now })
    }

    /// Adds the records of commands that have run while the files were read, and may have erased a
    /// listing from only some of them.
    pub(super) async fn refresh(&mut self) -> anyhow::Result<()> {
        self.forgotten.load(&*self.backup).await?;
        self.now = self.now.map(|_| Clock::system().wall());
        Ok(())
    }

    /// Replaces a forgotten listing with a tombstone. Returns whether it was live.
    pub(super) fn apply(&self, merged: &mut Merged) -> bool {
        let written = merged.written;
        let erased = merged.bodiless.take_if(|(id, _)| self.forgotten.covers(id, written.0));
        let is_erased = erased.is_some();
        if let Some((id, register)) = erased {
            let replay = register.replay(Some(register.revision));
            merged.listing = Some(RestoredListing { id, replay, sent: TimeMs(0), listing: None });
        }
        let Some(RestoredListing { id, replay, sent, listing }) = &mut merged.listing else {
            return false;
        };
        let erasure = self.forgotten.get(id).filter(|erasure| written.0 <= erasure.until);
        let Some(erasure) = erasure.filter(|_| is_erased || listing.is_some()) else {
            return false;
        };
        *listing = None;
        // The real delete may be later than the restored time. Without a tombstone in its place, a
        // redelivered message would revive the listing. A cluster rejects one in the future.
        let own = replay.upsert.map_or(*sent, |upsert| upsert.version.sent);
        let forgotten_at = self.now.map(|now| now.min(TimeMs(erasure.until)));
        replay.delete = replay.delete.max(Some(own)).max(forgotten_at);
        true
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use platbook_protocol::backup::{Replay, SavedRegister};
    use platbook_storage::Erasure;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn versions_up_to_the_erasure_become_tombstones_and_later_ones_stay() {
        let mut forgotten = Forgotten::default();
        forgotten.add(Erasure::new("a", 50));
        for (id, written, now, tombstone) in [
            ("a", 50, Some(90), Some(50)),
            ("a", 20, Some(40), Some(40)),
            ("a", 20, None, Some(7)),
            ("a", 51, Some(90), None),
            ("b", 20, Some(90), None),
        ] {
            let listing = Some(RestoredListing {
                id: id.into(),
                replay: Replay::default(),
                sent: TimeMs(7),
                listing: RawValue::from_string("{}".into()).ok(),
            });
            let written = TimeMs(written);
            let mut merged = Merged { listing, written, bodiless: None, message: None, percent: 0 };
            let backup = Arc::new(InMemory::new());
            let omissions =
                Omissions { backup, forgotten: forgotten.clone(), now: now.map(TimeMs) };
            assert_eq!(omissions.apply(&mut merged), tombstone.is_some());
            let restored = merged.listing.unwrap();
            assert_eq!(restored.replay.delete, tombstone.map(TimeMs));
            assert_eq!(restored.listing.is_none(), tombstone.is_some());
        }
    }

    #[tokio::test]
    async fn a_listing_that_was_erased_while_the_files_were_read_gets_its_tombstone() {
        let backup = Arc::new(InMemory::new());
        let mut omissions =
            Omissions { backup, forgotten: Forgotten::default(), now: Some(TimeMs(40)) };
        Erasure::new("a", 50).save(&*omissions.backup).await.unwrap();
        omissions.refresh().await.unwrap();
        for (id, tombstone) in [("a", Some(TimeMs(50))), ("b", None)] {
            let bodiless = Some((id.into(), SavedRegister { alive: true, ..Default::default() }));
            let mut merged =
                Merged { listing: None, written: TimeMs(20), bodiless, message: None, percent: 0 };
            assert_eq!(omissions.apply(&mut merged), tombstone.is_some());
            assert_eq!(merged.listing.and_then(|listing| listing.replay.delete), tombstone);
        }
    }
}
