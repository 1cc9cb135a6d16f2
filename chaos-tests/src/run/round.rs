//! Drives a run: starts the workload, injects one fault at a time, waits for each recovery, and
//! checks the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::fault::{Fault, Requirement};
use super::feed::{Feed, FeedTask};
use super::follower::Follower;
use super::injector::{Injector, can_trace};
use super::report::{InjectedFault, Leaders, Report};
use super::target::Target;
use crate::load::shard_keys::shard_keys;
use crate::load::{Load, Outcome};
use crate::operator::now_ms;
use crate::ordering::{self, Workloads};
use crate::registers::{Registers, run as registers};
use crate::status::Status;
use crate::undo::Watchdog;
use crate::{Error, http, wait};

/// Every shard must recover from a fault within this time.
const RECOVERS_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for a recovery. It exceeds the limit so that a slow recovery is reported with its
/// duration.
const WAITED_MAX: Duration = Duration::from_secs(60);
/// Upper bound of the random delay between a recovery and the next fault, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_500;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The allowed increase of a shard's term per fault, covering elections and the transfer back to
/// the preferred leader. Flapping links cause the most elections.
const TERMS_PER_FAULT_MAX: u64 = 12;
/// The number of clients and of the listings they share. There are few listings so that requests
/// overlap.
const CLIENTS: u32 = 6;
const LISTINGS: u32 = 12;
/// What `cluster verify` has checked.
const VERIFIED: &str = "all replicas are identical; rows and registers agree";

/// The scenario's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How long faults are injected.
    pub length: Duration,
    /// The faults to draw from.
    pub faults: Vec<Fault>,
    /// The seed for all random choices.
    pub seed: u64,
    /// Minimum interval between a client's requests.
    pub pause: Duration,
    /// Version of the program, for the report.
    pub version: String,
}

/// Runs the scenario, calling `progress` after each fault. `watchdog` reverts the faults if this
/// process dies.
pub async fn run(
    target: &mut Target,
    feed: Option<Feed>,
    watchdog: Watchdog,
    plan: &Plan,
    progress: &mut dyn FnMut(&str),
) -> Result<Report, Error> {
    let faults = injectable(target, &plan.faults, progress)?;
    let (router, began_ms) = (target.router(), now_ms());
    let status = Status::of(&router).await?;
    let keys = shard_keys(&status, 1, &format!("chaos-{began_ms}"))?;
    let mut zips: Vec<String> = keys.iter().flat_map(|client| client.zips.clone()).collect();
    let mut ids: Vec<String> = keys.iter().flat_map(|client| client.ids.clone()).collect();
    let load = Load::start(&router, keys, plan.pause * 4).await?;
    let clients = Registers::start(&registers::Plan {
        routers: vec![router.clone()],
        name: format!("chaos-{began_ms}-shared"),
        clients: CLIENTS,
        listings: LISTINGS,
        seed: plan.seed,
        pause: plan.pause,
    });
    zips.extend(clients.listings().iter().flat_map(|(_, zips)| zips.clone()));
    ids.extend(clients.listings().iter().map(|(id, _)| id.clone()));
    let ordering = OrderingTask::start(&router, &format!("chaos-{began_ms}"), plan);
    zips.extend(ordering::ZIPS.map(String::from));
    let began = clients.origin();
    let feed = match target {
        Target::Own(own) => feed.map(|feed| FeedTask::start(&own.cluster, feed, plan.length)),
        Target::Running(_) => None,
    };
    // On an existing cluster, consume only new changes.
    let has_state = matches!(target, Target::Own(_));
    let mut run = Run {
        terms: status.terms(),
        began,
        sampler: LeaderSampler::start(&router, began),
        injector: Injector::new(plan.seed, watchdog),
        followers: vec![Follower::start(&router, has_state, began)],
        report: Report::new(plan, began_ms, target.nodes(), &status),
    };
    while run.began.elapsed() < plan.length && !load.went_back() {
        // A second consumer starts halfway, so that it reads the initial state during faults.
        if run.followers.len() == 1 && run.began.elapsed() > plan.length / 2 {
            run.followers.push(Follower::start(&router, has_state, began));
        }
        let (fault, pause) = run.injector.draw(&faults, PAUSE_MS_MAX);
        tokio::time::sleep(pause).await;
        run.round(target, &clients, fault, progress).await?;
    }
    progress("checking the results");
    ordering.workloads.stop();
    // There is a client for each shard. Beside many of them, the checks would miss their deadlines.
    let stopped = run.stop_clients(load, clients).await;
    ids.extend(ordering.end(&mut run.report).await);
    let report = match stopped {
        Ok(()) => run.verify(target, feed, zips).await,
        Err(error) => Err(error),
    };
    if let Target::Running(_) = target {
        clear(&router, &ids).await?;
    }
    report
}

