//! Checks the consumer groups.

use platbook_protocol::TimeMs;
use platbook_protocol::status::GroupSummary;

use crate::Severity::{Problem, Unchecked, Warning};
use crate::finding::duration;
use crate::{Check, Finding};

/// Groups that only assign work, such as those of alerts and comps, move their offsets once per
/// minute. They look like any other group, so no group is held to a lower limit than this.
const LAG_SECONDS_TOLERATED: u64 = 120;

/// Checks the groups, or reports the error of the request for them. An unknown lag is normal
/// during a snapshot and in groups that only assign work.
pub fn check_groups(
    groups: &Result<Vec<GroupSummary>, String>,
    now: TimeMs,
    lag_seconds_max: u64,
) -> Vec<Finding> {
    let limit = lag_seconds_max.max(LAG_SECONDS_TOLERATED);
    match groups {
        Ok(groups) => groups.iter().filter_map(|group| check_group(group, now, limit)).collect(),
        Err(error) => {
            let cause = "Cannot read the consumer groups";
            vec![Unchecked.of(Check::Lag, cause, "Repair the cluster first.").with_detail(error)]
        }
    }
}

fn check_group(group: &GroupSummary, now: TimeMs, limit: u64) -> Option<Finding> {
    let name = &group.name;
    // `platbook pull` saves its position as a group without members, beside its own.
    if name.starts_with("pull-") && name.contains('.') && group.query.contains_key("status") {
        return None;
    }
    let start = match name.strip_prefix("pull-") {
        // Deleting this group would only hide that the source's listings are abandoned.
        Some(source) => format!(
            "The listings of this source are no longer kept current. Start its process; if its \
             URL or client ID has changed, adopt them with --source {source}. If a source with \
             another name has already copied the feed, delete those left behind with \
             `platbook pull --source {source} --retire delete`."
        ),
        None => {
            // A running warehouse leaves its group while it cannot reach its tables.
            let advice = if name.starts_with("warehouse-") {
                "Start the warehouse, or check its storage. Only if its tables are gone for good"
            } else {
                "Start its consumers. If it is unused"
            };
            format!("{advice}, run `platbook group delete {name}`.")
        }
    };
    let is_attended = group.members.iter().any(|member| member.until >= now);
    let (severity, problem, remedy) = if group.state == "paused" {
        (Problem, "is paused".to_string(), format!("Run `platbook group resume {name}`."))
    } else if group.overtaken > 0 {
        let remedy = "Running consumers catch up by themselves, but a group that was created with \
                      --history must be moved to a later position.";
        let remedy = if is_attended { remedy.to_string() } else { start };
        (Problem, "needs changes that the log has dropped".to_string(), remedy)
    } else if let Some(lag) = group.lag_seconds.filter(|lag| *lag > limit) {
        let remedy = "Read the logs of its members. Without errors, add members or CPU.";
        let remedy = if is_attended { remedy.to_string() } else { start };
        (Problem, format!("is {} behind", duration(lag)), remedy)
    } else if is_attended {
        return None;
    } else {
        (Warning, "has no members".to_string(), start)
    };
    Some(severity.of(Check::Lag, format!("Group {name} {problem}"), &remedy))
}

#[cfg(test)]
mod tests {
    use platbook_protocol::status::MemberStatus;

    use super::*;

    #[test]
    fn a_group_that_only_assigns_work_is_healthy_until_its_offsets_stop() {
        for (lag_seconds, until, expected) in [
            (None, 9, None),
            (Some(61), 9, None),
            (Some(600), 9, Some("Group alerts-1 is 10 minutes behind")),
            (None, 1, Some("Group alerts-1 has no members")),
        ] {
            let mut group = GroupSummary::default();
            let member = MemberStatus { member: "a".into(), until: TimeMs(until), shards: vec![] };
            group.members.push(member);
            group.name = "alerts-1".to_string();
            group.lag = Some(1_000_000);
            group.lag_seconds = lag_seconds;
            let found = check_groups(&Ok(vec![group]), TimeMs(5), 1);
            assert_eq!(found.first().map(|finding| finding.cause.as_str()), expected);
        }
    }

    #[test]
    fn an_abandoned_source_is_to_be_adopted_instead_of_hidden() {
        let mut group = GroupSummary::default();
        group.name = "pull-reso-1".to_string();
        let remedy = check_group(&group, TimeMs(5), 1).unwrap().remedy;
        assert!(remedy.contains("adopt them with --source reso-1"), "{remedy}");
        assert!(!remedy.contains("group delete"), "{remedy}");
    }
}
