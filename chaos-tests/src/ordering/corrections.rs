//! Writes that take their times from the cluster while most of its clocks are ahead. Once the
//! clocks are right, nothing may wait for the present to reach those times.

use std::time::Duration;

use hyper::Method;
use platbook_protocol::group::roster::SESSION_MS_MAX;
use serde::Deserialize;

use super::{Request, Routers, listing, read};
use crate::operator::now_ms;

/// The largest error of a right cluster time, which covers simulated drift and a resolved
/// timestamp's age.
const TIME_ERROR_MS_MAX: u64 = 20_000;
const POLL: Duration = Duration::from_secs(1);
const POLLS_MAX: u64 = 30;

/// Returns whether a time is close to the true one.
pub fn is_present(time_ms: u64) -> bool {
    time_ms.abs_diff(now_ms()) <= TIME_ERROR_MS_MAX
}

/// Returns the time of a `resolved` event that covers all shards.
pub fn resolved_time(data: &str) -> Option<u64> {
    #[derive(Deserialize)]
    struct Resolved {
        at: u64,
        shard: Option<u32>,
    }
    let resolved: Resolved = serde_json::from_str(data).ok()?;
    resolved.shard.is_none().then_some(resolved.at)
}

/// Returns whether the status of a group lists a dead member that should be gone.
///
/// A clock error that is shorter than the longest session gives an expiry that a live member could
/// have too, so such a session runs out by itself.
fn has_overdue_member(group: &str) -> Result<bool, String> {
    #[derive(Deserialize)]
    struct Group {
        members: Vec<Member>,
    }
    #[derive(Deserialize)]
    struct Member {
        member: String,
        until: u64,
    }
    let Group { members } = serde_json::from_str(group).map_err(|error| error.to_string())?;
    let plausible = now_ms() + TIME_ERROR_MS_MAX..=now_ms() + u64::from(SESSION_MS_MAX);
    Ok(members.iter().any(|one| one.member.starts_with("dead-") && !plausible.contains(&one.until)))
}

/// Returns a send time that is certain to follow every write so far.
fn feed_time() -> u64 {
    // The margin covers the error of the time to which a repair lowers a register.
    now_ms() + TIME_ERROR_MS_MAX / 2
}

fn feed_update(id: &str, price: u64, sent: u64) -> Request {
    Request::listing(Method::PUT, id, listing(id, 1, price)).with("platbook-sent", sent)
}

async fn takes_effect(routers: &impl Routers, id: &str, write: Request) -> bool {
    routers.send(0, &write).await;
    read(routers, 0, id).await.flatten().is_some_and(|(_, stored)| stored == write.body)
}

/// The listings and the consumer group that may have received a wrong time.
#[derive(Clone, Debug)]
pub struct Stamped {
    name: String,
    ids: Vec<String>,
    /// The listings whose update from the feed was not acknowledged, with its send time.
    refused: Vec<(String, u64)>,
}

impl Stamped {
    /// Creates a workload whose listing IDs and group are named after `name`.
    pub fn new(name: &str) -> Stamped {
        Stamped { name: name.to_string(), ids: Vec::new(), refused: Vec::new() }
    }

    /// Deletes or writes a new listing without a send time, and has a member join that never
    /// returns. Any outcome is acceptable.
    pub async fn stamp(&mut self, routers: &impl Routers) {
        let turn = self.ids.len() as u64;
        let id = format!("{}-{turn}", self.name);
        let request = if turn.is_multiple_of(2) {
            Request::listing(Method::DELETE, &id, String::new())
        } else {
            Request::listing(Method::PUT, &id, listing(&id, 0, 0))
        };
        self.ids.push(id);
        routers.send(turn, &request).await;
        self.join(routers, &format!("dead-{turn}")).await;
    }

    /// Updates every listing as the feed would, once the clocks are right but before any repair.
    ///
    /// # Errors
    ///
    /// Describes an update that was acknowledged without taking effect.
    pub async fn update(&mut self, routers: &impl Routers) -> Result<(), String> {
        // The latest listings are the last that the shards repair by themselves.
        for id in self.ids.iter().rev() {
            let sent = feed_time();
            match routers.send(0, &feed_update(id, 0, sent)).await.filter(|one| one.status == 200) {
                Some(answer) if answer.json()["outcome"] == "stale" => {
                    return Err(format!(
                        "the feed's update of {id} lost silently to a future time"
                    ));
                }
                Some(_) => {}
                None => self.refused.push((id.clone(), sent)),
            }
        }
        Ok(())
    }

    /// Repairs the cluster as an administrator would, and checks that it has healed.
    ///
    /// # Errors
    ///
    /// Describes what still has a future time.
    pub async fn check(&mut self, routers: &impl Routers) -> Result<(), String> {
        let mut result = Ok(());
        for attempt in 1..=POLLS_MAX {
            result = self.check_once(routers, attempt).await;
            if result.is_ok() {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        routers.send(0, &Request::new(Method::DELETE, self.group_path(), String::new())).await;
        result.map_err(|what| format!("after the clocks were corrected, {what}"))
    }

    async fn check_once(&mut self, routers: &impl Routers, price: u64) -> Result<(), String> {
        let group = self.join(routers, "live").await.ok_or("the group is unavailable")?;
        if has_overdue_member(&group)? {
            return Err(format!("a dead member stays in its group: {group}"));
        }
        let repair = Request::new(Method::POST, "/v1/cluster/repair-clock".into(), String::new());
        routers.send(0, &repair).await;
        let status = Request::new(Method::GET, "/v1/cluster".into(), String::new());
        let status = routers.send(0, &status).await.ok_or("the status is unavailable")?.text();
        if status.contains("in the future") {
            return Err(format!("the repair does not end the report of future times: {status}"));
        }
        while let Some((id, sent)) = self.refused.last() {
            if !takes_effect(routers, id, feed_update(id, 0, *sent)).await {
                return Err(format!("the retry of the refused update of {id} has no effect"));
            }
            self.refused.pop();
        }
        for id in &self.ids {
            if !takes_effect(routers, id, feed_update(id, price, feed_time())).await {
                return Err(format!("a future time outranks the feed's update of {id}"));
            }
        }
        Ok(())
    }

    /// Joins the group with the shortest session, and returns the group's status.
    async fn join(&self, routers: &impl Routers, member: &str) -> Option<String> {
        let path = self.group_path();
        routers
            .send(0, &Request::new(Method::POST, path.clone(), r#"{"from":"now"}"#.into()))
            .await;
        let changes = format!("{path}/changes?member={member}&session=3&live=false&limit=1");
        routers.send(0, &Request::new(Method::GET, changes, String::new())).await;
        let status = routers.send(0, &Request::new(Method::GET, path, String::new())).await?;
        (status.status == 200).then(|| status.text())
    }

    fn group_path(&self) -> String {
        format!("/v1/groups/{}", self.name)
    }
}
