//! Restarts after crashes, power losses and damage to the files.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::disk::Disk;
use super::super::record::Message;
use super::*;

/// Small segments: a few messages each.
const SEGMENT_BYTES: u32 = 600;

type Opened = (Disk, (Recovered, Vec<Location>));

fn open(dir: &Path, last: Option<u128>) -> Result<Opened, StoreError> {
    Disk::try_open(dir, last, SEGMENT_BYTES)
}

fn message(id: u128) -> Record {
    Record::Message(Message {
        queue: 1,
        copies: 1,
        sent: TimeMs(10),
        visible: TimeMs(10),
        id,
        body_md5: [0; 16],
        trace: Bytes::new(),
        attributes: Bytes::new(),
        body: Bytes::from(format!("\"{}\"", "x".repeat(100))),
    })
}

fn write(disk: &mut Disk, records: &[Record]) -> Vec<Location> {
    let all = records.iter().map(|r| disk.append(r).expect("appends")).collect();
    disk.finish_round(true).expect("syncs");
    all
}

/// A directory with one queue and messages 0..`count`.
fn filled(dir: &Path, count: u128) -> Vec<Location> {
    let (mut disk, _) = open(dir, None).expect("opens");
    let (name, attributes) = ("q".to_string(), "{}".to_string());
    write(&mut disk, &[Record::Queue { queue: 1, name, attributes }]);
    (0..count).flat_map(|id| write(&mut disk, &[message(id)])).collect()
}

fn gone(location: Location, copy: Copy, back: bool) -> Record {
    Record::Delete { key: Key { location, copy }, back }
}

fn keys(recovered: &Recovered) -> Vec<Key> {
    recovered.queues[0].keys.iter().map(|(key, _)| *key).collect()
}

#[test]
fn a_restart_recovers_undeleted_messages_and_resumes_appending() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 20);
    assert!(places[19].segment > 3, "several segments");
    let (mut disk, _) = open(dir.path(), None).expect("opens");
    write(&mut disk, &[gone(places[5], Copy::First, true), gone(places[7], Copy::First, false)]);
    drop(disk);
    let (mut disk, (recovered, _)) = open(dir.path(), None).expect("opens");
    let found = keys(&recovered);
    assert_eq!(found.len(), 19);
    assert!(!found.iter().any(|key| key.location == places[7]));
    assert!(found.contains(&Key { location: places[5], copy: Copy::FirstBack }));
    let read = disk.segments().read(places[5]).expect("reads").expect("is there");
    assert_eq!(read.id, 5);
    let more = write(&mut disk, &[message(99)]);
    assert!(more[0] > places[19]);
}

#[test]
fn segments_are_removed_from_the_front_and_the_queue_survives_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 20);
    let (mut disk, _) = open(dir.path(), None).expect("opens");
    for place in &places[1..19] {
        write(&mut disk, &[gone(*place, Copy::First, false)]);
    }
    assert_eq!(list(dir.path()).expect("lists")[0], 1, "the first message pins all segments");
    write(&mut disk, &[gone(places[0], Copy::First, false)]);
    assert_eq!(list(dir.path()).expect("lists")[0], places[19].segment);
    drop(disk);
    let (_, (recovered, _)) = open(dir.path(), None).expect("opens");
    assert_eq!(recovered.queues[0].name, "q");
    let left = Key { location: places[19], copy: Copy::First };
    assert_eq!(keys(&recovered), [left]);
}

#[test]
fn a_torn_tail_is_truncated_at_any_offset() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 4);
    let path = segment_path(dir.path(), places[3].segment);
    let whole = fs::read(&path).expect("reads");
    for len in places[3].offset as usize..whole.len() {
        fs::write(&path, &whole[..len]).expect("writes");
        let (_, (recovered, _)) = open(dir.path(), None).expect("opens");
        assert_eq!((keys(&recovered).len(), recovered.damaged_bytes), (3, 0), "cut at {len}");
        let left = fs::metadata(&path).expect("is there").len();
        assert_eq!(left, u64::from(places[3].offset));
    }
}

fn queue(queue: u32, name: &str) -> Record {
    Record::Queue { queue, name: name.to_string(), attributes: "{}".to_string() }
}

/// Returns the ID of each undeleted message with the name of its queue.
fn contents(opened: &Opened) -> BTreeMap<u128, String> {
    let (disk, (recovered, _)) = opened;
    let id = |key: &Key| disk.segments().read(key.location).expect("reads").expect("is there").id;
    let all = recovered
        .queues
        .iter()
        .flat_map(|queue| queue.keys.iter().map(move |(key, _)| (id(key), queue.name.clone())));
    all.collect()
}

