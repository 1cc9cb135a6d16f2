//! Reads from the databases of other members, which store the blocks that this one does not.
//!
//! A response is the encoding of an `Option`, which is `None` if the member cannot answer, usually
//! because it has dropped the block since it was last polled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bincode::{Decode, Encode};
use futures_util::future::join_all;
use platbook_client::Client;
use platbook_protocol::{Revision, codec};
use platbook_runtime::verify::Version;
use platbook_server::blocking::blocking;
use platbook_valuation::{BlockId, MarketId};
use tokio::runtime::Handle;

use super::Group;
use crate::database::{Directory, Place, RowPage, Standing};
use crate::engine::{Engine, Holders, Tenure, own_blocks};
use crate::row::{Key, block_of};

const ROSTER_TIMEOUT: Duration = Duration::from_secs(5);
const NO_HOLDER: &str = "no replica that stores the market is reachable";

#[derive(Debug, Decode, Encode)]
pub(crate) enum Read {
    /// A [`RowPage`] from a range of keys within one block.
    Rows { first: Key, last: Key },
    /// The number of prices.
    Count { place: Place, block: BlockId },
    /// The revision and block of a live listing.
    Revision { id: String },
    /// A [`RevisionPage`] from the ID `first`, with the writes acknowledged before `min_at`.
    Revisions { blocks: BTreeSet<BlockId>, first: String, min_at: u64 },
    /// The [`Directory`], if the member has the same inputs.
    Directory { inputs: u64 },
    /// The stored fit of the market that values a block.
    Fit { tenure: Tenure, block: BlockId },
}

/// The revisions of some live listings, and the ID at which more follow.
type RevisionPage = (Vec<(String, u64)>, Option<String>);

fn live(revision: u64) -> Version {
    Version { revision: Revision(revision), is_live: true }
}

impl Read {
    /// Returns the response. The standing of a block is checked last, because it may be dropped
    /// during the read.
    pub(crate) fn answer(self, engine: &Engine, is_lagging: bool) -> Result<Vec<u8>> {
        let database = &engine.database;
        let has = |block| database.catalog().has(block) && engine.state().position.is_complete;
        Ok(match self {
            Read::Rows { first, last } => {
                let page = database.page(first..=last)?;
                codec::encode(&has(block_of(first)).then_some(page))
            }
            Read::Count { place, block } => {
                let count = database.count(place, block)?;
                codec::encode(&has(block).then_some(count))
            }
            Read::Revision { id } => {
                let found = database.version(&id)?.filter(|(version, _)| version.is_live);
                codec::encode(&Some(found.map(|(version, block)| (version.revision.0, block))))
            }
            Read::Revisions { blocks, first, .. } => {
                let mut found = Vec::new();
                let next = database.versions(&first, |id, version, block| {
                    if version.is_live && blocks.contains(&block) {
                        found.push((id.to_string(), version.revision.0));
                    }
                    Ok(())
                })?;
                let page: RevisionPage = (found, next);
                codec::encode(&blocks.into_iter().all(has).then_some(page))
            }
            Read::Directory { inputs } => {
                // The stored position is ahead of the catalog while a commit is being published.
                let position = engine.state().position.clone();
                let is_usable = position.is_complete && !position.has_unplaced && !is_lagging;
                let token = position.token.filter(|_| is_usable && inputs == engine.inputs);
                codec::encode(&token.map(|token| database.directory(token)))
            }
            Read::Fit { tenure, block } => {
                codec::encode(&engine.fit_record(tenure, MarketId::of(block))?)
            }
        })
    }
}

impl Group {
    async fn read<T: Decode<()>>(&self, member: &str, read: &Read) -> Result<T> {
        let response = self.call(member, "read", codec::encode(read)).await?;
        if !response.status().is_success() {
            return Err(self.remote(member)?.error(response.status(), response.body()));
        }
        codec::decode::<Option<T>>(response.body())?.context("it no longer stores the market")
    }

    /// Chooses a member that stores a block, because it holds a market that reads it.
    fn keeper(&self, block: BlockId, failed: &BTreeSet<String>) -> Option<String> {
        let mut markets = [MarketId::of(block)].into_iter().chain(MarketId::reading(block));
        markets.find_map(|market| self.holder(market, failed))
    }

    async fn read_block<T: Decode<()>>(&self, block: BlockId, read: Read) -> Result<T> {
        let mut failed = BTreeSet::new();
        while let Some(member) = self.keeper(block, &failed) {
            if let Ok(found) = self.read(&member, &read).await {
                return Ok(found);
            }
            failed.insert(member);
        }
        bail!(NO_HOLDER)
    }

    pub(crate) async fn rows(&self, first: Key, last: Key) -> Result<RowPage> {
        self.read_block(block_of(first), Read::Rows { first, last }).await
    }

