//! Tests position tracking against a model of the store, with disconnects at every byte offset.

use std::collections::BTreeMap;

use platbook_protocol::map::ClusterId;
use platbook_protocol::token::{Position, Token as Vector};
use platbook_protocol::{Seq, ShardId};
use serde_json::{Value, json};

use super::event::{Event, FilterTransition};
use super::follower::{Follower, GapDetection, GapError};
use super::wire;
use crate::lines::Lines;
use crate::token::Token;

/// Rows of a shard's present state: the first shard delivers all of them before the second.
fn rows(shard: u32) -> u64 {
    if shard == 1 { 3 } else { 7 }
}

/// Changes of each shard: the state contains the first half.
const CHANGES: u64 = 8;
const SNAPSHOT: u64 = 4;
const SHARDS: [u32; 2] = [1, 2];

/// A scripted stream, with a token after every two lines.
struct Server {
    vector: Vector,
    lines: Vec<Value>,
    since_token: usize,
    /// Odd changes are skipped, as by a filter.
    is_filtered: bool,
}

impl Server {
    fn at(vector: Vector, is_filtered: bool) -> Server {
        Server { vector, lines: Vec::new(), since_token: 0, is_filtered }
    }

    /// Returns the stream from this position to its end. The shards alternate, so that one delivers
    /// changes while the other is still delivering its snapshot.
    fn serve(mut self) -> Vec<u8> {
        let shards: Vec<ShardId> = self.vector.shards.keys().copied().collect();
        let mut is_state = self.is_state();
        let token = self.token();
        let at_the_beginning =
            |at: &Position| matches!(at, Position::State { cursor, .. } if cursor.is_empty());
        let first = match self.vector.shards.values().all(at_the_beginning) {
            true => "resync-begin",
            false => "heartbeat",
        };
        self.lines.push(json!({"control": first, "token": token}));
        loop {
            let moved: Vec<bool> = shards.iter().map(|shard| self.step(*shard)).collect();
            if !moved.contains(&true) {
                break;
            }
            if is_state && !self.is_state() {
                is_state = false;
                let token = self.token();
                self.lines.push(json!({"control": "state-end", "token": token}));
            }
        }
        let lines: Vec<String> = self.lines.iter().map(|line| format!("{line}\n")).collect();
        lines.concat().into_bytes()
    }

    fn is_state(&self) -> bool {
        self.vector.shards.values().any(|at| matches!(at, Position::State { .. }))
    }

    /// One row or change of a shard; `false` where there is none left.
    fn step(&mut self, shard: ShardId) -> bool {
        match self.vector.shards[&shard].clone() {
            Position::State { seq, cursor } => {
                let row = cursor.first().map_or(0, |row| u64::from(*row)) + 1;
                if row > rows(shard.0) {
                    self.vector.shards.insert(shard, Position::Follow { seq });
                    return true;
                }
                self.event(shard, row.min(SNAPSHOT), "state", &format!("s{shard}r{row}"));
                self.stand(shard, Position::State { seq, cursor: vec![row as u8] });
            }
            Position::CatchUp { .. } => unreachable!("this server has every change"),
            Position::Follow { seq: Seq(CHANGES..) } => return false,
            Position::Follow { seq: Seq(delivered) } => {
                let seq = delivered + 1;
                if self.is_filtered && seq % 2 == 1 {
                    let (first, last) = (seq.to_string(), seq.to_string());
                    let left = json!({"control": "skip", "shard": shard, "first": first,
                        "last": last});
                    self.lines.push(left);
                } else {
                    self.event(shard, seq, "feed", &format!("s{shard}c{seq}"));
                }
                self.stand(shard, Position::Follow { seq: Seq(seq) });
            }
        }
        true
    }

    /// All listings of a shard are in one ZIP.
    fn event(&mut self, shard: ShardId, seq: u64, reason: &str, id: &str) {
        let zip = format!("9810{shard}");
        let mut event = json!({
            "shard": shard, "seq": seq.to_string(), "op": "upsert",
            "reason": reason, "id": id, "zip": zip, "revision": seq.to_string(), "at": 7,
            "listing": {"a": 1},
        });
        if reason == "feed" {
            event["prev"] = (seq - 1).to_string().into();
        }
        self.lines.push(event);
    }

    fn stand(&mut self, shard: ShardId, position: Position) {
        self.vector.shards.insert(shard, position);
        self.since_token += 1;
        if self.since_token == 2 {
            self.since_token = 0;
            let token = self.token();
            self.lines.push(json!({"control": "resolved", "token": token, "at": 9}));
        }
    }

