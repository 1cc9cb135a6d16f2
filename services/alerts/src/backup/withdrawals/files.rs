//! The files of the record: `withdrawals/HOUR/HASH.json` beside the copies.
//!
//! A bucket cannot append and every replica writes, so each withdrawal is a file. The folder is the
//! start of its hour, which lets a restore skip the past. The name is a hash of the withdrawal, so
//! repeating a request within the hour adds no file.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};

use super::Recorded;
use crate::backup::destination::Destination;

pub(in crate::backup) const FOLDER: &str = "withdrawals";
const FORMAT: u32 = 1;
const HOUR_MS: u64 = 3_600_000;
const READS_IN_FLIGHT: usize = 32;
/// `platbook serve` keeps the copies in `generation-N/users`.
const GENERATION: &str = "generation-";
const USERS: &str = "users";

#[derive(Deserialize, Serialize)]
struct File<T> {
    /// The format level.
    platbook_alerts_withdrawal: u32,
    #[serde(flatten)]
    content: T,
}

fn encode(recorded: Recorded) -> Result<(String, Vec<u8>)> {
    let hash = blake3::hash(&serde_json::to_vec(&recorded.withdrawal)?).to_hex();
    let hour = recorded.at - recorded.at % HOUR_MS;
    let file = File { platbook_alerts_withdrawal: FORMAT, content: recorded };
    Ok((format!("{FOLDER}/{hour:013}/{}.json", &hash[..32]), serde_json::to_vec(&file)?))
}

fn decode(bytes: &[u8]) -> Result<Recorded> {
    let file: File<serde_json::Value> = serde_json::from_slice(bytes)?;
    let found = file.platbook_alerts_withdrawal;
    ensure!(found <= FORMAT, "format {found} is newer than {FORMAT}; upgrade Platbook");
    Ok(serde_json::from_value(file.content)?)
}

/// Must be called on a blocking thread.
pub(super) fn write(to: &Destination, recorded: Recorded) -> Result<()> {
    let (name, bytes) = encode(recorded)?;
    to.put(&name, bytes)
}

/// Returns the location of all generations if `copies` belongs to one of them.
pub(in crate::backup) fn generations_around(copies: &Path) -> Option<&Path> {
    let generation = copies.parent().filter(|_| copies.ends_with(USERS))?;
    let is_generation = generation.file_name()?.to_str()?.starts_with(GENERATION);
    is_generation.then(|| crate::backup::directory::parent(generation))
}

/// Reads the withdrawals from the time `since` on, in a location and in all its generations.
pub(in crate::backup) async fn read(location: &Path, since: u64) -> Result<Vec<Recorded>> {
    let store = Destination::open(location)?.reader()?;
    let mut records = vec![Key::from(FOLDER)];
    for folder in store.list_with_delimiter(None).await?.common_prefixes {
        if folder.as_ref().starts_with(GENERATION) {
            records.push(Key::from(format!("{folder}/{USERS}/{FOLDER}")));
        }
    }
    let mut found = Vec::new();
    for record in records {
        for hour in store.list_with_delimiter(Some(&record)).await?.common_prefixes {
            let start = hour.filename().and_then(|name| name.parse::<u64>().ok());
            if start.is_some_and(|start| start.saturating_add(HOUR_MS) > since) {
                found.extend(read_hour(&store, &hour).await?);
            }
        }
    }
    found.retain(|recorded| recorded.at >= since);
    Ok(found)
}

async fn read_hour(store: &Arc<dyn ObjectStore>, hour: &Key) -> Result<Vec<Recorded>> {
    let listed = store.list_with_delimiter(Some(hour)).await?.objects;
    // A crash can leave a draft, whose request was never answered.
    let keys = listed.into_iter().map(|it| it.location).filter(|it| it.extension() == Some("json"));
    let reads = stream::iter(keys).map(|key| async move {
        let bytes = store.get(&key).await?.bytes().await?;
        decode(&bytes).with_context(|| format!("invalid file {key}"))
    });
    reads.buffer_unordered(READS_IN_FLIGHT).try_collect().await
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::backup::withdrawals::Withdrawal;

    #[test]
    fn a_withdrawal_has_a_fixed_format_without_the_name_of_its_user() {
        let roster = r#"{"members":{"a@x":{"role":"administrator"}},"removed":["b@x"],
            "keys":{"K":{}}}"#;
        let remaining = crate::users::roster::Roster::parse(roster).unwrap().remaining();
        for (withdrawal, expected) in [
            (Withdrawal::user("ada"), r#"{"deleted":"da3ea2288c449c537bab4623f6bc2926"}"#),
            (
                Withdrawal::search("ada", "home"),
                r#"{"deleted":"a7ca79d6d58565d5ed9d0a15546dde54"}"#,
            ),
            (
                Withdrawal::shared_link("ada", "link-1"),
                r#"{"deleted":"6b3b24bffc368665ad0c1f18b2c3abd9"}"#,
            ),
            (
                Withdrawal::subscription("ada", "home"),
                r#"{"unsubscribed":"c2396fd933de9243c873454cc31525d4"}"#,
            ),
            (Withdrawal::pause("ada", "home"), r#"{"paused":"c2396fd933de9243c873454cc31525d4"}"#),
            (
                Withdrawal::Roster(remaining),
                r#"{"roster":{"keys":["K"],"administrators":["a@x"],"removed":["b@x"]}}"#,
            ),
        ] {
            let recorded = || Recorded { at: 3_600_001, withdrawal: withdrawal.clone() };
            let (name, bytes) = encode(recorded()).unwrap();
            assert!(name.starts_with("withdrawals/0000003600000/"), "{name}");
            let text = format!(
                r#"{{"platbook_alerts_withdrawal":1,"at":3600001,"withdrawal":{expected}}}"#
            );
            assert_eq!(String::from_utf8(bytes).unwrap(), text);
            assert_eq!(decode(text.as_bytes()).unwrap(), recorded());
        }
        let newer = decode(br#"{"platbook_alerts_withdrawal":2}"#).unwrap_err();
        assert!(newer.to_string().contains("upgrade"));
    }

    #[tokio::test]
    async fn an_older_generation_is_restored_with_the_withdrawals_of_all() {
        let root = tempfile::tempdir().unwrap();
        let copies = |number| root.path().join(format!("generation-{number}/users"));
        for (number, user, at) in
            [(1, "a", 5), (1, "b", 10), (2, "c", HOUR_MS), (2, "c", HOUR_MS + 1)]
        {
            fs::create_dir_all(copies(number)).unwrap();
            let recorded = Recorded { at, withdrawal: Withdrawal::user(user) };
            write(&Destination::Directory(copies(number)), recorded).unwrap();
        }
        let hour = copies(1).join("withdrawals/0000000000000");
        fs::write(hour.join(".alerts-partial-1"), "{").unwrap();
        assert_eq!(generations_around(&copies(1)), Some(root.path()));
        let mut times: Vec<_> =
            read(root.path(), 10).await.unwrap().iter().map(|it| it.at).collect();
        times.sort_unstable();
        assert_eq!(times, [10, HOUR_MS + 1]);

        fs::write(hour.join("damaged.json"), "{").unwrap();
        assert!(read(root.path(), 10).await.is_err());
        assert!(read(&root.path().join("unmounted"), 10).await.is_err());
    }
}
