//! Divides the markets among the members of a consumer group.
//!
//! Every member computes the same assignment from the list of members, and stores the rows of its
//! own markets. Requests follow what the members report that they hold, not the assignment. A
//! member gives a market up only when its successors hold it, so a change of membership interrupts
//! no request.

mod absences;
mod assign;
mod reads;
mod share;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, Response};
use platbook_client::{Client, ClientFlags};
use platbook_http::Limits;
use platbook_protocol::group::is_name;
use platbook_runtime::{Assignment, Monitor, Remote, Roster};
use platbook_server::blocking::blocking;
use platbook_valuation::MarketId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::absences::Absences;
pub(crate) use self::reads::{BlockingGroup, Read, version};
use self::share::Share;
use crate::engine::{Engine, Stamp, State, Summary, Tenure};

/// The routes between members. Their messages are not part of the API.
pub(crate) const PEER_PATH: &str = "/v1/comps/peer-1";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LIMITS: Limits = Limits { timeout: Duration::from_secs(4), response_bytes: 256 << 20 };
/// A member that is further behind is asked last.
const LAG_MAX: Duration = Duration::from_secs(15);
/// Tells this process apart from another with the same `--member`.
static INSTANCE: LazyLock<u64> = LazyLock::new(rand::random);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct GroupArgs {
    /// Divide the markets among the replicas in this consumer group
    #[arg(long, value_name = "NAME", env = "PLATBOOK_COMPS_GROUP")]
    #[arg(requires_all = ["member", "member_url"])]
    group: Option<String>,
    /// Name of this replica in --group, which should stay the same across restarts
    #[arg(long, value_name = "NAME", env = "PLATBOOK_COMPS_MEMBER", requires = "group")]
    member: Option<String>,
    /// URL of each replica in --group, in which `{member}` stands for its name
    #[arg(long, value_name = "URL", env = "PLATBOOK_COMPS_MEMBER_URL", requires = "group")]
    member_url: Option<String>,
}

/// What a member can answer for.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Holdings {
    /// Sorted by market.
    pub(crate) markets: Vec<(MarketId, Summary)>,
    pub(crate) pending: BTreeSet<MarketId>,
    /// The counts of the markets that it stores.
    pub(crate) listings: Vec<(MarketId, u64)>,
    known: BTreeSet<MarketId>,
    fits: Vec<(Tenure, MarketId, Stamp)>,
    is_lagging: bool,
    inputs: u64,
    instance: u64,
}

pub(crate) fn is_lagging(state: &State, monitor: &Monitor) -> bool {
    !state.is_current() || monitor.lag() > LAG_MAX
}

impl Holdings {
    pub(crate) fn of(engine: &Engine, monitor: &Monitor) -> Holdings {
        let listings = engine.database.catalog().listings();
        let state = engine.state();
        Holdings {
            markets: state.held.clone().into_iter().collect(),
            pending: state.pending(),
            listings,
            known: state.known.clone(),
            fits: state.fits(),
            is_lagging: is_lagging(&state, monitor),
            inputs: engine.inputs,
            instance: *INSTANCE,
        }
    }

    /// Returns the fits that other holders may take. Those of a lagging member lack sales.
    pub(crate) fn offered_fits(&self) -> &[(Tenure, MarketId, Stamp)] {
        if self.is_lagging { &[] } else { &self.fits }
    }

    fn has(&self, market: MarketId) -> bool {
        self.markets.binary_search_by_key(&market, |(id, _)| *id).is_ok()
    }
}

#[derive(Default)]
struct Directory {
    remotes: BTreeMap<String, Arc<Remote>>,
    /// The other members that answered their last request.
    holdings: BTreeMap<String, Holdings>,
    /// The members whose valuations would differ from this one's. They get none of its markets.
    incompatible: BTreeSet<String>,
    /// The markets that have had a holder, and without which a list would be incomplete.
    expected: BTreeSet<MarketId>,
}

pub(crate) struct Group {
    name: String,
    member: String,
    url: String,
    credentials: ClientFlags,
    directory: Mutex<Directory>,
}

impl Group {
    /// Returns `None` without `--group`.
    pub(crate) fn new(args: &GroupArgs, credentials: &ClientFlags) -> Result<Option<Group>> {
        let GroupArgs { group: Some(name), member: Some(member), member_url: Some(url) } =
            args.clone()
        else {
            return Ok(None);
        };
        ensure!(
            is_name(&name) && is_name(&member),
            "--group and --member must have 1 to 64 letters, digits, dots, dashes or underscores"
        );
        ensure!(
            url.contains("{member}"),
            "--member-url must contain `{{member}}`, as in https://{{member}}.example.com:8088"
        );
        let credentials = credentials.clone();
        let group = Group { name, member, url, credentials, directory: Mutex::default() };
        group.remote(&group.member).context("invalid --member-url")?;
        Ok(Some(group))
    }

    fn directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remote(&self, member: &str) -> Result<Arc<Remote>> {
        let remotes = &mut self.directory().remotes;
        if !remotes.contains_key(member) {
            let url = self.url.replace("{member}", member).parse()?;
            remotes.insert(member.to_string(), Arc::new(Remote::new(&url, &self.credentials)?));
        }
        Ok(remotes[member].clone())
    }

    /// Returns the other members that are reachable.
    pub(crate) fn peers(&self) -> BTreeMap<String, Holdings> {
        self.directory().holdings.clone()
    }