    fn token(&self) -> String {
        self.vector.encode().expect("two shards are short")
    }
}

fn vector(position: Position) -> Vector {
    let shards = SHARDS.map(|shard| (ShardId(shard), position.clone()));
    Vector { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards: shards.into() }
}

fn beginning() -> Vector {
    vector(Position::State { seq: Seq(SNAPSHOT), cursor: Vec::new() })
}

/// A reader with the listings it has received, by shard, in order.
struct Reader {
    follower: Follower,
    delivered: BTreeMap<u32, Vec<String>>,
    state_begins: usize,
    state_ends: usize,
    warned: Vec<u32>,
}

impl Reader {
    fn at(vector: &Vector, proof: GapDetection) -> Reader {
        let token = Token::from(vector.encode().expect("is short"));
        Reader {
            follower: Follower::at(Some(token), proof),
            delivered: BTreeMap::new(),
            state_begins: 0,
            state_ends: 0,
            warned: Vec::new(),
        }
    }

    fn read(&mut self, bytes: &[u8]) -> Result<(), GapError> {
        let mut lines = Lines::default();
        lines.push(bytes);
        while let Some(line) = lines.next().expect("short lines") {
            let Some(line) = wire::read(&line).expect("is understood") else { continue };
            match self.follower.on_line(line)? {
                Some(event @ (Event::Late(_) | Event::Skipped)) => panic!("unexpected {event:?}"),
                Some(Event::Change(change)) => {
                    let delivered = self.delivered.entry(change.shard.0).or_default();
                    delivered.push(change.id.to_string());
                }
                Some(Event::StateEnd { is_whole }) => {
                    assert!(is_whole, "this reader received the state from its beginning");
                    self.state_ends += 1;
                }
                Some(Event::StateBegin) => self.state_begins += 1,
                Some(Event::Resolved { .. } | Event::ShardResolved { .. }) | None => {}
                Some(Event::CatchUp { .. }) => {}
                Some(Event::TrimmingSoon { shard }) => self.warned.push(shard.0),
                Some(Event::ShardBegin { shard } | Event::ShardEnd { shard }) => {
                    panic!("only groups receive events of a single shard: {shard}");
                }
            }
        }
        Ok(())
    }

    fn vector(&self) -> Vector {
        let token = self.follower.token().expect("a position is known");
        Vector::decode(token.as_str()).expect("the stream is intact")
    }
}

fn expected(is_filtered: bool) -> BTreeMap<u32, Vec<String>> {
    let all = |shard: u32| {
        let rows = (1..=rows(shard)).map(move |row| format!("s{shard}r{row}"));
        let passes = move |seq: &u64| !(is_filtered && seq % 2 == 1);
        let changes = (SNAPSHOT + 1..=CHANGES).filter(passes);
        rows.chain(changes.map(move |seq| format!("s{shard}c{seq}"))).collect()
    };
    SHARDS.map(|shard| (shard, all(shard))).into()
}

#[test]
fn resumes_at_the_next_change_after_a_disconnect_at_any_byte() {
    for (is_filtered, proof) in [(false, GapDetection::Chained), (true, GapDetection::Numbered)] {
        let whole = Server::at(beginning(), is_filtered).serve();
        for cut in 0..=whole.len() {
            let mut reader = Reader::at(&beginning(), proof);
            reader.read(&whole[..cut]).expect("no gap");
            let rest = Server::at(reader.vector(), is_filtered).serve();
            reader.read(&rest).expect("no gap after the cut");
            assert_eq!(reader.delivered, expected(is_filtered), "cut at {cut}");
            assert_eq!(reader.vector(), vector(Position::Follow { seq: Seq(CHANGES) }));
            assert_eq!((reader.state_begins, reader.state_ends), (1, 1), "cut at {cut}");
        }
    }
}

#[test]
fn reconnects_and_replays_deliver_no_duplicates() {
    let (whole, proof) = (Server::at(beginning(), false).serve(), GapDetection::Chained);
    for cut in (0..=whole.len()).step_by(7) {
        let mut reader = Reader::at(&beginning(), proof);
        reader.read(&whole[..cut]).expect("no gap");
        let rest = Server::at(reader.vector(), false).serve();
        reader.read(&rest[..rest.len() / 2]).expect("no gap");
        // A router that begins a little before the position repeats known changes.
        let before = reader.follower.token().expect("stands").to_string();
        reader.read(&Server::at(reader.vector(), false).serve()).expect("no gap");
        assert_eq!(reader.delivered, expected(false), "cut at {cut}, after {before}");
    }
}