/// Writes every kind of record to each of two segments. Returns the first and last position of
/// each undeleted message.
fn mixed(dir: &Path) -> BTreeMap<u128, (Location, Location)> {
    let (mut disk, _) = open(dir, None).expect("opens");
    let mut undeleted = BTreeMap::new();
    write(&mut disk, &[queue(1, "q")]);
    for id in [0, 10] {
        write(&mut disk, &[queue(2, "other"), Record::QueueGone { queue: 2 }]);
        let deleted = write(&mut disk, &[message(id)])[0];
        write(&mut disk, &[gone(deleted, Copy::First, false)]);
        for id in [id + 1, id + 2] {
            let first = write(&mut disk, &[message(id)])[0];
            let end = fs::metadata(segment_path(dir, first.segment)).expect("is there").len();
            undeleted.insert(id, (first, Location { offset: end as u32 - 1, ..first }));
        }
    }
    assert_eq!(list(dir).expect("lists"), [1, 2]);
    undeleted
}

/// Overwrites `len` bytes at each position of a log in turn, and checks that the messages outside
/// them survive, that the file is not shortened, and that the log remains writable.
fn overwrite_everywhere(len: usize, step: usize, mut change: impl FnMut(u8) -> u8) {
    let original = tempfile::tempdir().expect("a directory");
    let undeleted = mixed(original.path());
    let files = [1, 2].map(|n| (n, fs::read(segment_path(original.path(), n)).expect("reads")));
    for (segment, whole) in &files {
        for start in (0..whole.len()).step_by(step) {
            let end = whole.len().min(start + len);
            let mut bytes = whole.clone();
            bytes[start..end].iter_mut().for_each(|byte| *byte = change(*byte));
            // Thousands of syncs are slow on a disk.
            let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
            let dir = dir.expect("a directory");
            for (number, whole) in &files {
                let content = if number == segment { &bytes } else { whole };
                fs::write(segment_path(dir.path(), *number), content).expect("writes");
            }
            let at = |offset: usize| Location { segment: *segment, offset: offset as u32 };
            let place = format!("bytes {start}..{end} of segment {segment}");
            let opened = open(dir.path(), None);
            let (mut disk, (recovered, _)) = opened.unwrap_or_else(|e| panic!("{place}: {e}"));
            assert!(len > 1 || recovered.damaged_bytes > 0, "{place}: not reported");
            write(&mut disk, &[message(99)]);
            drop(disk);
            let found = contents(&open(dir.path(), None).expect("opens"));
            for (id, (first, last)) in &undeleted {
                let is_intact = *last < at(start) || at(end) <= *first;
                assert!(!is_intact || found.contains_key(id), "{place}: message {id} is lost");
            }
            assert!(found.contains_key(&99), "{place}: a later message is lost");
            if len == 1 {
                let kept = fs::read(segment_path(dir.path(), *segment)).expect("reads");
                assert!(kept.starts_with(&bytes), "{place}: mistaken for a torn tail");
            }
        }
    }
}

#[test]
fn a_flipped_bit_costs_at_most_the_record_that_contains_it() {
    let mut rng = StdRng::seed_from_u64(9);
    overwrite_everywhere(1, 1, |byte| byte ^ (1 << rng.random_range(0..8)));
}

#[test]
fn overwritten_ranges_cost_only_the_records_that_they_touch() {
    let mut rng = StdRng::seed_from_u64(9);
    overwrite_everywhere(200, 37, |_| rng.random());
    overwrite_everywhere(200, 37, |_| 0);
}

#[test]
fn a_truncated_segment_before_the_last_is_reported() {
    for bytes_kept in [0, 1, 20] {
        let dir = tempfile::tempdir().expect("a directory");
        let places = filled(dir.path(), 5);
        let len = places[2].offset as usize + bytes_kept;
        cut(&segment_path(dir.path(), 1), len).expect("truncates");
        let opened = open(dir.path(), None).expect("opens");
        assert!(contents(&opened).into_keys().eq([0, 1, 4]));
        assert!(opened.1.0.damaged_bytes > 0);
    }
}

fn flip(dir: &Path, location: Location) {
    let path = segment_path(dir, location.segment);
    let mut bytes = fs::read(&path).expect("reads");
    bytes[location.offset as usize] ^= 1;
    fs::write(&path, bytes).expect("writes");
}

#[test]
fn messages_whose_queue_record_is_lost_get_a_queue_of_their_own() {
    let dir = tempfile::tempdir().expect("a directory");
    filled(dir.path(), 2);
    flip(dir.path(), Location { segment: 1, offset: SEGMENT_HEAD_BYTES as u32 });
    let expected = [0, 1].map(|id| (id, "recovered-1".to_string())).into();
    for _ in 0..2 {
        assert_eq!(contents(&open(dir.path(), None).expect("opens")), expected);
    }
}

