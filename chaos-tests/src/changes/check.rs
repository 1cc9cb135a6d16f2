//! Checks a change journal for gaps and duplicates, and reconstructs the listings. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::token::{Position, Token};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::journal::Entry;

/// Maximum number of violations to retain. Further ones are only counted.
const KEPT_MAX: usize = 20;

/// The state and results of a change stream check.
#[derive(Debug, Default)]
pub struct StreamCheck {
    /// Number of state rows received.
    pub rows: u64,
    /// Number of changes received.
    pub changes: u64,
    /// Number of full resynchronisations.
    pub resyncs: u64,
    /// The first violations found.
    pub violations: Vec<String>,
    /// Number of violations omitted from `violations`.
    pub more: u64,
    lines: u64,
    /// The last sequence number received from each shard.
    pub last: BTreeMap<u32, u64>,
    /// Every listing, by ZIP and id.
    pub listings: BTreeMap<(String, String), Box<RawValue>>,
    /// Last change of each ZIP, which the next one must name as `prev`.
    previous: BTreeMap<String, u64>,
    /// Rows that have changed since the last catch-up.
    changed: BTreeSet<(String, String)>,
    /// The shard that delivered each listing last.
    by: BTreeMap<(String, String), u32>,
    /// Shards that are catching up from current rows, and may therefore repeat known listings.
    catching_up: BTreeSet<u32>,
    /// Each listing's event with the highest version: its revision and, for an upsert, its ZIP.
    folded: BTreeMap<String, (u64, Option<String>)>,
}

#[derive(Deserialize)]
struct Line<'a> {
    control: Option<&'a str>,
    shard: Option<u32>,
    seq: Option<&'a str>,
    first: Option<&'a str>,
    last: Option<&'a str>,
    prev: Option<&'a str>,
    op: Option<&'a str>,
    reason: Option<&'a str>,
    id: Option<String>,
    zip: Option<&'a str>,
    at: Option<u64>,
    revision: Option<&'a str>,
    #[serde(borrow)]
    listing: Option<&'a RawValue>,
}

