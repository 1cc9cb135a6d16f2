//! Makes every register agree with its rows, in bounded memory.
//!
//! Registers and rows are sorted differently, and one lookup per listing would take hours in a
//! large store. A first scan therefore XORs a hash of each live register and row into a bucket
//! chosen by the ID. Matching pairs cancel out. Only if a bucket is left over does a second scan
//! list its IDs, under temporary keys, to be resolved one by one.
//!
//! The first scan also rebuilds the time index and drops row tombstones, which only served the
//! writers and consumers of the old cluster. It also drops row metadata, which the new cluster's
//! migration recreates, and recounts the ZIP totals, because a source may be damaged.

use platbook_protocol::frame::FrameHead;
use platbook_protocol::map::ShardMap;
use platbook_protocol::op::Body;
use platbook_protocol::register::{Register, SuspectReason};
use platbook_protocol::row::Row;
use platbook_protocol::slot::hash;
use platbook_protocol::{Revision, Slot, TimeMs, Zip};

use super::assemble::{SalvageReport, SalvagedShard, clear, rewrite};
use super::resolve::{Candidate, Loss, resolve};
use crate::error::StoreError;
use crate::store::db::{Batch, Db};
use crate::store::key::{self, Key, KeyRange};
use crate::store::layout::read_zip;
use crate::store::shard::read;
use crate::store::value::list::{DUE, SuspectRecord};
use crate::store::value::register::{RegisterRecord, decode_held};
use crate::store::value::row::{RowRecord, TotalsByZip, ZipTotals};
use crate::store::value::state::State;

/// Number of buckets, at eight bytes each.
const BUCKETS: usize = 1 << 22;
/// The first byte of a temporary key, followed by a listing ID. The value lists the ZIPs of its
/// rows, each followed by a zero byte.
const PENDING: u8 = 0xfe;

pub(super) struct Repair<'a> {
    db: &'a Db,
    map: &'a ShardMap,
    /// The shards' states, in the order of the map.
    states: &'a mut [State],
    now: TimeMs,
    buckets: Vec<u64>,
    totals: TotalsByZip,
    report: SalvageReport,
}