#[test]
fn damage_to_reused_queue_names_and_numbers_hides_no_message() {
    let records = [
        queue(1, "old"),
        queue(2, "q"),
        Record::QueueGone { queue: 1 },
        Record::QueueGone { queue: 2 },
        queue(1, "q"),
        message(7),
    ];
    for damaged in 0..records.len() - 1 {
        let dir = tempfile::tempdir().expect("a directory");
        let places = write(&mut open(dir.path(), None).expect("opens").0, &records);
        flip(dir.path(), places[damaged]);
        let opened = open(dir.path(), None).expect("opens");
        assert!(contents(&opened).contains_key(&7), "record {damaged}");
        assert!(opened.1.0.queues.iter().filter(|queue| queue.name == "q").count() <= 1);
    }
}

#[test]
fn a_message_sent_during_the_removal_of_its_queue_is_dropped() {
    let dir = tempfile::tempdir().expect("a directory");
    let records = [queue(1, "q"), Record::QueueGone { queue: 1 }, message(7)];
    write(&mut open(dir.path(), None).expect("opens").0, &records);
    assert!(open(dir.path(), None).expect("opens").1.0.queues.is_empty());
}

#[test]
fn a_missing_or_foreign_segment_prevents_startup_until_it_is_replaced_by_an_empty_file() {
    for is_missing in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let places = filled(dir.path(), 12);
        let path = segment_path(dir.path(), 2);
        fs::remove_file(&path).expect("removes");
        if !is_missing {
            fs::copy(segment_path(dir.path(), 1), &path).expect("copies");
        }
        let error = open(dir.path(), None).expect_err("refused").to_string();
        assert!(error.contains("feed-0000000002.log") && error.contains("empty file"), "{error}");
        fs::write(&path, b"").expect("writes");
        let others = places.iter().filter(|place| place.segment != 2).count();
        assert_eq!(contents(&open(dir.path(), None).expect("opens")).len(), others);
    }
}

#[test]
fn an_intact_record_of_an_unknown_kind_prevents_startup() {
    let dir = tempfile::tempdir().expect("a directory");
    filled(dir.path(), 1);
    let path = segment_path(dir.path(), 1);
    let mut bytes = fs::read(&path).expect("reads");
    bytes.extend([1, crc32c::crc32c(&[200])].map(u32::to_le_bytes).concat());
    bytes.push(200);
    fs::write(&path, &bytes).expect("writes");
    let error = open(dir.path(), None).expect_err("refused").to_string();
    assert!(error.contains("release that wrote it"), "{error}");
    assert_eq!(fs::read(&path).expect("reads"), bytes);
}

#[test]
fn a_queue_survives_a_power_loss_after_unsynced_deletes_started_a_segment() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 4);
    let (mut disk, _) = open(dir.path(), None).expect("opens");
    for place in places {
        disk.append(&gone(place, Copy::First, false)).expect("appends");
    }
    disk.finish_round(false).expect("writes");
    assert_eq!(list(dir.path()).expect("lists"), [2]);
    disk.lose_power();
    let (_, (recovered, _)) = open(dir.path(), None).expect("opens");
    assert_eq!(recovered.queues.len(), 1);
}

#[test]
fn a_queue_survives_a_crash_before_its_record_reached_a_new_segment() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 4);
    fs::write(segment_path(dir.path(), 2), record::segment_head(2)).expect("writes");
    let (mut disk, _) = open(dir.path(), None).expect("opens");
    let deletes: Vec<_> = places.iter().map(|place| gone(*place, Copy::First, false)).collect();
    write(&mut disk, &deletes);
    write(&mut disk, &[message(99)]);
    assert_eq!(list(dir.path()).expect("lists"), [2]);
    drop(disk);
    assert_eq!(contents(&open(dir.path(), None).expect("opens")), [(99, "q".into())].into());
}

#[test]
fn a_segment_without_a_head_is_created_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 4);
    let next = segment_path(dir.path(), places[3].segment + 1);
    fs::write(&next, b"PBF").expect("writes");
    let (_, (recovered, _)) = open(dir.path(), None).expect("opens");
    assert_eq!(keys(&recovered).len(), 4);
    assert!(!next.exists());
}

#[test]
fn the_journal_gets_the_messages_after_its_last_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let places = filled(dir.path(), 6);
    let lacking = |last| open(dir.path(), last).expect("opens").1.1;
    assert_eq!(lacking(Some(3)), places[4..]);
    assert_eq!(lacking(Some(5)), []);
    assert_eq!(lacking(None), places);
}

#[test]
fn a_directory_cannot_be_opened_twice() {
    let dir = tempfile::tempdir().expect("a directory");
    let _first = open(dir.path(), None).expect("opens");
    assert!(matches!(open(dir.path(), None), Err(StoreError::InUse { .. })));
}
