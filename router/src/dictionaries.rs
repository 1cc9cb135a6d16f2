//! A cache of compression dictionaries. There are few, so none is evicted within an incarnation.
//! A new incarnation empties the cache, because a rewind lets IDs repeat.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use platbook_protocol::frame::{Dictionary, FrameError};
use platbook_protocol::history::calls::DictionaryName;
use platbook_protocol::rpc::{GetDictionary, RpcError};
use platbook_protocol::{ShardId, codec};
use tokio::time::Instant;
use tracing::warn;

use crate::error::Failure;
use crate::nodes::Leaders;
use crate::nodes::call::{CallError, call};
use crate::nodes::leader::Attempt;

/// The dictionaries fetched so far.
pub(crate) struct Dictionaries {
    leaders: Leaders,
    cache: ArcSwap<Cache>,
    /// Whether the newest dictionary is being fetched.
    is_fetching: AtomicBool,
}

/// The dictionaries of one incarnation.
#[derive(Clone, Default)]
struct Cache {
    incarnation: u64,
    known: Arc<BTreeMap<u32, Arc<Dictionary>>>,
    /// The dictionaries of earlier incarnations, with the time until which their frames may still
    /// be in flight. A frame carries only an ID, so that ID must have no other meaning until then.
    retired: BTreeMap<u32, (DictionaryName, Instant)>,
}

impl Cache {
    fn succeeded_by(&self, incarnation: u64) -> Cache {
        let until = Instant::now() + IN_FLIGHT_MAX;
        let retire = |(id, one): (&u32, &Arc<Dictionary>)| {
            (*id, (self.retired(*id).unwrap_or(DictionaryName::of(one)), until))
        };
        let mut retired = self.retired.clone();
        retired.extend(self.known.iter().map(retire));
        Cache { incarnation, known: Arc::default(), retired }
    }

    fn retired(&self, id: u32) -> Option<DictionaryName> {
        self.retired.get(&id).filter(|(_, until)| Instant::now() < *until).map(|(name, _)| *name)
    }

    fn may_compress_with(&self, dictionary: &Dictionary) -> bool {
        self.retired(dictionary.id()).is_none_or(|name| name == DictionaryName::of(dictionary))
    }

    fn names(&self) -> Vec<DictionaryName> {
        let usable = self.known.values().filter(|one| self.retired(one.id()).is_none());
        let retired = self.retired.keys().filter_map(|id| self.retired(*id));
        usable.map(|one| DictionaryName::of(one)).chain(retired).collect()
    }
}

/// An upper bound on the time between compressing a listing and proposing it.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(10 * 60);
/// Timeout for fetching the newest dictionary.
const FETCH_MS_MAX: u64 = 5_000;

impl Dictionaries {
    /// Creates an empty cache that fetches through `leaders`.
    pub(crate) fn new(leaders: Leaders) -> Dictionaries {
        Dictionaries { leaders, cache: ArcSwap::default(), is_fetching: AtomicBool::new(false) }
    }

    /// Returns the cache of the current incarnation.
    fn cache(&self) -> Arc<Cache> {
        let incarnation = self.leaders.cluster_view().map().map_or(0, |map| map.incarnation);
        if self.cache.load().incarnation < incarnation {
            self.cache.rcu(|cache| {
                if cache.incarnation < incarnation {
                    Arc::new(cache.succeeded_by(incarnation))
                } else {
                    Arc::clone(cache)
                }
            });
        }
        self.cache.load_full()
    }

    /// Returns the dictionaries that frames in flight may have been compressed with.
    pub(crate) fn names(&self) -> Vec<DictionaryName> {
        self.cache().names()
    }

    /// Returns the newest dictionary that has been fetched.
    pub(crate) fn newest_name(&self) -> Option<DictionaryName> {
        self.known().last_key_value().map(|(_, one)| DictionaryName::of(one))
    }

