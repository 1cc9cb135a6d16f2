//! Final consistency checks: ZIP queries, registers, replica contents and the change stream.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use platbook_chaos_tests::changes::check::StreamCheck;
use platbook_chaos_tests::operator::oracle;
use platbook_chaos_tests::ordering::{self, Workloads};
use platbook_chaos_tests::redelivery::compare_rows;
use platbook_protocol::level::{LEVELS_HEADER, Levels};
use platbook_protocol::rpc::{GetStatus, NodeStatus, RpcError};
use platbook_protocol::{ShardId, codec};
use tokio::time::sleep;

use crate::copies::ARCHIVE_ZIP;
use crate::http::Http;
use crate::incidents::BULKY_ZIP;
use crate::machines::{Machines, node_address, router_address};
use crate::recorder::Recorder;
use crate::starvation::check_health;
use crate::work::clocks::Corrections;
use crate::work::feed::Feed;
use crate::work::follower::Journal;
use crate::work::ordering::SimulatedRouters;
use crate::work::registers::Registers;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
/// Maximum number of polls while waiting for replicas or the change consumer to catch up.
const POLLS_MAX: u32 = 150;

/// The inputs to the final checks.
pub(crate) struct Audit {
    pub(crate) recorder: Recorder,
    pub(crate) machines: Rc<Machines>,
    pub(crate) registers: Rc<Registers>,
    pub(crate) feed: Rc<Feed>,
    pub(crate) journal: Rc<Journal>,
    pub(crate) ordering: Rc<Workloads>,
    pub(crate) routers: SimulatedRouters,
    pub(crate) corrections: Option<Rc<Corrections>>,
    /// The ZIPs that were written at an old format level.
    pub(crate) old_zips: &'static [&'static str],
}

type Listings = BTreeMap<(String, String), String>;

impl Audit {
    /// Runs all checks.
    pub(crate) async fn run(self) -> Result<(), String> {
        if let Some(corrections) = &self.corrections {
            corrections.check(&self.journal, &self.routers).await?;
        }
        self.check_ordering().await?;
        // This precedes the reads by ID, which would repair what they meet.
        compare_rows(self.routers.clone()).await?;
        self.recorder.reached("rows and registers agree");
        let mut http = Http::to(router_address("router1"));
        let expected = self.feed.expected();
        let mut found = Listings::new();
        for zip in self.feed.zips() {
            let text = list(&mut http, &zip).await?;
            let wanted = expected.zips.get(&zip).cloned().unwrap_or_default();
            oracle::compare(&zip, &wanted, &text).map_err(|e| e.to_string())?;
            gather(&mut found, &zip, &text)?;
        }
        for (id, zips) in self.registers.places() {
            self.one_row_at_most(&mut http, &id, &zips, &mut found).await?;
        }
        for zip in [&ARCHIVE_ZIP.to_string(), BULKY_ZIP] {
            gather(&mut found, zip, &list(&mut http, zip).await?)?;
        }
        for zip in self.old_zips {
            gather(&mut found, zip, &list(&mut http, zip).await?)?;
        }
        self.registers.verify();
        self.replicas_are_equal().await?;
        check_health(&self.machines, &self.recorder).await?;
        self.check_change_stream(&mut http, found).await
    }

    /// Checks that a listing appears in at most one ZIP and matches the result of a read by id.
    async fn one_row_at_most(
        &self,
        http: &mut Http,
        id: &str,
        zips: &[String],
        found: &mut Listings,
    ) -> Result<(), String> {
        let mut rows = Vec::new();
        for zip in zips {
            let text = list(http, zip).await?;
            rows.extend(text.lines().map(str::to_string));
            gather(found, zip, &text)?;
        }
        let path = format!("/v1/listings/{id}");
        let response = http.call(Method::GET, &path, &[], "", REQUEST_TIMEOUT).await?;
        let by_id = match response.status {
            200 => vec![String::from_utf8_lossy(&response.body).into_owned()],
            404 => Vec::new(),
            status => return Err(format!("{id}: {status}")),
        };
        match rows == by_id {
            true => Ok(()),
            false => Err(format!("{id}: read by id {by_id:?}, but ZIPs {zips:?} have {rows:?}")),
        }
    }

    /// Checks that all replicas of each shard reach the same content at the same log index.
    async fn replicas_are_equal(&self) -> Result<(), String> {
        let mut last = Err("no node was queried".to_string());
        for _ in 0..POLLS_MAX {
            // Errors are retried: a node that detected a disk failure late may still be restarting.
            last = self.contents().await;
            let equal = |of: &Vec<(u64, u128)>| of.windows(2).all(|pair| pair[0] == pair[1]);
            if last.as_ref().is_ok_and(|last| last.values().all(equal)) {
                return Ok(());
            }
            sleep(POLL).await;
        }
        Err(last.map_or_else(|what| what, |last| format!("replicas differ: {last:?}")))
    }