    /// Chooses another member that holds a market.
    pub(crate) fn holder(&self, market: MarketId, failed: &BTreeSet<String>) -> Option<String> {
        let directory = self.directory();
        let all = directory.holdings.iter();
        let able = all.filter(|(member, held)| held.has(market) && !failed.contains(*member));
        let best =
            able.min_by_key(|(name, held)| (held.is_lagging, assign::affinity(name, market)));
        best.map(|(member, _)| member.clone())
    }

    pub(crate) fn expects(&self, market: MarketId) -> bool {
        self.directory().expected.contains(&market)
    }

    /// Sends a request with this replica's credentials. An unreachable member is not chosen again
    /// until it answers a poll.
    pub(crate) async fn call(
        &self,
        member: &str,
        route: &str,
        body: Vec<u8>,
    ) -> Result<Response<Bytes>> {
        let remote = self.remote(member)?;
        let request = remote.request(Method::POST, &format!("{PEER_PATH}/{route}")).await?;
        let response = remote.http.send(request, body, LIMITS).await;
        Ok(response.inspect_err(|_| drop(self.directory().holdings.remove(member)))?)
    }

    async fn holdings(&self, member: &str) -> Result<Holdings> {
        let response = self.call(member, "holdings", Vec::new()).await?;
        if !response.status().is_success() {
            self.directory().holdings.remove(member);
            return Err(self.remote(member)?.error(response.status(), response.body()));
        }
        Ok(serde_json::from_slice(response.body())?)
    }

    /// Warns if this member's own URL leads to another process. That is not an error, because a
    /// name may briefly resolve to the replica that this one replaces.
    async fn check_name(&self) {
        let found = loop {
            // The other members report a URL that does not answer.
            match self.holdings(&self.member).await {
                Ok(found) => break found,
                Err(_) => sleep(5 * POLL_INTERVAL).await,
            }
        };
        if found.instance != *INSTANCE {
            tracing::warn!(
                member = self.member,
                "another replica answers to this name; give each one its own --member"
            );
        }
    }

    async fn poll(&self, member: &str, inputs: u64) -> Result<()> {
        let holdings = self.holdings(member).await?;
        let mut directory = self.directory();
        if holdings.inputs != inputs {
            directory.holdings.remove(member);
            directory.incompatible.insert(member.to_string());
            bail!("it has other --sales, another field mapping or another model");
        }
        directory.incompatible.remove(member);
        directory.expected.extend(holdings.markets.iter().map(|(id, _)| id));
        directory.holdings.insert(member.to_string(), holdings);
        Ok(())
    }

    async fn follow(
        &self,
        engine: &Arc<Engine>,
        monitor: &Monitor,
        roster: &watch::Sender<Assignment>,
    ) -> Result<()> {
        let mut unreachable = BTreeSet::new();
        let mut absences = Absences::default();
        loop {
            let mut members = roster.borrow().members.clone();
            // A session also expires while the store is unavailable, so a former member is asked
            // for as long as it answers.
            let mut others: BTreeSet<_> = self.peers().into_keys().chain(members.clone()).collect();
            others.remove(&self.member);
            self.directory().remotes.retain(|member, _| others.contains(member));
            let results =
                join_all(others.iter().map(|member| self.poll(member, engine.inputs))).await;
            let reported = std::mem::take(&mut unreachable);
            for (member, result) in others.into_iter().zip(results) {
                let Err(error) = result else { continue };
                if !reported.contains(&member) {
                    let error = format!("{error:#}");
                    tracing::warn!(member, error, "cannot use the replica at --member-url");
                }
                unreachable.insert(member);
            }
            engine.offer_fits(self.peers().values().flat_map(Holdings::offered_fits).copied());
            let own = Holdings::of(engine, monitor);
            members.extend(absences.awaited(&members, &self.peers(), &own, Instant::now()));
            members.retain(|member| !self.directory().incompatible.contains(member));
            if !members.is_empty() {
                self.rebalance(engine, &members).await?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn rebalance(&self, engine: &Arc<Engine>, members: &[String]) -> Result<()> {
        let peers = self.peers();
        engine.discover(peers.values().flat_map(|peer| peer.known.iter().copied()));
        let known = engine.state().known.clone();
        let assignment = if engine.state().position.is_complete {
            assign::assign(&known, members)
        } else {
            known.iter().map(|market| (*market, assign::preferred(*market, members))).collect()
        };
        let Share { own, elsewhere, may_trim } =
            Share::of(&self.member, members, assignment, &peers);
        let engine = engine.clone();
        let trimmed = blocking(move || {
            engine.assign(own, &elsewhere);
            if may_trim { engine.trim(&known) } else { Ok(()) }
        });
        if let Err(error) = trimmed.await? {
            tracing::warn!(error = format!("{error:#}"), "cannot drop other replicas' markets");
        }
        Ok(())
    }
}

/// Takes part in the group until `stop` is cancelled.
pub(crate) async fn attend(
    group: Option<&Group>,
    is_new: bool,
    engine: &Arc<Engine>,
    client: &Client,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    // A member that is catching up could not fit the markets assigned to it. A new one joins at
    // once, because it must know its share to store no more than that.
    while !is_new && !engine.state().is_current() && !stop.is_cancelled() {
        sleep(POLL_INTERVAL / 10).await;
    }
    let assignment = watch::Sender::default();
    let roster = Roster::new(client, &group.name, &group.member);
    let renew = async {
        let check = stop.run_until_cancelled(group.check_name());
        tokio::join!(roster.run(&assignment, monitor, stop), check);
        Ok(())
    };
    let follow = async {
        stop.run_until_cancelled(group.follow(engine, monitor, &assignment)).await.transpose()
    };
    tokio::try_join!(renew, follow).map(drop)
}
