//! The rows that archives give, in one import or in several.

use super::*;

const HOUR_MS: u64 = 60 * 60 * 1_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const NOW: TimeMs = TimeMs(99 * DAY_MS);

/// Parses words such as `a5@3/2#1`: in ZIP `a`, the body 5, sent on day 3, modified on day 2
/// and with the sequence number 1. `-@3` is a delete, and `|` separates files.
fn read(text: &str) -> Vec<Item> {
    let one = |(position, word): (Position, &str)| {
        let (word, sequence) = word.split_once('#').unwrap_or((word, ""));
        let (word, modified) = word.split_once('/').unwrap_or((word, ""));
        let (content, sent) = word.split_once('@').unwrap();
        let time = |day: &str| Some(TimeMs(day.parse::<u64>().ok()? * DAY_MS + HOUR_MS));
        let digest = content[1..].parse().ok();
        Item::Read(
            Message {
                sent: time(sent).unwrap(),
                modified: time(modified),
                is_zoneless: false,
                is_overridden: false,
                sequence: sequence.parse().ok(),
                content: digest.map(|digest| Content { digest, zip: content[..1].to_string() }),
                sketch: None,
            },
            position,
        )
    };
    let words = (0..).zip(text.split(" | ")).flat_map(|(file, rows)| {
        (0..).zip(rows.split(' ')).map(move |(row, word)| (Position { file, row }, word))
    });
    words.map(one).collect()
}

/// Imports one archive after the other, and describes the rows in the order of their revisions.
fn imported(archives: &[&str]) -> String {
    let mut known = Vec::new();
    let mut rows = Vec::new();
    for archive in archives {
        let items = [known.clone(), read(archive)].concat();
        let Placement { rows: new, kept, .. } = place(&items, &Directions::new(), NOW);
        known.extend(kept);
        for NewRow { zip, revision, op, .. } in new {
            let at = Revision(revision).time();
            let day = at.0 / DAY_MS;
            let (op, text) = match op {
                NewOp::Upsert(digest) => (StoredOp::Upsert(digest), format!("{digest}")),
                NewOp::Delete => (StoredOp::Delete, "-".to_string()),
                NewOp::MovedTo(next) => (StoredOp::Moved, format!(">{next}")),
            };
            let modified = items.iter().find_map(|item| match item {
                Item::Read(Message { content: Some(content), modified, .. }, _)
                    if StoredOp::Upsert(content.digest) == op =>
                {
                    *modified
                }
                _ => None,
            });
            rows.push((revision, op != StoredOp::Moved, format!("{zip}{text}@{day}")));
            let (is_imported, has_send_time) = (true, true);
            let row = Stored {
                zip,
                revision,
                at,
                month: at,
                op,
                modified,
                is_imported,
                has_send_time,
                is_hidden: false,
                is_inferred: false,
            };
            known.push(Item::Row(row));
        }
    }
    rows.sort();
    Vec::from_iter(rows.into_iter().map(|(.., text)| text)).join(" ")
}

#[test]
fn versions_take_their_place_in_the_providers_order() {
    for (archive, expected) in [
        ("a2@5 a1@3 -@7 a1@3 a2@6 -@8", "a1@3 a2@5 a-@7"),
        ("a1@1 b2@2 -@3 a3@4", "a1@1 a>b@2 b2@2 b-@3 a3@4"),
        ("-@1 a1@2", "a1@2"),
        ("a1@2 -@2", "a1@2 a-@2"),
        // Published late: at its modification time, or as near as its neighbours allow.
        ("a1@1/1 a3@5/5 a2@9/3", "a1@1 a2@3 a3@5"),
        ("a1@4/1 a3@5/5 a2@9/3", "a1@4 a2@4 a3@5"),
        // A stale copy neither returns nor undoes a delete.
        ("a1@1/1 a2@2/2 a1@3/1 -@4 a2@6/2", "a1@1 a2@2 a-@4"),
        ("a1@1/1 -@5 a2@9/3", "a1@1 a2@3 a-@5"),
        ("a1@1#1 a3@2#3 a2@7#2 -@2#4", "a1@1 a2@2 a3@2 a-@2"),
    ] {
        assert_eq!(imported(&[archive]), expected, "{archive}");
        assert_eq!(imported(&[archive, archive]), expected, "{archive} twice");
    }
}

