//! Tests the stages and the files of an upload. The browser tests run the real commands.

use super::state::{AbsentChoice, Changes, Options, Report, Suggestion};
use super::*;

fn open(dir: &Path) -> Uploads {
    Uploads::open(dir, Launcher::default()).unwrap()
}

fn begun(dir: &Path) -> Uploads {
    let uploads = open(dir);
    uploads.change(0, |state| state.begin("a.csv".into(), 4, 9)).unwrap();
    uploads
}

/// Returns an upload at revision 1 whose dry run has printed `report`.
fn checked(dir: &Path, report: Option<Report>) -> Uploads {
    let uploads = begun(dir);
    uploads.receive(1, 0, b"abcd").unwrap();
    let suggestion = Some(Suggestion { mapping: String::new(), columns: Vec::new() });
    uploads.finish(1, Outcome { suggestion, ..Outcome::default() }).unwrap();
    uploads.finish(1, Outcome { report, ..Outcome::default() }).unwrap();
    uploads
}

fn stage(uploads: &Uploads) -> Option<Stage> {
    uploads.state.borrow().upload.as_ref().map(|upload| upload.stage)
}

#[test]
fn a_path_an_empty_file_and_a_file_that_is_too_large_are_refused() {
    let begin = |name: &str, bytes| State::default().begin(name.to_string(), bytes, 9).is_ok();
    for name in ["", "..", "../a.csv", "/a.csv", "a\n.csv", &"a".repeat(256)] {
        assert!(!begin(name, 1), "{name}");
    }
    assert_eq!([0, 9, 10].map(|bytes| begin("--Résumé (1).csv", bytes)), [false, true, false]);
}

#[test]
fn a_file_is_read_only_when_every_byte_has_arrived() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = begun(dir.path());
    uploads.receive(1, 2, b"cd").expect_err("a gap");
    uploads.receive(1, 0, b"ab").unwrap();
    uploads.receive(1, 0, b"ab").expect("a retry");
    uploads.receive(1, 2, b"cde").expect_err("more than was announced");
    uploads.receive(0, 2, b"xy").expect_err("a piece of another upload");
    uploads.change(1, |state| state.review(None, Options::default())).expect_err("incomplete");
    uploads.receive(1, 2, b"cd").unwrap();
    assert_eq!(stage(&open(dir.path())), Some(Stage::Suggesting));
    assert_eq!(fs::read(dir.path().join("upload-1/content/a.csv")).unwrap(), b"abcd");
}

#[test]
fn a_restart_deletes_an_incomplete_file_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("upload-notes")).unwrap();
    begun(dir.path()).receive(1, 0, b"ab").unwrap();
    assert_eq!(stage(&open(dir.path())), None);
    assert!(!dir.path().join("upload-1").exists() && dir.path().join("upload-notes").exists());
}

#[test]
fn a_load_that_would_stop_part_of_the_way_does_not_start() {
    let failing = Report { failed_check: Some("low-prices".into()), ..Report::default() };
    for report in [None, Some(failing)] {
        let dir = tempfile::tempdir().unwrap();
        assert!(checked(dir.path(), report).change(1, |state| state.load(0)).is_err());
    }
}

#[test]
fn an_older_file_is_loaded_only_after_a_confirmation_which_also_holds_for_resuming() {
    let dir = tempfile::tempdir().unwrap();
    let changes = Some(Changes { is_older: true, ..Changes::default() });
    let uploads = checked(dir.path(), Some(Report { changes, ..Report::default() }));
    uploads.change(1, |state| state.load(0)).expect_err("it is not confirmed");
    uploads.change(1, |state| state.load_confirmed(0)).unwrap();
    uploads.change(2, State::stop).unwrap();
    let uploads = open(dir.path());
    uploads.change(3, |state| state.load(0)).unwrap();
    assert!(uploads.state.borrow().upload.as_ref().unwrap().is_older());
}

#[test]
fn absent_offers_leave_the_market_only_by_a_choice_which_holds_for_resuming() {
    use AbsentChoice::{Keep, Mark, MarkConfirmed};
    let reason = || Some("a reason".to_string());
    let three = || Changes { absent: Some(3), ..Changes::default() };
    for (changes, choice, expected) in [
        (three(), Keep, Some(None)),
        (three(), Mark, Some(Some(3))),
        (Changes { absent_excess: reason(), ..three() }, Mark, None),
        (Changes { absent_excess: reason(), ..three() }, MarkConfirmed, Some(Some(3))),
        (Changes { absent_obstacle: reason(), ..three() }, MarkConfirmed, None),
        (Changes::default(), MarkConfirmed, None),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let report = Report { changes: Some(changes), ..Report::default() };
        let uploads = checked(dir.path(), Some(report));
        let load = |choice| move |state: &mut State| state.choose_absent(choice).and(state.load(0));
        let found = uploads.change(1, load(choice)).ok().map(|()| {
            uploads.change(2, State::stop).unwrap();
            let uploads = open(dir.path());
            uploads.change(3, load(Keep)).unwrap();
            uploads.state.borrow().upload.as_ref().unwrap().max_absent
        });
        assert_eq!(found, expected, "{choice:?}");
    }
}

