//! Opens the stored samples of each format level.

use crate::database::profiles::{Baseline, KEY};
use crate::database::{POSITION, Position};
use std::fs;
use std::process::Command;

use super::*;
use crate::model::history::Event;
use crate::users::saved::EventKind;
use platbook_chaos_tests::beside::package_file;

/// Extracts the files of a sample that match `pattern` into one directory, and opens the database.
fn open(sample: &str, pattern: &str) -> (tempfile::TempDir, State) {
    let dir = tempfile::tempdir().expect("a directory");
    let archive = package_file(&format!("../../chaos-tests/system/tests/stored/{sample}"));
    let args = ["-xzf", &archive, "--transform=s,.*/,,", "--wildcards", pattern];
    assert!(
        Command::new("tar")
            .args(args)
            .current_dir(&dir)
            .status()
            .expect("the stored sample")
            .success()
    );
    let state = State::open(&dir.path().join(DATABASE_FILE)).expect("the stored sample");
    (dir, state)
}

#[test]
fn format_1_migrates_with_its_searches_and_queues() -> Result<()> {
    let (_dir, state) = open("format-2.tar.gz", "*/alerts.redb");
    let read = state.0.begin_read()?;
    assert_eq!(get(&read.open_table(METADATA)?, "format")?, Some(FORMAT));
    assert!(metadata::<Position>(&read, POSITION)?.expect("the stored sample").token.is_some());
    assert!(metadata::<Baseline>(&read, KEY)?.is_none());
    assert_eq!(metadata(&read, index::ACTIVE)?, Some(2));
    assert!(notifications::due(&read, u64::MAX, 9)?.is_empty(), "the digest took over its email");
    let digest = digests::due(&read, u64::MAX, 9)?.remove(0);
    assert_eq!(digest.notifications[0].1.kind, EventKind::Price);
    assert_eq!(searches::by_user(&read, &digest.saved.user)?.len(), 2);
    assert!(accounts::favourites(&read, &digest.saved.user)?.is_empty());
    Ok(())
}

#[test]
fn formats_2_to_4_open() -> Result<()> {
    ["alerts-2.tar.gz", "alerts-3.tar.gz", "alerts-4.tar.gz"].into_iter().try_for_each(check_sample)
}

#[test]
fn format_5_opens_with_its_entries() -> Result<()> {
    let (_dir, state) = open("alerts-5.tar.gz", "*");
    let read = state.0.begin_read()?;
    let dismissal =
        entries::list(&read, "ada", crate::users::entry::EntryKind::Dismissals)?.remove(0);
    let expected = r#"{"kind":"dismissals","id":"A","text":"Noisy","price":2500,"updated":"#;
    assert!(serde_json::to_string(&dismissal)?.starts_with(expected), "{dismissal:?}");
    let bucket = crate::model::index::listing_bucket("A");
    assert!(index::occupied(&read, vec![bucket])?.contains(&bucket));
    Ok(())
}

#[test]
fn format_6_opens_with_its_digest_draft_and_homes_and_prunes_only_unneeded_histories() -> Result<()>
{
    let (_dir, state) = open("alerts-7.tar.gz", "alerts.redb");
    let read = state.0.begin_read()?;
    let digest = digests::due(&read, u64::MAX, 9)?.remove(0);
    let (buckets, _) = crate::model::index::index_entries(&digest.saved).expect("an active search");
    let (id, history) = histories::page(&read, buckets[0], "")?.remove(0);
    assert!(id == "A" && Some(history.entries[0].stamp) > digest.period.map(|period| period.since));
    let instant = notifications::load(&read, 1)?.expect("the stored sample");
    let homes = notifications::homes(&read.open_table(RECENT_HOMES)?, 1)?.unwrap_or_default();
    assert!(homes != Default::default() && instant.round == 1, "{instant:?}");

    let write = state.0.begin_write()?;
    let (_, draft) = outbox::claim(&write, &[1])?.remove(0);
    assert_eq!((&draft.subject[..], &draft.message[..]), ("1 listings", ""));
    let week_later = history.entries[0].written + 7 * 86_400;
    histories::prune(&write, week_later)?;
    assert!(write.open_table(HISTORY_PLACES)?.first()?.is_some());
    searches::delete(&write, &digest.saved.user, None)?;
    histories::prune(&write, week_later)?;
    assert!(write.open_table(HISTORY_PLACES)?.first()?.is_none());
    assert!(write.open_table(HISTORIES)?.first()?.is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn format_7_opens_with_its_homes_queues_strategy_and_roster() -> Result<()> {
    let (_dir, state) = open("alerts-8.tar.gz", "alerts.redb");
    let write = state.0.begin_write()?;
    assert!(outbox::claim(&write, &[2])?[0].1.is_unrecorded);
    assert!(notifications::schedule(&write, 1)?.is_held);
    drop(write);
    let logged = recipients::mail(&state.begin_read()?, "ada", 0)?.logged.remove(0);
    assert_eq!(logged.listings[0].shown.as_ref().and_then(|it| it.price), Some(350_000));

    let database = crate::backend::Database::Embedded(Embedded::new(state));
    let stored = database.home_listings(vec!["A".into()], Vec::new()).await?.remove(0);
    let keys = stored.keys().into_iter().flatten().collect();
    let mut homes = crate::model::home::Homes::default();
    homes.extend(database.home_listings(Vec::new(), keys).await?);
    assert_eq!(homes.listings("A"), ["B", "A"]);
    assert!(database.user_searches("ada".into()).await?[0].saved.refinements.strategy.is_some());
    let holder = crate::users::roster::HOLDER.to_string();
    let roster = database.entries(holder, crate::users::entry::EntryKind::Roster).await?;
    assert_eq!(roster[0].text, "{}");
    Ok(())
}

fn check_sample(sample: &str) -> Result<()> {
    let (dir, state) = open(sample, "*");
    let read = state.0.begin_read()?;
    let saved = searches::by_user(&read, "ada")?.remove(0).saved;
    let (buckets, _) = crate::model::index::index_entries(&saved).expect("an active search");
    assert_eq!(index::occupied(&read, buckets.clone())?, buckets.into_iter().collect());
    assert_eq!(metadata(&read, index::ACTIVE)?, Some(1));
    let (id, cut) = transitions::due(&read, u64::MAX, u64::MAX)?.remove(0);
    let versions = Event::of(&cut).expect("the stored sample").versions();
    let event = &versions.compare().events(&saved.filter().expect("the stored sample"))[0];
    assert_eq!((event.price_before, event.price_unit.as_deref()), (Some(2_500), Some("/mo")));
    assert_eq!(
        accounts::find(&read, "ada")?.expect("the stored sample").email.expect("the stored sample"),
        "ada@example.com"
    );
    assert_eq!(accounts::favourites(&read, "ada")?.len(), 1);

    let write = state.0.begin_write()?;
    let stored = profiles::Profiles::open(&write)?.replace(&id, u64::MAX, None)?;
    assert_eq!(stored.expect("the stored sample").1.expand().listing().beds(), Some(2));
    let link: serde_json::Value = serde_json::from_slice(&fs::read(dir.path().join("link.json"))?)?;
    let token = link["token"].as_str().expect("the stored sample");
    assert!(accounts::take_link(&write, &format!("email-{}", &token[..32]), token, 0)?.is_some());
    Ok(())
}