    /// Reads the newest fit of a market that another member has offered.
    async fn fit(&self, tenure: Tenure, id: MarketId) -> Result<Vec<u8>> {
        let newest = {
            let directory = self.directory();
            let offers = directory.holdings.iter().filter_map(|(member, held)| {
                let found = held.offered_fits().iter().find(|it| (it.0, it.1) == (tenure, id));
                found.map(|(.., stamp)| (*stamp, member.clone()))
            });
            offers.max()
        };
        let ((_, member), block) = newest.zip(own_blocks(id).next()).context(NO_HOLDER)?;
        self.read(&member, &Read::Fit { tenure, block }).await
    }

    /// Returns the version of a listing if it is live in one of `blocks`.
    pub(crate) async fn version(
        &self,
        id: &str,
        blocks: &BTreeSet<BlockId>,
    ) -> Result<Option<Version>> {
        let read = Read::Revision { id: id.to_string() };
        let members: Vec<String> = self.directory().holdings.keys().cloned().collect();
        let asked = members.iter().map(|member| self.read::<Option<(u64, BlockId)>>(member, &read));
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        let mut newest = None;
        let mut failed = BTreeSet::new();
        for (member, answer) in members.iter().zip(answers) {
            match answer {
                Ok(Some((revision, block))) if blocks.contains(&block) => {
                    newest = newest.max(Some(live(revision)));
                }
                Ok(_) => {}
                Err(_) => drop(failed.insert(member.clone())),
            }
        }
        let is_answered = |block: &BlockId| self.keeper(*block, &failed).is_some();
        ensure!(newest.is_some() || blocks.iter().all(is_answered), NO_HOLDER);
        Ok(newest)
    }

    /// Visits the live listings in `blocks`, one page at a time.
    pub(crate) async fn versions(
        &self,
        blocks: &BTreeSet<BlockId>,
        min_at: u64,
        visit: &mut (dyn FnMut(&str, Version) -> Result<()> + Send),
    ) -> Result<()> {
        let mut shares: BTreeMap<String, BTreeSet<BlockId>> = BTreeMap::new();
        for block in blocks {
            let member = self.keeper(*block, &BTreeSet::new()).context(NO_HOLDER)?;
            shares.entry(member).or_default().insert(*block);
        }
        for (member, blocks) in shares {
            let mut next = Some(String::new());
            while let Some(first) = next {
                let read = Read::Revisions { blocks: blocks.clone(), first, min_at };
                let page = self.read::<RevisionPage>(&member, &read).await;
                let revisions;
                (revisions, next) = page.with_context(|| format!("cannot read from {member}"))?;
                revisions.iter().try_for_each(|(id, revision)| visit(id, live(*revision)))?;
            }
        }
        Ok(())
    }

    /// Starts an empty replica at the position of a running member. Without one, the replica reads
    /// a snapshot of the whole store.
    pub(crate) async fn adopt(&self, engine: &Arc<Engine>, client: &Client) -> Result<()> {
        let group = client.with_deadline(ROSTER_TIMEOUT).group(&self.name);
        let Ok(Some(status)) = group.status().await else { return Ok(()) };
        let read = Read::Directory { inputs: engine.inputs };
        for member in status.summary.members.into_iter().map(|one| one.member) {
            if member != self.member
                && let Ok(directory) = self.read::<Directory>(&member, &read).await
            {
                tracing::info!(member, "starting at the position of another replica");
                let engine = engine.clone();
                return blocking(move || engine.adopt(directory)).await?;
            }
        }
        Ok(())
    }
}

/// Returns this replica's version of a listing, or that of the replicas that store its block.
pub(crate) async fn version(
    engine: &Arc<Engine>,
    group: Option<&Group>,
    id: &str,
) -> Result<Option<Version>> {
    let own = {
        let engine = engine.clone();
        let id = id.to_string();
        blocking(move || engine.database.version(&id)).await??.map(|(version, _)| version)
    };
    if own.is_some_and(|own| own.is_live) {
        return Ok(own);
    }
    let elsewhere = engine.database.catalog().blocks(|it| it != Standing::Stored);
    if elsewhere.is_empty() {
        return Ok(own);
    }
    Ok(own.max(group.context("markets are still being loaded")?.version(id, &elsewhere).await?))
}

/// Lets the engine's threads wait for the group.
pub(crate) struct BlockingGroup {
    pub(crate) group: Arc<Group>,
    pub(crate) runtime: Handle,
}

impl Holders for BlockingGroup {
    fn page(&self, first: Key, last: Key) -> Result<RowPage> {
        self.runtime.block_on(self.group.rows(first, last))
    }

    fn count(&self, place: Place, block: BlockId) -> Result<u64> {
        self.runtime.block_on(self.group.read_block(block, Read::Count { place, block }))
    }

    fn fit(&self, tenure: Tenure, id: MarketId) -> Result<Vec<u8>> {
        self.runtime.block_on(self.group.fit(tenure, id))
    }
}