    /// Returns the cached dictionaries.
    pub(crate) fn known(&self) -> Arc<BTreeMap<u32, Arc<Dictionary>>> {
        self.cache().known.clone()
    }

    /// Returns the dictionary with this ID, fetching it if necessary. ID 0 means no dictionary.
    pub(crate) async fn get(
        &self,
        id: u32,
        deadline: Instant,
    ) -> Result<Option<Arc<Dictionary>>, Failure> {
        if id == 0 {
            return Ok(None);
        }
        let before = self.cache();
        if let Some(known) = before.known.get(&id) {
            return Ok(Some(known.clone()));
        }
        let shard = ShardId::SYSTEM;
        let fetch = |attempt| fetch(attempt, id);
        let bytes = self.leaders.ask(shard, deadline, None, fetch).await?;
        let unusable = |error: FrameError| {
            let reason = format!("dictionary {id}: {error}").into();
            Failure::Refused { shard, reason }
        };
        let dictionary = Dictionary::try_new(id, bytes).map_err(unusable)?;
        self.cache.rcu(|cache| {
            let mut cache = Cache::clone(cache);
            if cache.incarnation == before.incarnation {
                Arc::make_mut(&mut cache.known).insert(id, dictionary.clone());
            }
            cache
        });
        Ok(Some(dictionary))
    }

    /// Returns the dictionary to compress with. While a newer one is being fetched, this is the
    /// latest cached one, so a write never waits or fails for the sake of compression ratio.
    pub(crate) fn newest(self: &Arc<Self>) -> Option<Arc<Dictionary>> {
        let id = self.leaders.cluster_view().dictionary();
        let cache = self.cache();
        let newest = cache.known.get(&id);
        if newest.is_none() && id != 0 && !self.is_fetching.swap(true, Ordering::AcqRel) {
            let this = self.clone();
            tokio::spawn(async move {
                let deadline = Instant::now() + Duration::from_millis(FETCH_MS_MAX);
                if let Err(error) = this.get(id, deadline).await {
                    warn!(id, %error, "compressing without the newest dictionary");
                }
                this.is_fetching.store(false, Ordering::Release);
            });
        }
        let newest = newest.or_else(|| cache.known.values().next_back());
        newest.filter(|dictionary| cache.may_compress_with(dictionary)).cloned()
    }
}

async fn fetch(attempt: Attempt, id: u32) -> Result<Vec<u8>, CallError> {
    let Attempt { link, cluster, deadline } = attempt;
    let request = codec::encode(&GetDictionary { id }).into();
    match call::<Option<Vec<u8>>>(&link, "dictionary", Some(cluster), request, deadline).await? {
        Some(bytes) => Ok(bytes),
        // The ID exists, so this is a follower that has not applied it yet. Try another node.
        None => Err(CallError::Node(RpcError::Unavailable {
            shard: ShardId::SYSTEM,
            reason: format!("the node does not have dictionary {id} yet"),
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(cache: Cache, bytes: &[u8]) -> (Cache, Arc<Dictionary>) {
        let dictionary = Dictionary::try_new(1, bytes.to_vec()).unwrap();
        (Cache { known: Arc::new([(1, dictionary.clone())].into()), ..cache }, dictionary)
    }

    #[tokio::test(start_paused = true)]
    async fn a_reused_id_compresses_nothing_while_older_frames_may_be_in_flight() {
        let (before, lost) = with(Cache::default(), b"the dictionary before the rewind");
        let (after, new) = with(before.succeeded_by(3), b"the dictionary after the rewind");
        assert!(after.may_compress_with(&lost), "a restore keeps the dictionaries");
        assert!(!after.may_compress_with(&new));
        assert_eq!(after.names(), [DictionaryName::of(&lost)]);
        tokio::time::advance(IN_FLIGHT_MAX).await;
        assert!(after.may_compress_with(&new));
        assert_eq!(after.names(), [DictionaryName::of(&new)]);
    }
}