    async fn contents(&self) -> Result<BTreeMap<ShardId, Vec<(u64, u128)>>, String> {
        let mut contents: BTreeMap<ShardId, Vec<(u64, u128)>> = BTreeMap::new();
        for node in self.machines.members().into_iter().map(|at| at + 1) {
            let mut http = Http::to(node_address(&format!("node{node}")));
            let ask = codec::encode(&GetStatus { with_hashes: true });
            let levels = Levels::SPOKEN.to_string();
            let headers = [(LEVELS_HEADER, levels.as_str())];
            let response =
                http.call(Method::POST, "/rpc/status", &headers, ask, REQUEST_TIMEOUT).await?;
            let status: Result<NodeStatus, RpcError> =
                codec::decode(&response.body).map_err(|e| e.to_string())?;
            for replica in status.map_err(|e| e.to_string())?.replicas {
                let content = replica.content.ok_or("a replica reported no content hash")?;
                contents.entry(replica.shard).or_default().push(content);
            }
        }
        Ok(contents)
    }

    /// Checks that replaying the change stream produces the stored listings, both ZIP by ZIP and by
    /// keeping the highest version of each ID.
    async fn check_change_stream(
        &self,
        http: &mut Http,
        mut found: Listings,
    ) -> Result<(), String> {
        let mut differences = Vec::new();
        for _ in 0..POLLS_MAX {
            // A leader may still be completing a write whose outcome was unknown.
            found.retain(|(zip, _), _| !ordering::ZIPS.contains(&zip.as_str()));
            for zip in ordering::ZIPS {
                gather(&mut found, zip, &list(http, zip).await?)?;
            }
            let check = self.journal.verify(&self.recorder);
            differences = compare(http, &check, &found).await?;
            if let Some(reported) = &*self.journal.reported.borrow() {
                differences.extend(reported.first_difference(&self.feed));
            }
            if differences.is_empty() {
                self.recorder.reached("change stream matches the store");
                return Ok(());
            }
            if self.recorder.is_violated() {
                return Ok(());
            }
            sleep(POLL).await;
        }
        Err(format!("change stream differs from the store: {differences:?}"))
    }

    async fn check_ordering(&self) -> Result<(), String> {
        let found = self.ordering.check(&self.routers).await;
        for (count, what) in [
            (found.increments, "conditional write applied"),
            (found.refusals, "conditional write refused"),
            (found.in_order, "write without a timestamp read back"),
            (found.half_written, "abandoned write reported and replaced"),
        ] {
            (0..count).for_each(|_| self.recorder.reached(what));
        }
        found.violations.into_iter().next().map_or(Ok(()), Err)
    }
}

/// Returns the differences between a consumer and the stored listings.
async fn compare(
    http: &mut Http,
    check: &StreamCheck,
    found: &Listings,
) -> Result<Vec<String>, String> {
    let followed = |key| check.listings.get(key).map(|listing| listing.get());
    let keys = found.keys().chain(check.listings.keys());
    let wrong = keys.filter(|key| followed(*key) != found.get(*key).map(String::as_str));
    let mut differences: Vec<String> = wrong
        .map(|key| format!("{key:?}: {:?}, not {:?}", followed(key), found.get(key)))
        .collect();
    differences.extend(check.fold_differences());
    if !differences.is_empty() {
        return Ok(differences);
    }
    for (_, id) in found.keys() {
        let path = format!("/v1/listings/{id}");
        let response = http.call(Method::GET, &path, &[], "", REQUEST_TIMEOUT).await?;
        let stored = response.header("platbook-revision").and_then(|text| text.parse().ok());
        if stored != check.revision_of(id) {
            differences.push(format!("{id}: revision {:?}, not {stored:?}", check.revision_of(id)));
        }
    }
    Ok(differences)
}

async fn list(http: &mut Http, zip: &str) -> Result<String, String> {
    let path = format!("/v1/zips/{zip}/listings");
    let headers = [("accept", "application/x-ndjson")];
    let response = http.call(Method::GET, &path, &headers, "", REQUEST_TIMEOUT).await?;
    match response.status {
        200 => Ok(String::from_utf8_lossy(&response.body).into_owned()),
        status => Err(format!("ZIP {zip}: {status}")),
    }
}

fn gather(found: &mut Listings, zip: &str, text: &str) -> Result<(), String> {
    for line in text.lines() {
        let listing: serde_json::Value = serde_json::from_str(line).map_err(|e| e.to_string())?;
        let id = listing["ListingKey"].as_str().ok_or("a listing without an id")?.to_string();
        found.insert((zip.to_string(), id), line.to_string());
    }
    Ok(())
}
