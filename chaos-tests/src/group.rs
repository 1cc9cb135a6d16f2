//! Runs two consumer group members as processes. Every change must reach at least one of them, even
//! if they are killed.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use platbook_protocol::status::{GroupShard, GroupStatus, ShardStatus};
use serde_json::{Value, json};

use crate::process::{Process, Program};
use crate::status::{cluster_status, fetch};
use crate::{Cluster, Error, http, wait};

/// The names of the group and its members.
const GROUP: &str = "grow";
const MEMBERS: [&str; 2] = ["member-a", "member-b"];
/// Timeout for the group to acknowledge every change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The running members, which are killed on drop.
#[derive(Debug)]
pub(crate) struct GroupMembers {
    members: Vec<Process>,
    /// The logs of the members that were killed.
    logs: Vec<std::path::PathBuf>,
}

impl GroupMembers {
    /// Creates the group and starts its members. The shards must be empty.
    pub(crate) async fn start(cluster: &Cluster) -> Result<GroupMembers, Error> {
        let path = format!("/v1/groups/{GROUP}");
        let options = json!({"from": "now", "mode": "history"}).to_string();
        let made = http::post(&cluster.router_address, &path, &[], options).await?;
        if made.status >= 300 {
            return Err(Error::Malformed { what: format!("POST {path}"), reason: made.text() });
        }
        let start = |name: &&str| Process::start(member(cluster, name, 0));
        let members = MEMBERS.iter().map(start).collect::<Result<_, Error>>()?;
        Ok(GroupMembers { members, logs: Vec::new() })
    }

    /// Kills and restarts every member. Each gets a new log because the old one may end in a
    /// partial line.
    pub(crate) fn kill(&mut self, cluster: &Cluster) -> Result<(), Error> {
        for (process, name) in self.members.iter_mut().zip(MEMBERS) {
            process.kill()?;
            self.logs.push(process.log());
            *process = Process::start(member(cluster, name, self.logs.len()))?;
        }
        Ok(())
    }

    /// Stops the members once the group has caught up. Returns the number of changes received and a
    /// message for each shard with missing changes.
    pub(crate) async fn end(mut self, router: &str) -> Result<(usize, Vec<String>), Error> {
        let path = format!("/v1/groups/{GROUP}");
        let shown = wait::until("the group has caught up", CATCH_UP_TIMEOUT, async || {
            let shown: GroupStatus = fetch(router, &path).await.map_err(|e| e.to_string())?;
            match shown.summary.lag {
                Some(0) => Ok(shown),
                lag => Err(format!("the group's lag is {lag:?}")),
            }
        })
        .await?;
        let status = cluster_status(router).await?;
        for process in &mut self.members {
            process.kill()?;
            self.logs.push(process.log());
        }
        let mut received = BTreeSet::new();
        for path in &self.logs {
            let text = std::fs::read_to_string(path)
                .map_err(|source| Error::File { path: path.clone(), source })?;
            received.extend(text.lines().filter_map(change));
        }
        let count = received.len();
        if !missing(&shown.shards, &status.shards, &received).is_empty() {
            received.extend(late_reports(router).await?);
        }
        Ok((count, missing(&shown.shards, &status.shards, &received)))
    }
}

/// Returns the shard and sequence number of each report of a late message. A write that is repeated
/// after a kill can cause one. It takes a number, but is not a change.
async fn late_reports(router: &str) -> Result<Vec<(u64, u64)>, Error> {
    let path = "/v1/changes?live=false&mode=history&from=beginning&late=true";
    let answer = http::get(router, path, &[]).await?;
    if answer.status != 200 {
        return Err(Error::Malformed { what: format!("GET {path}"), reason: answer.text() });
    }
    Ok(answer.text().lines().filter_map(late_report).collect())
}

fn late_report(line: &str) -> Option<(u64, u64)> {
    let event: Value = serde_json::from_str(line).ok()?;
    change(line).filter(|_| event["reason"] == "late")
}

fn member(cluster: &Cluster, name: &str, life: usize) -> Program {
    let program = cluster.router.program();
    let router = format!("http://{}", cluster.router_address);
    let words = ["group", "follow", GROUP, "--no-body", "--session", "3", "--member", name];
    let args = words.into_iter().chain(["--router", &router]).map(OsString::from).collect();
    Program { name: format!("{name}-{life}"), args, env: Vec::new(), ..program.clone() }
}

/// Parses a change's shard and sequence number. Returns `None` for a log message or a partial line.
fn change(line: &str) -> Option<(u64, u64)> {
    let line: Value = serde_json::from_str(line).ok()?;
    Some((line["shard"].as_u64()?, number(&line["seq"])?))
}

fn number(text: &Value) -> Option<u64> {
    text.as_str()?.parse().ok()
}

/// Reports the changes, since each shard's creation, that no member received.
fn missing(
    group: &[GroupShard],
    shards: &[ShardStatus],
    received: &BTreeSet<(u64, u64)>,
) -> Vec<String> {
    let lost = group.iter().filter_map(|shard| {
        let id = u64::from(shard.shard.0);
        let born = shards.iter().find(|one| one.id == shard.shard).and_then(ShardStatus::split_at);
        let all = born.unwrap_or(0) + 1..=shard.progress.as_ref().ok()?.newest;
        let lost: Vec<u64> = all.filter(|seq| !received.contains(&(id, *seq))).collect();
        let first = lost.first()?;
        let count = lost.len();
        Some(format!("the group never received {count} changes of shard {id}, first {first}"))
    });
    lost.collect()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::ShardId;
    use platbook_protocol::status::{Progress, SplitOrigin};

    use super::*;

    #[test]
    fn only_a_late_report_explains_a_missing_number() {
        assert_eq!(late_report(r#"{"shard":4,"seq":"196","reason":"late"}"#), Some((4, 196)));
        assert_eq!(late_report(r#"{"shard":4,"seq":"197","reason":"feed"}"#), None);
    }

    #[test]
    fn missing_changes_are_reported_unless_they_predate_the_split() {
        let split_from = Some(SplitOrigin { shard: ShardId(1), seq: Some(3) });
        let status = [ShardStatus { id: ShardId(2), split_from, ..ShardStatus::default() }];
        let group = [(1, 2), (2, 5)].map(|(shard, newest)| GroupShard {
            shard: ShardId(shard),
            progress: Ok(Progress { newest, ..Progress::default() }),
        });
        let lines = [
            r#"{"shard":1,"seq":"1"}"#,
            r#"{"shard":1,"seq":"2"}"#,
            r#"{"shard":2,"seq":"4"}"#,
            r#"{"shard":2,"se"#,
        ];
        let mut received: BTreeSet<(u64, u64)> = lines.into_iter().filter_map(change).collect();
        let lost = missing(&group, &status, &received);
        assert_eq!(lost, ["the group never received 1 changes of shard 2, first 5"]);
        received.insert((2, 5));
        assert!(missing(&group, &status, &received).is_empty());
    }
}