/// Returns the requested faults that the target supports, or an error if there are none.
fn injectable(
    target: &Target,
    wanted: &[Fault],
    progress: &mut dyn FnMut(&str),
) -> Result<Vec<Fault>, Error> {
    let traces = can_trace();
    let mut found = Vec::new();
    for fault in wanted {
        let lacks = match fault.needs() {
            Requirement::Tracer if !traces => Some("requires strace and permission to trace"),
            _ => target.lacks(*fault),
        };
        match lacks {
            None => found.push(*fault),
            Some(why) => progress(&format!("left out: {}; {why}", fault.name())),
        }
    }
    match found.is_empty() {
        true => Err(Error::Violated { what: "no requested fault is supported".to_string() }),
        false => Ok(found),
    }
}

/// Deletes the run's listings from an existing cluster.
async fn clear(router: &str, ids: &[String]) -> Result<(), Error> {
    let mut connection = http::Connection::to(router);
    for id in ids {
        let path = format!("/v1/listings/{id}");
        let response = connection.delete(&path, &[]).await?;
        if !matches!(response.status, 200 | 404) {
            let what = format!("DELETE {path}: {} {}", response.status, response.text());
            return Err(Error::Violated { what });
        }
    }
    Ok(())
}

/// The running [`ordering`] workloads, which are aborted on drop.
struct OrderingTask {
    workloads: Arc<Workloads>,
    routers: Vec<String>,
    task: JoinHandle<()>,
}

impl OrderingTask {
    fn start(router: &str, name: &str, plan: &Plan) -> OrderingTask {
        let workloads = Arc::new(Workloads::new(name, plan.seed, plan.pause * 4));
        let routers = vec![router.to_string()];
        let (own, to) = (workloads.clone(), routers.clone());
        OrderingTask { workloads, routers, task: tokio::spawn(async move { own.run(&to).await }) }
    }

    /// Waits for the stopped workloads, reports their findings and returns their listing IDs.
    async fn end(mut self, report: &mut Report) -> BTreeSet<String> {
        report.violations.extend((&mut self.task).await.err().map(|panic| panic.to_string()));
        let found = self.workloads.check(&self.routers).await;
        report.violations.extend(found.violations);
        report.checked.push(format!(
            "conditional writes: {} applied, {} refused; {} writes without a timestamp read back; \
             {} abandoned writes reported and replaced",
            found.increments, found.refusals, found.in_order, found.half_written
        ));
        found.ids
    }
}

impl Drop for OrderingTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Run {
    /// The term of each shard when the run began.
    terms: BTreeMap<u32, u64>,
    began: Instant,
    sampler: LeaderSampler,
    injector: Injector,
    followers: Vec<Follower>,
    report: Report,
}

