//! The objects in which versions wait for the merge. Changing them requires a new format level.
//!
//! An object starts with the offset of every bucket, so a merge reads only its own. Each body is
//! compressed separately, and stays so while it is sorted.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use bincode::{BorrowDecode, Decode, Encode};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use platbook_protocol::{TimeMs, codec};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;
use zstd::bulk::Compressor;
use zstd::zstd_safe::{DCtx, get_error_name};

use super::ties::Direction;
use crate::archive_state::Buckets;

/// The number of buckets, which is the most processes that can share a merge.
pub(super) const BUCKETS: u16 = 4_096;
const OFFSET_BYTES: usize = 4;
const OBJECT_BYTES: usize = 128 << 20;
/// The largest read of an object, and the number of concurrent reads. A large archive has only a
/// few kilobytes of each object in a bucket, so the latency of requests limits its merge.
const PIECE_BYTES: u64 = 1 << 20;
const READS_MAX: usize = 64;
/// A smaller body would take more time to compress than its bytes are worth.
const PACKED_BYTES_MIN: usize = 512;
/// A negative level omits the entropy coding, which takes most of the time.
const ZSTD_LEVEL: i32 = -1;
const DICTIONARY_BYTES_MAX: usize = 16 << 10;

/// The version of a listing, without its body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct Content {
    pub(super) digest: i64,
    pub(super) zip: String,
}

/// A dated upsert or delete.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct Message {
    /// The send time, or else the modification time.
    pub(super) sent: TimeMs,
    pub(super) modified: Option<TimeMs>,
    /// Whether `modified` may be a local time of an unknown zone.
    pub(super) is_zoneless: bool,
    /// Whether the envelope has set `modified`, so that the body does not tell it.
    pub(super) is_overridden: bool,
    pub(super) sequence: Option<u64>,
    /// `None` for a delete.
    pub(super) content: Option<Content>,
    /// The outline by which the store tells a fragment from a whole listing, if it is known.
    pub(super) sketch: Option<[u8; 8]>,
}

/// Where a record was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct Position {
    /// The file's index in its archive, above 32 random bits that tell archives apart.
    pub(super) file: u64,
    /// A number that rises with each record.
    pub(super) row: u64,
}

/// A row that `listing_changes` had when the merge began.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct Stored {
    pub(super) zip: String,
    pub(super) revision: u64,
    pub(super) at: TimeMs,
    /// The start of its partition.
    pub(super) month: TimeMs,
    pub(super) op: StoredOp,
    pub(super) modified: Option<TimeMs>,
    pub(super) is_imported: bool,
    pub(super) has_send_time: bool,
    pub(super) is_hidden: bool,
    /// Whether its time is only inferred, so that an archived copy can improve it.
    pub(super) is_inferred: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum StoredOp {
    /// An upsert with this digest.
    Upsert(i64),
    Delete,
    Moved,
}

/// What a merge knows about a listing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Item {
    /// A record of the archive.
    Read(Message, Position),
    /// A record of an earlier archive that the rows do not describe, and its row's revision.
    Kept(Message, Option<u64>),
    Row(Stored),
}

impl Item {
    pub(super) fn row(&self) -> Option<&Stored> {
        if let Item::Row(row) = self { Some(row) } else { None }
    }
}

/// A body, which is compressed unless `bytes` has the full `length`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, BorrowDecode)]
pub(super) struct Packed<'a> {
    pub(super) length: u32,
    pub(super) bytes: &'a [u8],
}

#[derive(Debug, PartialEq, Eq, Encode, BorrowDecode)]
pub(super) struct Entry<'a> {
    pub(super) id: &'a str,
    pub(super) item: Item,
    pub(super) body: Packed<'a>,
}

/// Compresses bodies against the first one, which has the field names of the others.
#[derive(Default)]
pub(super) struct Packer {
    pub(super) dictionary: String,
    compressor: Option<Compressor<'static>>,
    buffer: Vec<u8>,
}

impl Packer {
    pub(super) fn pack<'a>(&'a mut self, body: &'a [u8]) -> anyhow::Result<Packed<'a>> {
        let length = body.len() as u32;
        if body.len() < PACKED_BYTES_MIN {
            return Ok(Packed { length, bytes: body });
        }
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            none => {
                let start = &body[..body.len().min(DICTIONARY_BYTES_MAX)];
                self.dictionary = String::from_utf8_lossy(start).into_owned();
                none.insert(Compressor::with_dictionary(ZSTD_LEVEL, self.dictionary.as_bytes())?)
            }
        };
        self.buffer.clear();
        self.buffer.reserve(zstd::zstd_safe::compress_bound(body.len()));
        compressor.compress_to_buffer(body, &mut self.buffer)?;
        Ok(Packed {
            length,
            bytes: if self.buffer.len() < body.len() { &self.buffer } else { body },
        })
    }
}