#[test]
fn a_missing_change_is_a_gap_and_does_not_advance_the_position() {
    let (mut left_out, last) = (0, CHANGES.to_string());
    for proof in [GapDetection::Numbered, GapDetection::Chained] {
        for start in [beginning(), vector(Position::Follow { seq: Seq(SNAPSHOT) })] {
            let whole = String::from_utf8(Server::at(start.clone(), false).serve()).expect("text");
            let lines: Vec<&str> = whole.lines().collect();
            for (at, line) in lines.iter().enumerate() {
                let line: Value = serde_json::from_str(line).expect("JSON");
                // Nothing follows the last change of a shard, so its gap cannot be seen.
                if line["reason"] != "feed" || line["seq"] == last {
                    continue;
                }
                let left = [&lines[..at], &lines[at + 1..]].concat().join("\n") + "\n";
                let mut reader = Reader::at(&start, proof);
                let gap = reader.read(left.as_bytes()).expect_err("a gap");
                assert_eq!(Some(u64::from(gap.shard.0)), line["shard"].as_u64());
                reader
                    .read(&Server::at(reader.vector(), false).serve())
                    .expect("the stream is intact");
                for (shard, delivered) in &reader.delivered {
                    let changes = delivered.iter().filter(|id| id.contains('c')).cloned();
                    let all = (SNAPSHOT + 1..=CHANGES).map(|seq| format!("s{shard}c{seq}"));
                    assert_eq!(changes.collect::<Vec<_>>(), all.collect::<Vec<_>>());
                }
                left_out += 1;
            }
        }
    }
    assert_eq!(left_out, 4 * SHARDS.len() as u64 * (CHANGES - SNAPSHOT - 1));
}

#[test]
fn a_token_ahead_of_the_last_change_is_a_gap() {
    let mut reader = Reader::at(&vector(Position::Follow { seq: Seq(4) }), GapDetection::Chained);
    let ahead = vector(Position::Follow { seq: Seq(5) }).encode().expect("is short");
    let line = format!("{}\n", json!({"control": "heartbeat", "token": ahead}));
    let gap = reader.read(line.as_bytes()).expect_err("change 5 was not delivered");
    assert_eq!((gap.last, gap.found), (Seq(4), Seq(6)));
}

#[test]
fn a_catch_up_delivers_rows_of_a_followed_shard_and_then_its_changes() {
    let mut reader = Reader::at(&vector(Position::Follow { seq: Seq(4) }), GapDetection::Chained);
    let catch_up = |after: u64, cursor: &[u8]| {
        let mut vector = vector(Position::Follow { seq: Seq(4) });
        let cursor = cursor.to_vec();
        let position = Position::CatchUp { after: Seq(after), seq: Seq(9), cursor };
        vector.shards.insert(ShardId(1), position);
        json!({"control": "heartbeat", "token": vector.encode().expect("is short")}).to_string()
    };
    let row = |op: &str, id: &str, reason: &str, seq: &str| {
        let prev = (seq.parse::<u64>().expect("a number") - 1).to_string();
        let zip = "98103";
        json!({"shard": 1, "seq": seq, "prev": prev, "op": op, "reason": reason, "id": id,
            "zip": zip, "revision": seq, "before": null})
        .to_string()
    };
    let read =
        |reader: &mut Reader, lines: &[String]| reader.read((lines.join("\n") + "\n").as_bytes());
    let hole = catch_up(5, b"");
    assert!(read(&mut reader, &[hole]).is_err(), "change 5 was never delivered");
    let first =
        [catch_up(4, b""), row("upsert", "a", "state", "7"), row("delete", "b", "state", "8")];
    read(&mut reader, &first).expect("no gap");
    // The connection breaks, so the rows after the last token are redelivered.
    read(&mut reader, &first).expect("no gap");
    let rest = [
        catch_up(4, b"k"),
        row("upsert", "c", "state", "5"),
        json!({"control": "resolved", "shard": 1, "at": 5}).to_string(),
        json!({"control": "trimming-soon", "shard": 1, "oldest": "5"}).to_string(),
        row("upsert", "d", "feed", "10"),
        row("upsert", "a", "state", "7"),
    ];
    read(&mut reader, &rest).expect("no gap");
    assert_eq!(reader.delivered[&1], ["a", "b", "c", "d"]);
    assert_eq!(reader.warned, [1]);
    assert_eq!(reader.vector().shards[&ShardId(1)], Position::Follow { seq: Seq(10) });
    let late = catch_up(4, b"k");
    read(&mut reader, &[late, row("upsert", "e", "feed", "11")]).expect("a token may lag behind");
    assert_eq!(reader.delivered[&1].last().map(String::as_str), Some("e"));
}

