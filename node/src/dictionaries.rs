//! Keeps frames that the cluster could not decode out of the log.
//!
//! A router that outlives a rewind of the disks may compress with a dictionary that no longer
//! exists, or whose ID now belongs to another one. Routers name their dictionaries by content. For
//! a caller that does not, the frame that gained most from each dictionary is decompressed, and its
//! checksum shows whether the dictionary is the right one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::ShardId;
use platbook_protocol::command::{Operation, Operations, Submission};
use platbook_protocol::frame::{Decompressor, Dictionary, FrameHead};
use platbook_protocol::history::calls::DictionaryName;
use platbook_protocol::rpc::GetDictionary;

use crate::client;
use crate::node::Node;

const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A cache of dictionaries by incarnation and ID. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Dictionaries(Arc<Mutex<Cache>>);

type Cache = BTreeMap<(u64, u32), Arc<Dictionary>>;

impl Dictionaries {
    /// Returns the ID of a dictionary that `ops` need and that the cluster does not have.
    pub(crate) async fn missing(
        &self,
        node: &Node,
        ops: &[u8],
        named: &[DictionaryName],
    ) -> Option<u32> {
        for (id, frame) in samples(ops) {
            let name = named.iter().find(|name| name.id == id);
            if !self.find(node, id, |dictionary| fits(dictionary, name, frame)).await {
                return Some(id);
            }
        }
        None
    }

    /// Looks for a fitting dictionary in the cache, and then in each replica of the system shard.
    async fn find(&self, node: &Node, id: u32, fits: impl Fn(&Arc<Dictionary>) -> bool) -> bool {
        let view = node.cluster_view();
        let Some(map) = view.map() else { return false };
        let cached = self.cache().get(&(map.incarnation, id)).cloned();
        if cached.is_some_and(|dictionary| fits(&dictionary)) {
            return true;
        }
        let adopt = |bytes: Option<Vec<u8>>| {
            let loaded = bytes.and_then(|bytes| Dictionary::try_new(id, bytes).ok());
            let Some(dictionary) = loaded.filter(&fits) else { return false };
            let mut cache = self.cache();
            cache.retain(|(incarnation, _), _| *incarnation >= map.incarnation);
            cache.insert((map.incarnation, id), dictionary);
            true
        };
        let local = node.shards().get(ShardId::SYSTEM);
        if adopt(local.and_then(|system| system.store().dictionary(id).ok().flatten())) {
            return true;
        }
        // The local replica may be absent, or may not have applied the dictionary yet.
        let members = map.shard(ShardId::SYSTEM).map(|shard| shard.replicas.clone());
        for member in members.unwrap_or_default() {
            let is_other = member.node != node.config().node();
            let Some(address) = view.address(member.node).filter(|_| is_other) else { continue };
            let request = GetDictionary { id };
            let asked =
                client::call_pooled(view, &address, "/rpc/dictionary", &request, FETCH_TIMEOUT);
            if adopt(asked.await.unwrap_or(None)) {
                return true;
            }
        }
        false
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the dictionaries that `ops` need, each with the frame that it shrank most.
fn samples(ops: &[u8]) -> BTreeMap<u32, &[u8]> {
    let gain = |frame: &[u8]| FrameHead::raw_bytes_of(frame).saturating_sub(frame.len());
    let mut samples = BTreeMap::new();
    for op in Operations::proposed(ops).flatten() {
        if let Operation::Write { body, .. }
        | Operation::Admit(Submission { body: Some(body), .. })
        | Operation::Deliver(Submission { body: Some(body), .. })
        | Operation::Report { body: Some(body), .. } = op
            && let Ok((FrameHead { dictionary: id @ 1.., .. }, _)) = FrameHead::parse(body.frame)
        {
            let best = samples.entry(id).or_insert(body.frame);
            if gain(body.frame) > gain(best) {
                *best = body.frame;
            }
        }
    }
    samples
}

/// Returns whether `frame` was compressed with `dictionary`.
fn fits(dictionary: &Arc<Dictionary>, name: Option<&DictionaryName>, frame: &[u8]) -> bool {
    if let Some(name) = name {
        return *name == DictionaryName::of(dictionary);
    }
    let mut decompressor = Decompressor::new();
    decompressor.add(dictionary.clone());
    decompressor.decompress(frame).is_ok()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::command::Operation;
    use platbook_protocol::frame::Compressor;
    use platbook_protocol::op::{Body, OpList};
    use platbook_protocol::{Digest, Revision, Zip};

    use super::*;

    #[test]
    fn a_frame_fits_only_the_dictionary_that_compressed_it() {
        let text = |seed: u64| (0..200).map(|n| (n * seed).to_string()).collect::<String>();
        let [own, other] = [7, 11].map(|seed| Dictionary::try_new(1, text(seed).into()).unwrap());
        let mut compressor = Compressor::try_new(Some(&own)).unwrap();
        let frames = ["{}".into(), text(7)].map(|raw| compressor.compress(raw.as_bytes()).unwrap());
        let mut ops = OpList::default();
        for frame in &frames {
            let (zip, revision, digest) = (Zip::Unknown, Revision(1), Digest([0; 16]));
            let body = Body { summary: &[], frame };
            ops.push(&Operation::Write { id: "a", zip, revision, digest, body, cause: None });
        }
        let sample = samples(ops.bytes())[&1];
        assert_eq!(sample, frames[1], "the other frame decodes with any dictionary");
        for name in [None, Some(&DictionaryName::of(&own))] {
            assert!(fits(&own, name, sample) && !fits(&other, name, sample));
        }
    }
}