impl Repair<'_> {
    pub(super) fn run(
        db: &Db,
        map: &ShardMap,
        states: &mut [State],
        now: TimeMs,
    ) -> Result<SalvageReport, StoreError> {
        let shards = vec![SalvagedShard::default(); map.shards.len()];
        let report = SalvageReport { shards, ..SalvageReport::default() };
        let totals = TotalsByZip::new();
        let mut repair = Repair { db, map, states, now, buckets: vec![0; BUCKETS], totals, report };
        let all = key::everything();
        rewrite(&db.snapshot(), &all, db, |key, value, batch| repair.survey(key, value, batch))?;
        let mut batch = Batch::default();
        for (zip, totals) in &repair.totals {
            batch.put(&Key::Zip(*zip).encode(), &totals.encode());
        }
        db.write(batch)?;
        if repair.buckets.iter().any(|bucket| *bucket != 0) {
            rewrite(&db.snapshot(), &all, db, |key, _, _| repair.note_pending(key))?;
            let pending = KeyRange { lower: vec![PENDING], upper: vec![PENDING + 1] };
            rewrite(&db.snapshot(), &pending, db, |key, zips, _| {
                repair.repair(&String::from_utf8_lossy(&key[1..]), zips)
            })?;
            clear(db, &pending)?;
        }
        Ok(repair.report)
    }

    /// Returns the index in the map of the shard that owns `slot`.
    fn shard_at(&self, slot: Slot) -> usize {
        self.map.shards.partition_point(|shard| shard.slots.is_none_or(|slots| slots.last < slot))
    }

    /// Returns whether the dictionary of `frame` survived.
    fn is_readable(&self, frame: &[u8]) -> bool {
        FrameHead::parse(frame).is_ok_and(|(head, _)| head.dictionary <= self.states[0].dictionary)
    }

    fn survey(&mut self, bytes: &[u8], value: &[u8], batch: &mut Batch) -> Result<(), StoreError> {
        let Some(at) = key::slot_of(bytes).map(|slot| self.shard_at(slot)) else { return Ok(()) };
        let key = key::decode_stored(bytes)?;
        let mut revision = Revision(0);
        if let Key::Register(id) = key {
            let record = RegisterRecord::decode(value).map_err(|e| key.corrupt(e))?;
            let register = &record.register;
            revision = register.revision;
            if let Some(due) = record.due(id) {
                batch.put(&Key::Due(self.map.shards[at].id, due).encode(), DUE);
            }
            if register.is_unsettled() {
                // Nothing cancels the hash of a key, so the listing is always resolved.
                self.buckets[bucket(id)] ^= hash(bytes);
            } else if let Some(zip) = register.zip.filter(|_| register.alive) {
                self.buckets[bucket(id)] ^= fingerprint(id, zip, revision);
            }
        } else if let Key::Row(zip, id) = key {
            let (record, frame) = RowRecord::decode(value).map_err(|e| key.corrupt(e))?;
            revision = record.row.revision();
            if record.row.is_live() {
                self.report.shards[at].listings += 1;
                let totals = self.totals.entry(zip).or_default();
                totals.count += 1;
                totals.bytes += frame.len() as u64;
                totals.seq = totals.seq.max(record.seq);
                let readable = self.is_readable(frame).then(|| fingerprint(id, zip, revision));
                self.buckets[bucket(id)] ^= readable.unwrap_or_else(|| hash(bytes));
            } else {
                batch.delete(bytes);
            }
        } else if let Key::Zip(zip) = key {
            let stored = ZipTotals::decode(value).map_err(|e| key.corrupt(e))?;
            self.totals.entry(zip).or_default().seq = stored.seq;
        } else if let Key::RowMetadata(..) = key {
            batch.delete(bytes);
        } else if let Key::Quarantine(id) = key {
            self.states[at].quarantine_count += 1;
            self.states[at].quarantine_bytes += (id.len() + value.len()) as u64;
        }
        let shard = &mut self.report.shards[at];
        shard.newest = shard.newest.max(revision);
        Ok(())
    }

    fn note_pending(&self, bytes: &[u8]) -> Result<(), StoreError> {
        let key = key::decode_stored(bytes)?;
        let (Key::Register(id) | Key::Row(_, id)) = key else { return Ok(()) };
        if self.buckets[bucket(id)] == 0 {
            return Ok(());
        }
        let pending = [&[PENDING], id.as_bytes()].concat();
        let mut zips = self.db.get(&pending, <[u8]>::to_vec)?.unwrap_or_default();
        if let Key::Row(zip, _) = key {
            zips.extend_from_slice(zip.as_bytes());
            zips.push(0);
        }
        let mut batch = Batch::default();
        batch.put(&pending, &zips);
        self.db.write(batch)
    }

    /// Resolves one listing, given the ZIPs of all its rows.
    fn repair(&mut self, id: &str, zips: &[u8]) -> Result<(), StoreError> {
        let key = Key::Register(id);
        let before = read(self.db, &key, RegisterRecord::decode)?.unwrap_or_default();
        let zips = zips.split(|byte| *byte == 0).filter(|zip| !zip.is_empty()).map(read_zip);
        let zips: Vec<Zip> = zips.collect::<Result<_, _>>().map_err(|e| key.corrupt(e))?;
        let mut rows = Vec::new();
        for zip in &zips {
            rows.extend(self.candidate(*zip, id)?);
        }
        let held = self.db.get(&Key::Held(id).encode(), <[u8]>::to_vec)?;
        let body = held.as_deref().map(decode_held).transpose();
        let body = body.map_err(|e| Key::Held(id).corrupt(e))?;
        let body = body.filter(|body| self.is_readable(body.frame));
        let mut register = before.register.clone();
        let held = register.upsert.filter(|_| body.is_some()).map(|upsert| Candidate {
            zip: upsert.zip,
            revision: register.revision,
            digest: upsert.version.digest,
        });

        let (winner, loss) = resolve(&mut register, rows.iter().copied().chain(held));
        for zip in zips.into_iter().filter(|zip| winner.is_none_or(|winner| winner.zip != *zip)) {
            self.put_row(zip, id, None)?;
        }
        if let Some(Candidate { zip, revision, digest }) = winner.filter(|w| !rows.contains(w)) {
            self.put_row(zip, id, body.map(|body| (Row::Live { revision, digest }, body)))?;
        }
        self.put_register(id, &before, register, loss)
    }

    fn candidate(&self, zip: Zip, id: &str) -> Result<Option<Candidate>, StoreError> {
        let found = read(self.db, &Key::Row(zip, id), |value| {
            let (record, frame) = RowRecord::decode(value)?;
            let Row::Live { revision, digest } = record.row else { return Ok(None) };
            Ok(self.is_readable(frame).then_some(Candidate { zip, revision, digest }))
        });
        Ok(found?.flatten())
    }

    /// Writes or deletes a live row and updates the totals.
    fn put_row(
        &mut self,
        zip: Zip,
        id: &str,
        content: Option<(Row, Body<'_>)>,
    ) -> Result<(), StoreError> {
        let key = Key::Row(zip, id);
        let at = self.shard_at(Slot::of_zip(&zip));
        let before = read(self.db, &key, |value| Ok(RowRecord::decode(value)?.1.len() as u64))?;
        let after = content.map(|(_, body)| body.frame.len() as u64);
        let totals = read(self.db, &Key::Zip(zip), ZipTotals::decode)?.unwrap_or_default();
        let mut totals = totals.moved(before, after).map_err(|e| Key::Zip(zip).corrupt(e))?;
        let state = &mut self.states[at];
        state.seq.0 += 1;
        state.markers_behind = state.seq;
        totals.seq = state.seq;
        let listings = &mut self.report.shards[at].listings;
        *listings = *listings + u64::from(after.is_some()) - u64::from(before.is_some());

        let mut batch = Batch::default();
        batch.put(&Key::Zip(zip).encode(), &totals.encode());
        match content {
            Some((row, Body { summary, frame })) => {
                let head = RowRecord { row, seq: state.seq, moved_to: None, summary }.encode_head();
                batch.put(&key.encode(), &[head.as_slice(), frame].concat());
            }
            None => batch.delete(&key.encode()),
        }
        self.db.write(batch)
    }

    fn put_register(
        &mut self,
        id: &str,
        before: &RegisterRecord,
        register: Register,
        loss: Option<Loss>,
    ) -> Result<(), StoreError> {
        if register == before.register {
            return Ok(());
        }
        let shard = self.map.shards[self.shard_at(Slot::of_id(id))].id;
        let touched = before.touched.max(self.now);
        let after = RegisterRecord {
            sketch: before.sketch.filter(|_| register.upsert == before.register.upsert),
            register,
            touched,
            is_half_written: false,
            trail: before.trail.clone(),
            misdated: before.misdated,
        };
        let mut batch = Batch::default();
        batch.delete(&Key::Held(id).encode());
        if let Some(due) = before.due(id) {
            batch.delete(&Key::Due(shard, due).encode());
        }
        if let Some(due) = after.due(id) {
            batch.put(&Key::Due(shard, due).encode(), DUE);
        }
        if after.register.is_unknown() {
            batch.delete(&Key::Register(id).encode());
        } else {
            batch.put(&Key::Register(id).encode(), &after.encode());
        }
        if let Some(loss) = loss {
            match loss {
                Loss::Reverted => self.report.reverted += 1,
                Loss::Missing => self.report.missing += 1,
                Loss::Unordered => self.report.unordered += 1,
            }
            let suspect =
                SuspectRecord { suspicion: SuspectReason::HalfWritten, noticed: self.now };
            batch.put(&Key::Suspect(id).encode(), &suspect.encode());
        }
        self.db.write(batch)
    }
}

fn bucket(id: &str) -> usize {
    hash(id.as_bytes()) as usize % BUCKETS
}

fn fingerprint(id: &str, zip: Zip, revision: Revision) -> u64 {
    hash(&[&revision.0.to_le_bytes(), zip.as_bytes(), id.as_bytes()].concat())
}