#[test]
fn a_non_contiguous_skipped_range_is_a_gap() {
    let mut reader = Reader::at(&vector(Position::Follow { seq: Seq(4) }), GapDetection::Chained);
    let skip = |first: u64, last: u64| {
        let (first, last) = (first.to_string(), last.to_string());
        format!("{}\n", json!({"control": "skip", "shard": 1, "first": first, "last": last}))
    };
    reader.read(skip(3, 7).as_bytes()).expect("the range is contiguous");
    reader.read(skip(1, 2).as_bytes()).expect("is known already");
    assert!(reader.read(skip(9, 9).as_bytes()).is_err(), "change 8 is missing");
}

#[test]
fn chained_checks_detect_a_skipped_change_in_a_selected_zip() {
    let event = |seq: u64, prev: u64| {
        let (seq, prev) = (seq.to_string(), prev.to_string());
        format!(
            "{}\n",
            json!({"shard": 1, "seq": seq, "prev": prev, "op": "delete",
            "reason": "feed", "id": "a", "zip": "98103", "revision": seq, "at": 7})
        )
    };
    let skip = "{\"control\":\"skip\",\"shard\":1,\"first\":\"6\",\"last\":\"8\"}\n";
    let read = |proof, prev| {
        let mut reader = Reader::at(&vector(Position::Follow { seq: Seq(4) }), proof);
        reader.read((event(5, 3) + skip + &event(9, prev)).as_bytes())
    };
    assert!(read(GapDetection::Chained, 5).is_ok(), "6 to 8 were of other ZIPs");
    assert!(read(GapDetection::Chained, 7).is_err(), "change 7 was in this ZIP");
    assert!(read(GapDetection::Numbered, 7).is_ok(), "a price filter may have excluded 7");
}

#[test]
fn a_leave_transition_is_decoded() {
    let line = json!({"shard": 1, "seq": "5", "prev": "4", "op": "upsert", "reason": "feed",
        "id": "a", "zip": "98103", "revision": "5", "at": 7, "filter": "leave"});
    let Ok(Some(wire::Line::Change(change))) = wire::read(line.to_string().as_bytes()) else {
        panic!("{line} is a change");
    };
    assert_eq!(change.passage, Some(FilterTransition::Leave));
}

#[test]
fn a_token_of_a_later_format_is_kept_as_it_is() {
    let mut reader = Reader::at(&vector(Position::Follow { seq: Seq(4) }), GapDetection::Chained);
    reader.read(b"{\"control\":\"resolved\",\"token\":\"later\",\"at\":1}\n").expect("no gap");
    assert_eq!(reader.follower.token(), Some(Token::from("later")));
    assert!(wire::read(b"{\"control\":\"of-a-later-version\"}").is_ok_and(|line| line.is_none()));
    for bad in [&b"{}"[..], b"{\"op\":\"upsert\"}", b"\xff", b"[]", b"{\"control\":1}"] {
        assert!(wire::read(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn a_token_that_the_client_has_advanced_keeps_its_eras() {
    use platbook_protocol::history::Era;
    use platbook_protocol::history::marks::{Marks, marks_of, with_marks};

    let marks: Marks = SHARDS.map(|shard| (ShardId(shard), Era(shard + 7))).into();
    let start = vector(Position::Follow { seq: Seq(SNAPSHOT) });
    let token = Token::from(with_marks(start.encode().expect("is short"), &marks));
    let mut follower = Follower::at(Some(token.clone()), GapDetection::Numbered);
    let next = Seq(SNAPSHOT + 1);
    let skip = wire::Control::Skip { shard: ShardId(SHARDS[0]), first: next, last: next };
    follower.on_line(wire::Line::Control(skip)).expect("no gap");
    let advanced = follower.token().expect("a position is known");
    assert_ne!(advanced, token);
    assert_eq!(marks_of(advanced.as_str()), Ok(marks));
}