impl StreamCheck {
    /// Checks all entries.
    pub fn of<'a>(entries: impl Iterator<Item = Entry<'a>>) -> StreamCheck {
        let mut check = StreamCheck::default();
        for entry in entries {
            check.on(&entry);
        }
        check
    }

    /// Checks the next entry. For a change, returns its time in milliseconds since the Unix epoch.
    pub fn on(&mut self, entry: &Entry<'_>) -> Option<u64> {
        self.lines += 1;
        self.take(entry).unwrap_or_else(|what| {
            self.violated(format!("line {}: {what}: {}", self.lines, entry.event));
            None
        })
    }

    /// Returns the revision of a listing for a consumer that keeps the highest version of each ID.
    pub fn revision_of(&self, id: &str) -> Option<u64> {
        self.folded.get(id).filter(|(_, zip)| zip.is_some()).map(|(revision, _)| *revision)
    }

    /// Returns where that consumer differs from [`StreamCheck::listings`], which replays each ZIP
    /// in order. They must agree whenever no listing is moving.
    pub fn fold_differences(&self) -> Vec<String> {
        let live = self.folded.iter().filter_map(|(id, (_, zip))| Some((zip.as_ref()?, id)));
        let replayed: BTreeSet<_> = self.listings.keys().map(|(zip, id)| (zip, id)).collect();
        let describe = |(zip, id): &(&String, &String)| {
            let is_there = if replayed.contains(&(zip, id)) { "is" } else { "is not" };
            let last = self.folded.get(*id);
            format!("{id} {is_there} in ZIP {zip}, but its highest revision and ZIP are {last:?}")
        };
        replayed.symmetric_difference(&live.collect()).take(KEPT_MAX).map(describe).collect()
    }

    fn violated(&mut self, what: String) {
        match self.violations.len() < KEPT_MAX {
            true => self.violations.push(what),
            false => self.more += 1,
        }
    }

    fn take(&mut self, entry: &Entry<'_>) -> Result<Option<u64>, String> {
        let line: Line<'_> = serde_json::from_str(entry.event).map_err(|e| e.to_string())?;
        if line.control == Some("skip") || line.reason == Some("late") {
            return self.pass_reports(&line).map(|()| None);
        }
        match line.control {
            Some("resync-begin") => {
                self.resyncs += 1;
                return Ok(None);
            }
            Some("state-end" | "trimming-soon") => return Ok(None),
            Some("catch-up") => {
                let shard = line.shard.ok_or("missing field `shard`")?;
                self.last.insert(shard, number(line.last).ok_or("missing field `last`")?);
                self.catching_up.insert(shard);
                self.previous.clear();
                self.changed.clear();
                return Ok(None);
            }
            Some(other) => return Err(format!("unexpected control line {other}")),
            None => {}
        }
        let shard = line.shard.ok_or("missing field `shard`")?;
        let seq = number(line.seq).ok_or("missing field `seq`")?;
        let key = (
            line.zip.ok_or("missing field `zip`")?.to_string(),
            line.id.clone().ok_or("missing field `id`")?,
        );
        let revision = number(line.revision).ok_or("missing field `revision`")?;
        let event = (revision, (line.op == Some("upsert")).then(|| key.0.clone()));
        let folded = self.folded.entry(key.1.clone()).or_default();
        *folded = event.max(std::mem::take(folded));
        if line.reason == Some("state") {
            self.rows += 1;
            // After a split, the new shard may repeat a row that its parent already delivered.
            let is_known = |by: &u32| {
                let known = self.listings.get(&key).map(|listing| listing.get());
                *by != shard && known == line.listing.map(RawValue::get)
            };
            let may_repeat =
                self.catching_up.contains(&shard) || self.by.get(&key).is_some_and(is_known);
            let is_twice = match line.op {
                Some("delete") => self.listings.remove(&key).is_none(),
                _ => self.put(shard, key, line.listing)?,
            };
            let is_twice = is_twice && !may_repeat;
            // A row's token holds the sequence number of the last change included in the state.
            self.last.insert(shard, state_of(entry.token, shard)?);
            return if is_twice { Err("a state row was delivered twice".into()) } else { Ok(None) };
        }
        self.changes += 1;
        self.catching_up.remove(&shard);
        self.check_order(shard, seq, number(line.prev), &key.0, entry)?;
        let is_first = self.changed.insert(key.clone());
        match line.op {
            Some("upsert") => drop(self.put(shard, key, line.listing)?),
            // A row that is deleted before the stream reaches it is not in the state.
            Some("delete") if self.listings.remove(&key).is_none() && !is_first => {
                return Err("delete of a nonexistent listing".into());
            }
            Some("delete") => {}
            other => return Err(format!("unknown op {other:?}")),
        }
        Ok(line.at)
    }

    /// Accounts for late reports. If a skipped range hid a change, `prev` or the listings show it.
    fn pass_reports(&mut self, line: &Line<'_>) -> Result<(), String> {
        let shard = line.shard.ok_or("missing field `shard`")?;
        let first = number(line.seq.or(line.first)).ok_or("missing field `first`")?;
        let last = number(line.seq.or(line.last)).ok_or("missing field `last`")?;
        let known = self.last.insert(shard, last).unwrap_or(first.saturating_sub(1));
        // A skipped range has no token, so it is repeated if the connection breaks right after it.
        let is_repeat = line.control.is_some() && first <= known;
        if first != known + 1 && !is_repeat {
            return Err(format!("report {first} of shard {shard} after {known}"));
        }
        Ok(())
    }

    fn check_order(
        &mut self,
        shard: u32,
        seq: u64,
        prev: Option<u64>,
        zip: &str,
        entry: &Entry<'_>,
    ) -> Result<(), String> {
        let at = follow_of(entry.token, shard)?;
        if at != seq {
            return Err(format!("the token after change {seq} points to {at}"));
        }
        // If a shard's snapshot is empty, its first change determines where the snapshot ended.
        let last = self.last.insert(shard, seq);
        if last.is_some_and(|last| last + 1 != seq) {
            return Err(format!("change {seq} of shard {shard} after {last:?}"));
        }
        let before = self.previous.insert(zip.to_string(), seq);
        match (before, prev) {
            (Some(before), Some(prev)) if before != prev => {
                Err(format!("prev is {prev}, the last change of {zip} was {before}"))
            }
            (_, None) => Err("missing field `prev`".into()),
            (_, Some(_)) => Ok(()),
        }
    }

    /// Stores a listing and returns whether it replaced an existing one.
    fn put(
        &mut self,
        shard: u32,
        key: (String, String),
        listing: Option<&RawValue>,
    ) -> Result<bool, String> {
        let listing = listing.ok_or("an upsert without a listing")?.to_owned();
        self.by.insert(key.clone(), shard);
        Ok(self.listings.insert(key, listing).is_some())
    }
}