impl Run {
    /// Injects one fault and waits for the cluster to recover.
    async fn round(
        &mut self,
        target: &mut Target,
        clients: &Registers,
        fault: Fault,
        progress: &mut dyn FnMut(&str),
    ) -> Result<(), Error> {
        let from_ms = self.now_ms();
        let whom = self.injector.inject(target, fault).await?;
        let undone = Instant::now();
        let to_ms = self.now_ms();
        recovered(target, clients, undone).await?;
        let took = undone.elapsed();
        let injected = InjectedFault {
            fault: fault.name().to_string(),
            whom,
            from_ms,
            to_ms,
            recovered_ms: self.now_ms(),
        };
        progress(&format!(
            "{:>6.1} s  {:<11} {}, for {} ms; recovered after {} ms",
            from_ms as f64 / 1000.0,
            injected.fault,
            injected.whom,
            to_ms - from_ms,
            took.as_millis()
        ));
        if took > RECOVERS_WITHIN {
            self.report.violations.push(format!(
                "{} of {} at {} s: recovery exceeded the limit of {} s and took {} ms",
                injected.fault,
                injected.whom,
                from_ms / 1000,
                RECOVERS_WITHIN.as_secs(),
                took.as_millis()
            ));
        }
        self.report.faults.push(injected);
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Stops the clients and checks their responses.
    async fn stop_clients(&mut self, load: Load, clients: Registers) -> Result<(), Error> {
        let (check, records) = clients.end().await?;
        let tally = load.end().await?;
        self.report.length_ms = self.now_ms();
        self.report.leaders = self.sampler.end();
        self.report.on_history_check(&check, &records);
        let count = |outcome| tally.writes_that(outcome);
        self.report.own_writes = [Outcome::Done, Outcome::Refused, Outcome::Unknown].map(count);
        self.report.own_reads = tally.reads;
        self.report.violations.extend(tally.violations());
        self.report.checked.push(format!(
            "listings with one writer, which move between ZIPs: {} acknowledged writes, lost {}; \
             {} reads, stale {}",
            count(Outcome::Done),
            tally.lost.count,
            tally.reads,
            tally.reads_back.count
        ));
        Ok(())
    }

    /// Checks the feed, the consumers and the replicas. `zips` are those that the clients wrote to.
    async fn verify(
        mut self,
        target: &mut Target,
        feed: Option<FeedTask>,
        mut zips: Vec<String>,
    ) -> Result<Report, Error> {
        if let (Some(feed), Target::Own(own)) = (feed, &mut *target) {
            zips.extend(feed.zips().iter().cloned());
            let fed = feed.end(&mut own.cluster).await;
            self.report.on_check(fed);
        }
        for (at, follower) in std::mem::take(&mut self.followers).into_iter().enumerate() {
            let (found, lags_ms, wrong) = follower.end(&zips).await?;
            self.report
                .checked
                .push(format!("follower {}: {found}; no gap, no duplicates", at + 1));
            self.report.violations.extend(wrong);
            if at == 0 {
                self.report.lags_ms = lags_ms;
            }
        }
        self.check_terms(&target.router()).await?;
        let verified = target.verify().await;
        self.report.on_check(verified.map(|()| VERIFIED.to_string()));
        let slowest = self.report.faults.iter().map(|f| f.recovered_ms - f.to_ms).max();
        self.report.checked.push(format!(
            "{} faults: all nodes ready and calls answered after at most {} ms",
            self.report.faults.len(),
            slowest.unwrap_or_default()
        ));
        Ok(self.report)
    }
}

impl Run {
    /// Checks that the number of elections is bounded by the number of faults.
    async fn check_terms(&mut self, router: &str) -> Result<(), Error> {
        let after = Status::of(router).await?.terms();
        let grew = after.iter().map(|(shard, term)| {
            let before = self.terms.get(shard).copied().unwrap_or(0);
            (term.saturating_sub(before), *shard)
        });
        let (most, shard) = grew.max().unwrap_or_default();
        let faults = self.report.faults.len() as u64;
        let line = format!("terms: largest increase {most} (shard {shard}) over {faults} faults");
        match most > faults * TERMS_PER_FAULT_MAX {
            true => self.report.violations.push(line),
            false => self.report.checked.push(line),
        }
        Ok(())
    }
}

/// Waits until every node is ready and a request sent after the fault was reverted has succeeded.
async fn recovered(target: &mut Target, clients: &Registers, undone: Instant) -> Result<(), Error> {
    target.ready().await?;
    wait::until("requests succeed again", WAITED_MAX, async || match clients.done_since(undone) {
        0 => Err("no request has succeeded"),
        _ => Ok(()),
    })
    .await
}

/// Records the leaders during the run.
struct LeaderSampler {
    seen: Arc<Mutex<Vec<Leaders>>>,
    task: JoinHandle<()>,
}

impl LeaderSampler {
    fn start(router: &str, began: Instant) -> LeaderSampler {
        let seen: Arc<Mutex<Vec<Leaders>>> = Arc::default();
        let (into, router) = (Arc::clone(&seen), router.to_string());
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(POLL_INTERVAL);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                let at_ms = began.elapsed().as_millis() as u64;
                // Skip the sample if the router does not respond.
                let Ok(status) = Status::of(&router).await else { continue };
                let by_shard = status.shards.iter().map(|s| (s.id, s.leader)).collect();
                let mut seen = into.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                seen.push(Leaders { at_ms, by_shard });
            }
        });
        LeaderSampler { seen, task }
    }

    fn end(&mut self) -> Vec<Leaders> {
        self.task.abort();
        std::mem::take(&mut *self.seen.lock().unwrap_or_else(|e| e.into_inner()))
    }
}

impl Drop for LeaderSampler {
    fn drop(&mut self) {
        self.task.abort();
    }
}