impl Packed<'_> {
    pub(super) fn unpack(self, dictionary: &str, context: &mut DCtx) -> anyhow::Result<Vec<u8>> {
        if self.bytes.len() == self.length as usize {
            return Ok(self.bytes.to_vec());
        }
        let mut body = Vec::with_capacity(self.length as usize);
        let result = context.decompress_using_dict(&mut body, self.bytes, dictionary.as_bytes());
        result.map_err(|code| anyhow!("a staged body is damaged: {}", get_error_name(code)))?;
        Ok(body)
    }
}

/// Objects that were written together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Objects {
    /// The path of each object is this text and its number.
    pub(super) prefix: String,
    pub(super) count: usize,
    pub(super) bytes: u64,
    /// The text against which their bodies are compressed.
    pub(super) dictionary: String,
    /// The files that do not list the oldest record first.
    pub(super) directions: Vec<(u64, Direction)>,
}

impl Objects {
    pub(super) fn paths(&self) -> impl Iterator<Item = Path> {
        (0..self.count).map(|number| Path::from(format!("{}{number}", self.prefix)))
    }
}

pub(super) struct Writer {
    storage: Arc<dyn ObjectStore>,
    objects: Objects,
    buckets: Vec<Vec<u8>>,
    bytes: usize,
}

impl Writer {
    /// Starts objects whose names begin with `prefix`, and are unique to this writer.
    pub(super) fn new(storage: Arc<dyn ObjectStore>, prefix: &str) -> Writer {
        let prefix = format!("{prefix}{:016x}-", rand::random::<u64>());
        let objects = Objects { prefix, ..Objects::default() };
        Writer { storage, objects, buckets: vec![Vec::new(); BUCKETS.into()], bytes: 0 }
    }

    pub(super) async fn push(&mut self, entry: &Entry<'_>) -> anyhow::Result<()> {
        let bucket = &mut self.buckets[usize::from(bucket_of(entry.id))];
        let start = bucket.len();
        bucket.extend_from_slice(&[0; OFFSET_BYTES]);
        codec::encode_into(entry, bucket);
        let length = (bucket.len() - start - OFFSET_BYTES) as u32;
        bucket[start..start + OFFSET_BYTES].copy_from_slice(&length.to_le_bytes());
        self.bytes += bucket.len() - start;
        if self.bytes >= OBJECT_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let mut offset = (usize::from(BUCKETS) + 1) * OFFSET_BYTES;
        let mut index = Vec::from((offset as u32).to_le_bytes());
        for bucket in &self.buckets {
            offset += bucket.len();
            index.extend((offset as u32).to_le_bytes());
        }
        let buckets = self.buckets.iter_mut().map(std::mem::take).filter(|one| !one.is_empty());
        let payload: PutPayload = [index].into_iter().chain(buckets).map(Bytes::from).collect();
        self.objects.count += 1;
        self.objects.bytes += offset as u64;
        self.bytes = 0;
        let path = self.objects.paths().last().expect("an object was just counted");
        self.storage.put(&path, payload).await.with_context(|| format!("cannot write {path}"))?;
        Ok(())
    }

    pub(super) async fn finish(mut self) -> anyhow::Result<Objects> {
        if self.bytes > 0 {
            self.flush().await?;
        }
        Ok(self.objects)
    }
}

pub(super) fn bucket_of(id: &str) -> u16 {
    (xxh3_64(id.as_bytes()) % u64::from(BUCKETS)) as u16
}

/// Overwrites the entries of an object for which `replace` returns another item. Each is padded to
/// its former length, so that a merge can go on reading the object by its offsets.
pub(super) fn overwrite(
    object: &mut [u8],
    replace: impl Fn(&Entry<'_>) -> Option<Item>,
) -> anyhow::Result<()> {
    let mut start = (usize::from(BUCKETS) + 1) * OFFSET_BYTES;
    while let Some(length) = object.get(start..).and_then(number) {
        let range = start + OFFSET_BYTES..start + OFFSET_BYTES + length as usize;
        start = range.end;
        let bytes = object.get_mut(range).context("it ends inside an entry")?;
        let entry: Entry<'_> = codec::decode_borrowed(bytes)?;
        let Some(item) = replace(&entry) else { continue };
        let encode = |padding: usize| {
            let body = Packed { length: 0, bytes: &vec![0; padding] };
            let mut encoded = Vec::new();
            codec::encode_into(&Entry { id: entry.id, item: item.clone(), body }, &mut encoded);
            encoded
        };
        let padded = encode(bytes.len().saturating_sub(encode(0).len()));
        ensure!(padded.len() == bytes.len(), "an entry cannot keep its length");
        bytes.copy_from_slice(&padded);
    }
    Ok(())
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_le_bytes)
}