#[test]
fn the_rows_of_a_file_order_the_versions_of_one_time() {
    // The last value has the days between which the order is only a guess.
    for (archive, expected, guessed) in [
        ("a5@1 a9@2 a7@2 a8@2", "a5@1 a9@2 a7@2 a8@2", None),
        ("a8@2 a7@2 a9@2 a5@1", "a5@1 a9@2 a7@2 a8@2", None),
        ("a5@1 a5@2 a7@2 a7@2 a5@2", "a5@1 a7@2 a5@2", None),
        ("a5@1/1 a9@2/2 a7@2/2 a9@2/2", "a5@1 a9@2 a7@2 a9@2", None),
        ("a5@1 -@2 a7@2", "a5@1 a-@2 a7@2", None),
        ("-@2 a7@2 a6@3", "a7@2 a6@3", None),
        ("a7@2 | a9@2 a7@2 a8@2 | a9@2 a8@2", "a9@2 a7@2 a8@2", None),
        ("a9@2 | a7@2 a6@4", "a9@2 a7@2 a6@4", Some([2, 4])),
        ("-@2 | a7@2", "a7@2 a-@2", Some([2, 99])),
        ("a9@2 a7@2 | a7@2 a9@2", "a9@2 a7@2", Some([2, 99])),
        ("a9@2 a7@2 a6@4 a5@1", "a5@1 a9@2 a7@2 a6@4", Some([2, 4])),
    ] {
        assert_eq!(imported(&[archive]), expected, "{archive}");
        assert_eq!(imported(&[archive, archive]), expected, "{archive} twice");
        let spans = place(&read(archive), &Directions::new(), NOW).unordered;
        let days = spans.iter().map(|span| [span.from, span.until].map(|it| it.0 / DAY_MS));
        assert_eq!(Vec::from_iter(days), Vec::from_iter(guessed), "{archive}");
    }
}

#[test]
fn versions_that_are_newer_than_the_stores_latest_are_counted() {
    let at = TimeMs(4 * DAY_MS + HOUR_MS);
    let latest = Item::Row(Stored {
        zip: "a".into(),
        revision: Revision::at(at).0,
        at,
        month: at,
        op: StoredOp::Upsert(4),
        modified: Some(at),
        is_imported: false,
        has_send_time: true,
        is_hidden: false,
        is_inferred: false,
    });
    for (archive, expected) in [("a1@1 a3@6/3 a4@7", 0), ("a1@1 a5@5/5 -@6", 2)] {
        let items = [read(archive), vec![latest.clone()]].concat();
        assert_eq!(place(&items, &Directions::new(), NOW).ahead, expected, "{archive}");
    }
}

#[test]
fn a_further_archive_fills_in_what_the_earlier_ones_lacked() {
    for (archives, expected) in [
        (["-@9", "a1@2"], "a1@2 a-@9"),
        (["a1@1 a1@5", "a2@3"], "a1@1 a2@3 a1@5"),
        (["b2@5/5", "a1@1/1"], "a1@1 a>b@5 b2@5"),
        (["a1@1#1 a3@2#3", "a2@7#2"], "a1@1 a2@2 a3@2"),
        (["a7@2", "a9@2 a7@2 a8@2"], "a9@2 a7@2 a8@2"),
        (["a9@2 a7@2", "a1@1"], "a1@1 a9@2 a7@2"),
        // The deletion in the first ZIP has become redundant.
        (["a1@1 -@9", "b2@3"], "a1@1 a>b@3 b2@3 a-@9 b-@9"),
    ] {
        assert_eq!(imported(&archives), expected, "{archives:?}");
    }
}