fn number(text: Option<&str>) -> Option<u64> {
    text.and_then(|text| text.parse().ok())
}

fn position(token: &str, shard: u32) -> Result<Position, String> {
    let token = Token::decode(token).map_err(|error| error.to_string())?;
    let found = token.shards.get(&platbook_protocol::ShardId(shard)).cloned();
    found.ok_or_else(|| format!("the token does not cover shard {shard}"))
}

fn state_of(token: &str, shard: u32) -> Result<u64, String> {
    match position(token, shard)? {
        Position::State { seq, .. } | Position::CatchUp { seq, .. } => Ok(seq.0),
        Position::Follow { seq } => Err(format!("a state row has the token of change {seq}")),
    }
}

fn follow_of(token: &str, shard: u32) -> Result<u64, String> {
    match position(token, shard)? {
        Position::Follow { seq } => Ok(seq.0),
        Position::State { seq, .. } | Position::CatchUp { seq, .. } => {
            Err(format!("a change has the token of a state row at {seq}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;
    use platbook_protocol::{Seq, ShardId};
    use serde_json::json;

    use super::*;

    fn token(position: Position) -> String {
        let shards = [(ShardId(1), position)].into();
        let token = Token { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards };
        token.encode().expect("short")
    }

    fn row(id: &str) -> (String, String) {
        let at = token(Position::State { seq: Seq(7), cursor: id.as_bytes().to_vec() });
        let event = json!({"shard": 1, "seq": "3", "op": "upsert", "reason": "state", "id": id,
            "zip": "98103", "revision": "1", "before": null, "listing": {"n": 1}});
        (at, event.to_string())
    }

    fn change(seq: u64, prev: u64, op: &str, id: &str) -> (String, String) {
        let at = token(Position::Follow { seq: Seq(seq) });
        let mut event = json!({"shard": 1, "seq": seq.to_string(), "prev": prev.to_string(),
            "op": op, "reason": "feed", "id": id, "zip": "98103", "revision": "1", "at": 1,
            "before": null});
        if op == "upsert" {
            event["listing"] = json!({"n": 2});
        }
        (at, event.to_string())
    }

    fn check_lines(lines: &[(String, String)]) -> StreamCheck {
        StreamCheck::of(lines.iter().map(|(token, event)| Entry { token, event }))
    }

    #[test]
    fn a_complete_journal_reconstructs_the_listings() {
        let lines = [
            row("a"),
            row("b"),
            change(8, 5, "upsert", "c"),
            change(9, 8, "delete", "a"),
            change(10, 9, "upsert", "b"),
            change(11, 10, "delete", "deleted while the state was delivered"),
        ];
        let check = check_lines(&lines);
        assert_eq!(check.violations, Vec::<String>::new());
        assert_eq!((check.rows, check.changes, check.last[&1]), (2, 4, 11));
        let left: Vec<(&str, &str)> =
            check.listings.iter().map(|((_, id), text)| (&**id, text.get())).collect();
        assert_eq!(left, [("b", r#"{"n":2}"#), ("c", r#"{"n":2}"#)]);
    }

    #[test]
    fn a_skipped_range_must_adjoin_the_changes_around_it() {
        for (first, last, violations) in [("9", "10", 0), ("10", "10", 1), ("9", "9", 1)] {
            let skip = json!({"control": "skip", "shard": 1, "first": first, "last": last});
            let skip = (String::new(), skip.to_string());
            let lines = [change(8, 5, "upsert", "c"), skip, change(11, 8, "upsert", "c")];
            assert_eq!(check_lines(&lines).violations.len(), violations);
        }
    }

    #[test]
    fn after_a_catch_up_its_rows_are_known_and_the_next_change_follows() {
        let at = |id: &str| {
            let cursor = id.as_bytes().to_vec();
            token(Position::CatchUp { after: Seq(8), seq: Seq(20), cursor })
        };
        let begin = json!({"control": "catch-up", "shard": 1, "first": "9", "last": "20"});
        let again = json!({"shard": 1, "seq": "12", "op": "upsert", "reason": "state", "id": "c",
            "zip": "98103", "revision": "2", "before": null, "listing": {"n": 3}});
        let gone = json!({"shard": 1, "seq": "13", "op": "delete", "reason": "state", "id": "d",
            "zip": "98103", "revision": "2", "before": null});
        let lines = [
            change(7, 5, "upsert", "d"),
            change(8, 7, "upsert", "c"),
            (at(""), begin.to_string()),
            (at("c"), again.to_string()),
            (at("d"), gone.to_string()),
            change(21, 13, "delete", "c"),
        ];
        let check = check_lines(&lines);
        assert_eq!(check.violations, Vec::<String>::new());
        assert!(check.listings.is_empty());
        let hole = [&lines[..5], &[change(23, 13, "delete", "c")]].concat();
        assert!(check_lines(&hole).violations[0].contains("after"));
    }

    #[test]
    fn a_listing_deleted_during_a_catch_up_may_have_no_state_row() {
        let cursor = Vec::new();
        let at = token(Position::CatchUp { after: Seq(8), seq: Seq(20), cursor });
        let begin = json!({"control": "catch-up", "shard": 1, "first": "9", "last": "20"});
        let lines = [
            change(7, 5, "upsert", "c"),
            change(8, 7, "delete", "c"),
            // Change 20 recreated the listing, and change 21 deleted it before its row was read.
            (at, begin.to_string()),
            change(21, 20, "delete", "c"),
        ];
        assert_eq!(check_lines(&lines).violations, Vec::<String>::new());
        let again = [&lines[..], &[change(22, 21, "delete", "c")]].concat();
        assert!(check_lines(&again).violations[0].contains("nonexistent"));
    }

    #[test]
    fn a_child_shard_may_repeat_rows_that_its_parent_delivered() {
        let (at, event) = row("a");
        let other = |listing: &str| {
            let event =
                event.replace(r#""shard":1"#, r#""shard":2"#).replace(r#"{"n":1}"#, listing);
            let position = Position::State { seq: Seq(7), cursor: b"a".to_vec() };
            let shards = [(ShardId(2), position)].into();
            let token = Token { cluster: ClusterId(1), incarnation: 1, epoch: 2, shards };
            (token.encode().expect("short"), event)
        };
        let first = (at, event.clone());
        let same = check_lines(&[first.clone(), other(r#"{"n":1}"#)]);
        assert_eq!(same.violations, Vec::<String>::new());
        let older = check_lines(&[first, other(r#"{"n":0}"#)]);
        assert!(older.violations[0].contains("delivered twice"));
    }

    #[test]
    fn gaps_repetitions_and_a_wrong_order_are_found() {
        let cases: [(&str, Vec<(String, String)>); 7] = [
            ("after", vec![row("a"), change(9, 5, "upsert", "c")]),
            ("after", vec![change(8, 5, "upsert", "c"), change(10, 8, "upsert", "c")]),
            ("after", vec![change(8, 5, "upsert", "c"), change(8, 8, "upsert", "c")]),
            ("after", vec![change(8, 5, "upsert", "c"), change(7, 8, "upsert", "c")]),
            ("delivered twice", vec![row("a"), row("a")]),
            ("prev is", vec![change(8, 5, "upsert", "c"), change(9, 5, "upsert", "c")]),
            ("nonexistent", vec![change(8, 5, "delete", "c"), change(9, 8, "delete", "c")]),
        ];
        for (word, lines) in cases {
            let check = check_lines(&lines);
            let violations = check.violations.join("; ");
            assert!(violations.contains(word), "`{word}` is missing in {violations:?}");
        }
    }
}