/// Returns where an object has the entries of some buckets.
async fn locate(
    storage: &dyn ObjectStore,
    path: &Path,
    buckets: &Buckets,
) -> anyhow::Result<Range<u64>> {
    let at = |bucket: u16| u64::from(bucket) * OFFSET_BYTES as u64;
    let index = storage.get_range(path, at(buckets.start)..at(buckets.end + 1)).await?;
    let last = index.get(buckets.len() * OFFSET_BYTES..).and_then(number);
    let (first, last) = number(&index).zip(last).with_context(|| format!("{path} is cut off"))?;
    Ok(first.into()..last.into())
}

/// Calls `visit` for each entry in `buckets`, with the tag that its object has in `objects`.
pub(super) async fn visit(
    storage: &dyn ObjectStore,
    objects: impl Iterator<Item = (u32, Path)>,
    buckets: &Buckets,
    mut visit: impl FnMut(u32, Entry<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let located = stream::iter(objects).map(async |(tag, path)| {
        let Range { start, end } = locate(storage, &path, buckets).await?;
        let piece = move |at: u64| anyhow::Ok((tag, path.clone(), at..end.min(at + PIECE_BYTES)));
        anyhow::Ok(stream::iter((start..end).step_by(PIECE_BYTES as usize).map(piece)))
    });
    let pieces = located.buffered(READS_MAX).try_flatten().map_ok(async |(tag, path, range)| {
        let bytes = storage.get_range(&path, range.clone()).await?;
        ensure!(bytes.len() as u64 == range.end - range.start, "{path} is cut off");
        Ok((tag, path, bytes))
    });
    let mut pieces = std::pin::pin!(pieces.try_buffered(READS_MAX));
    // An entry can continue in the next piece of its object.
    let mut pending = Vec::new();
    while let Some((tag, path, bytes)) = pieces.try_next().await? {
        pending.extend_from_slice(&bytes);
        let mut used = 0;
        while let Some(length) = number(&pending[used..])
            && let Some(entry) = pending[used + OFFSET_BYTES..].get(..length as usize)
        {
            let entry = codec::decode_borrowed(entry);
            visit(tag, entry.with_context(|| format!("{path} is damaged"))?)?;
            used += OFFSET_BYTES + length as usize;
        }
        pending.drain(..used);
    }
    ensure!(pending.is_empty(), "a staged object ends inside an entry");
    Ok(())
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn each_entry_is_in_one_bucket_and_keeps_its_body() {
        let storage = Arc::new(InMemory::new());
        let mut writer = Writer::new(storage.clone(), "a/");
        let mut packer = Packer::default();
        let message = Message {
            sent: TimeMs(1),
            modified: None,
            is_zoneless: false,
            is_overridden: false,
            sequence: None,
            content: None,
            sketch: None,
        };
        // Random text hardly shrinks, so the entries fill several pieces.
        let text = |number: u64| (0..number * 40).map(|at| xxh3_64(&at.to_le_bytes()) as u8 % 128);
        for number in 0..600 {
            let body: Vec<u8> = text(number).collect();
            let body = packer.pack(&body).unwrap();
            let item = Item::Read(message.clone(), Position::default());
            writer.push(&Entry { id: &number.to_string(), item, body }).await.unwrap();
        }
        let objects = writer.finish().await.unwrap();
        assert!(objects.bytes > PIECE_BYTES * 5 / 4);
        let mut found = Vec::new();
        let mut context = DCtx::create();
        for buckets in [0..100, 100..BUCKETS] {
            let check = |_, entry: Entry<'_>| {
                let body = entry.body.unpack(&packer.dictionary, &mut context)?;
                found.push(entry.id.parse::<u64>()?);
                assert_eq!(body.len() as u64, found[found.len() - 1] * 40);
                Ok(())
            };
            visit(&*storage, objects.paths().map(|path| (0, path)), &buckets, check).await.unwrap();
        }
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..600));
    }
}