#[test]
fn a_file_that_has_become_older_since_its_review_is_reviewed_again() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = checked(dir.path(), Some(Report::default()));
    uploads.change(1, |state| state.load(0)).unwrap();
    uploads.finish(2, Outcome { is_refused: true, ..Outcome::default() }).unwrap();
    assert_eq!(stage(&uploads), Some(Stage::Checking));
}

#[test]
fn only_the_mapping_that_was_checked_and_seen_is_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = checked(dir.path(), Some(Report::default()));
    let passed = || Outcome { report: Some(Report::default()), ..Outcome::default() };
    uploads.change(1, |state| state.review(Some("#".into()), Options::default())).unwrap();
    uploads.finish(1, passed()).unwrap();
    uploads.change(2, |state| state.load(0)).expect_err("the check was of the old mapping");
    uploads.finish(2, passed()).unwrap();
    uploads.change(1, |state| state.load(0)).expect_err("the sender has seen the old mapping");
    uploads.change(2, |state| state.load(0)).unwrap();
}

#[test]
fn a_load_survives_a_restart_and_is_not_finished_without_its_report() {
    let dir = tempfile::tempdir().unwrap();
    checked(dir.path(), Some(Report::default())).change(1, |state| state.load(0)).unwrap();
    let uploads = open(dir.path());
    assert_eq!(stage(&uploads), Some(Stage::Loading));
    uploads.change(2, |state| state.begin("b.csv".into(), 1, 9)).expect_err("it is loading");
    uploads.finish(2, Outcome::default()).unwrap();
    assert_eq!(stage(&uploads), Some(Stage::Stopped));
}

#[test]
fn a_state_of_format_1_opens_whole() {
    state_file::assert_opens_whole::<State>(include_str!("../../../tests/uploads-1.json"));
}

#[test]
fn a_file_with_the_columns_of_an_earlier_load_starts_with_its_mapping() {
    let suggest = |state: &mut State, mapping: &str, names: [&str; 2]| {
        let columns = names.map(|name| serde_json::json!({"pointer": name})).into();
        let suggestion = Some(Suggestion { mapping: mapping.into(), columns });
        state.finish(Outcome { suggestion, ..Outcome::default() });
        state.upload.clone().unwrap().mapping.unwrap()
    };
    let passed = || Outcome { report: Some(Report::default()), ..Outcome::default() };
    let mut state = State::default();
    for (mapping, names) in [("first", ["/A", "/B"]), ("other", ["/A", "/C"])] {
        state.begin("a.csv".into(), 1, 9).unwrap();
        assert_eq!(suggest(&mut state, mapping, names), mapping);
        state.finish(passed());
        state.load(0).unwrap();
        state.finish(passed());
        state.revision += 1;
    }
    state.begin("b.csv".into(), 1, 9).unwrap();
    assert_eq!(suggest(&mut state, "new", ["/B", "/A"]), "first");
    state.review(None, Options::default()).unwrap();
    assert_eq!(suggest(&mut state, "new", ["/B", "/A"]), "new");
}

/// Loads a file with these columns, and returns the mapping with which its review has begun.
fn upload(state: &mut State, suggested: &str, names: &str) -> String {
    let columns = names.chars().map(|name| serde_json::json!({"pointer": name})).collect();
    let suggestion = Some(Suggestion { mapping: suggested.into(), columns });
    let passed = || Outcome { report: Some(Report::default()), ..Outcome::default() };
    state.revision += 1;
    state.begin("a.csv".into(), 1, 9).unwrap();
    state.finish(Outcome { suggestion, ..Outcome::default() });
    state.finish(passed());
    state.load(0).unwrap();
    state.finish(passed());
    state.upload.clone().unwrap().mapping.unwrap()
}

#[test]
fn a_saved_mapping_outlasts_a_new_column_and_many_files_of_other_sources() {
    let mut state = State::default();
    upload(&mut state, "# saved", "abcde");
    for _ in 0..25 {
        upload(&mut state, "constants.status = 'Closed'", "vwxyz");
    }
    assert_eq!(upload(&mut state, "# new", "abcdef"), "# saved");
    assert_eq!(upload(&mut state, "# offers", "vwxy"), "# offers", "these may not be sales");
}

#[test]
fn the_copy_of_the_mappings_is_enough_for_a_new_server() {
    let dir = tempfile::tempdir().unwrap();
    let save = |state: &mut _| {
        upload(state, "# saved", "ab");
        Ok(())
    };
    open(dir.path()).change(0, save).unwrap();
    fs::remove_file(dir.path().join(STATE_FILE)).unwrap();
    let mut state = open(dir.path()).state.borrow().clone();
    assert_eq!(upload(&mut state, "# new", "ab"), "# saved");
    assert_eq!(state.history.len(), 2, "the new upload has an ID of its own");
}

#[test]
fn mappings_of_format_1_open_whole() {
    let sample = include_str!("../../../tests/mappings-1.json");
    state_file::assert_opens_whole::<Vec<state::Load>>(sample);
}

#[test]
fn an_upload_is_discarded_once_it_has_been_idle_for_a_week() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = checked(dir.path(), None);
    uploads.expire().unwrap();
    assert_eq!(stage(&uploads), Some(Stage::Review));
    let state = File::open(dir.path().join(STATE_FILE)).unwrap();
    state.set_modified(std::time::UNIX_EPOCH).unwrap();
    uploads.expire().unwrap();
    uploads.sweep().unwrap();
    assert!(stage(&uploads).is_none() && !dir.path().join("upload-1").exists());
}
