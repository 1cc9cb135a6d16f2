//! Tests the log against independent readers, concurrent writers and corrupt files.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use arrow_array::{Int64Array, RecordBatch, StringArray};
use arrow_schema::{DataType, Field, Schema};
use object_store::local::LocalFileSystem;
use parquet::arrow::ArrowWriter;
use platbook_delta::action::{
    Action, Add, CommitInfo, Domain, Format, Metadata, Protocol, Remove, Transaction,
};
use platbook_delta::error::LogError;
use platbook_delta::log::{Log, Outcome};
use serde_json::json;

const READERS: &str = "tests/python/read_table.py";

/// Rows and the sum of their prices, by month.
type Months = BTreeMap<String, (usize, i64)>;

/// A table with the columns `month`, `id` and `price`.
struct Table<'a> {
    dir: &'a Path,
    log: Log,
    next: u64,
}

impl Table<'_> {
    async fn create(dir: &Path) -> Table<'_> {
        let mut table = Table { dir, log: open(dir), next: 0 };
        let column = |name: &str, kind: &str| {
            let metadata = json!({});
            json!({"name": name, "type": kind, "nullable": true, "metadata": metadata})
        };
        let columns = [column("month", "string"), column("id", "string"), column("price", "long")];
        let metadata = Metadata {
            id: "5fba94ed-9794-4965-ba6e-6ee3c0d22af9".to_string(),
            name: None,
            format: Format::default(),
            schema_string: json!({"type": "struct", "fields": columns}).to_string(),
            partition_columns: vec!["month".to_string()],
            configuration: BTreeMap::new(),
            created_time: Some(1),
        };
        table.commit(&[Action::Protocol(Protocol::ours()), Action::MetaData(metadata)]).await;
        table
    }

    async fn commit(&mut self, actions: &[Action]) {
        let info = CommitInfo::new("WRITE", 1);
        let outcome = self.log.commit(self.next, &info, actions).await;
        assert_eq!(outcome.expect("is written"), Outcome::Committed);
        self.next += 1;
    }

    /// Writes an uncommitted data file.
    fn write(&self, month: &str, prices: std::ops::Range<i64>) -> Add {
        let path = format!("month={month}/{}.parquet", prices.start);
        let columns = [("id", DataType::Utf8), ("price", DataType::Int64)];
        let columns = columns.map(|(name, kind)| Field::new(name, kind, true));
        let ids = StringArray::from_iter_values(prices.clone().map(|price| format!("L{price}")));
        let rows = RecordBatch::try_new(
            Arc::new(Schema::new(columns.to_vec())),
            vec![Arc::new(ids), Arc::new(Int64Array::from_iter_values(prices))],
        )
        .expect("columns fit");
        let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).expect("begins");
        writer.write(&rows).expect("is written");
        let file = writer.into_inner().expect("ends");
        std::fs::create_dir_all(self.dir.join(format!("month={month}"))).expect("a directory");
        std::fs::write(self.dir.join(&path), &file).expect("is written");
        Add {
            path,
            partition_values: BTreeMap::from([("month".to_string(), month.to_string())]),
            size: file.len() as i64,
            modification_time: 1,
            data_change: true,
            stats: Some(json!({"numRecords": rows.num_rows()}).to_string()),
        }
    }
}

fn open(dir: &Path) -> Log {
    let storage = LocalFileSystem::new_with_prefix(dir).expect("a directory").with_fsync(true);
    Log::new(Arc::new(storage), &object_store::path::Path::default())
}

fn remove(file: &Add) -> Action {
    let path = file.path.clone();
    Action::Remove(Remove { path, deletion_timestamp: Some(1), data_change: false })
}

/// Checks the table with three independent readers.
fn assert_read(dir: &Path, expected: &Months, when: &str) {
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let output = Command::new(python).arg(READERS).arg(dir).output().expect("a Python");
    assert!(output.status.success(), "{when}: {}", String::from_utf8_lossy(&output.stderr));
    let found: BTreeMap<String, Months> = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(found.keys().collect::<Vec<_>>(), ["deltalake", "duckdb", "polars"]);
    for (reader, found) in found {
        assert_eq!(found, *expected, "{when}: {reader}");
    }
}

#[tokio::test]
async fn independent_readers_find_each_row_from_commits_and_from_checkpoints() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut table = Table::create(dir.path()).await;
    let mut expected = Months::new();
    let mut files = Vec::new();
    let mut append = async |table: &mut Table<'_>, files: &mut Vec<Add>, number: i64| {
        let month = ["2026-11", "2026-12"][number as usize % 2];
        let prices = number * 100..number * 100 + 10 + number;
        let file = table.write(month, prices.clone());
        let (rows, total) = expected.entry(month.to_string()).or_default();
        (*rows, *total) = (*rows + prices.clone().count(), *total + prices.sum::<i64>());
        let transaction =
            Transaction { app_id: "shard-1".into(), version: number, last_updated: None };
        let position = Domain {
            domain: "platbook.shard-1".to_string(),
            configuration: format!("token {number}"),
            removed: false,
        };
        let actions =
            [Action::Add(file.clone()), Action::Txn(transaction), Action::DomainMetadata(position)];
        table.commit(&actions).await;
        files.push(file);
        expected.clone()
    };
    for number in 0..12 {
        append(&mut table, &mut files, number).await;
    }
    // Compact two files of one month.
    let first = files.remove(0);
    let third = files.remove(1);
    let mut merged = table.write("2026-11", 0..10);
    let rest = Add { path: "month=2026-11/rest.parquet".to_string(), ..third.clone() };
    std::fs::rename(dir.path().join(&third.path), dir.path().join(&rest.path)).expect("moves");
    merged.path = "month=2026-11/merged.parquet".to_string();
    std::fs::rename(dir.path().join(&first.path), dir.path().join(&merged.path)).expect("moves");
    let again = |file: Add| Action::Add(Add { data_change: false, ..file });
    table.commit(&[remove(&first), remove(&third), again(merged), again(rest)]).await;
    let months = append(&mut table, &mut files, 12).await;
    assert_read(dir.path(), &months, "from commits");

    let snapshot = table.log.snapshot().await.expect("is read").expect("there is a table");
    table.log.checkpoint(&snapshot, 0).await.expect("is written");
    let logs = dir.path().join("_delta_log");
    for version in 0..=snapshot.version {
        std::fs::remove_file(logs.join(format!("{version:020}.json"))).expect("was there");
    }
    assert_eq!(table.log.snapshot().await.expect("is read"), Some(snapshot.clone()));
    assert_read(dir.path(), &months, "from a checkpoint");
    let months = append(&mut table, &mut files, 13).await;
    assert_read(dir.path(), &months, "from a checkpoint and a commit");
    std::fs::remove_file(logs.join("_last_checkpoint")).expect("was there");
    assert_read(dir.path(), &months, "from a checkpoint that nothing names");
    let found = table.log.snapshot().await.expect("is read").expect("there is a table");
    assert_eq!(found.version, snapshot.version + 1);
    assert_eq!(found.transactions["shard-1"].version, 13);
    assert_eq!(found.domains["platbook.shard-1"], "token 13");
}

#[tokio::test]
async fn exactly_one_concurrent_commit_wins_a_version() {
    let dir = tempfile::tempdir().expect("a directory");
    let table = Table::create(dir.path()).await;
    let log = &table.log;
    let file = table.write("2026-12", 0..5);
    let commits: Vec<CommitInfo> = (0..8).map(|_| CommitInfo::new("WRITE", 1)).collect();
    let action = [Action::Add(file)];
    let write = |info| log.commit(1, info, &action);
    let outcomes = futures_util::future::try_join_all(commits.iter().map(write)).await;
    let outcomes = outcomes.expect("each has an outcome");
    let winners = || (0..8).filter(|at| outcomes[*at] == Outcome::Committed);
    assert_eq!(winners().count(), 1, "{outcomes:?}");
    // A writer whose response was lost retries.
    for (info, outcome) in commits.iter().zip(&outcomes) {
        assert_eq!(log.commit(1, info, &action).await.expect("an outcome"), *outcome);
    }
}

#[tokio::test]
async fn a_corrupt_log_never_yields_a_partial_table() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_eq!(open(dir.path()).snapshot().await.expect("is read"), None);
    let mut table = Table::create(dir.path()).await;
    for number in 0..4 {
        let file = table.write("2026-12", number * 10..number * 10 + 5);
        table.commit(&[Action::Add(file)]).await;
    }
    let whole = table.log.snapshot().await.expect("is read").expect("there is a table");
    assert_eq!((whole.version, whole.files.len()), (4, 4));
    table.log.checkpoint(&whole, 0).await.expect("is written");

    // A power failure zeroed the checkpoint, but the commits still exist.
    let logs = dir.path().join("_delta_log");
    let checkpoint = logs.join("00000000000000000004.checkpoint.parquet");
    let bytes = std::fs::read(&checkpoint).expect("was written");
    std::fs::write(&checkpoint, vec![0; bytes.len()]).expect("is written");
    assert_eq!(table.log.snapshot().await.expect("is read"), Some(whole.clone()));

    let third = logs.join("00000000000000000003.json");
    let text = std::fs::read(&third).expect("was written");
    for broken in [&text[..text.len() / 2], &vec![0; text.len()], b""] {
        std::fs::write(&third, broken).expect("is written");
        let error = table.log.snapshot().await.expect_err("it is damaged");
        assert!(matches!(&error, LogError::Malformed { file, .. } if file.contains("3.json")));
    }
    std::fs::remove_file(&third).expect("was there");
    let error = table.log.snapshot().await.expect_err("one is missing");
    assert!(matches!(error, LogError::Gap { missing: 3, found: 4 }), "{error}");
    std::fs::write(&checkpoint, bytes).expect("is written");
    assert_eq!(table.log.snapshot().await.expect("is read"), Some(whole));
}

#[tokio::test]
async fn a_commit_that_is_cut_at_any_byte_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut table = Table::create(dir.path()).await;
    let files = [0, 5].map(|first| Action::Add(table.write("2026-12", first..first + 5)));
    table.commit(&files).await;
    let path = dir.path().join("_delta_log/00000000000000000001.json");
    let whole = std::fs::read_to_string(&path).expect("was written");
    assert!(whole.lines().next().expect("a line").ends_with(r#","platbookActions":3}}"#));
    for length in 0..whole.trim_end().len() {
        std::fs::write(&path, &whole[..length]).expect("is written");
        let error = table.log.snapshot().await.expect_err("a file is missing").to_string();
        assert!(!whole[..length].ends_with('\n') || error.contains("is truncated"), "{error}");
    }

    // Earlier releases wrote no count.
    std::fs::write(&path, whole.replace(r#","platbookActions":3"#, "")).expect("is written");
    assert_eq!(table.log.snapshot().await.expect("is read").expect("a table").files.len(), 2);
}

#[tokio::test]
async fn a_table_with_unsupported_features_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut table = Table::create(dir.path()).await;
    let features = Some(vec!["deletionVectors".to_string()]);
    let protocol = Protocol {
        min_reader_version: 3,
        reader_features: features.clone(),
        writer_features: features,
        ..Protocol::ours()
    };
    table.commit(&[Action::Protocol(protocol)]).await;
    let error = table.log.snapshot().await.expect_err("rows may be deleted in its files");
    assert!(matches!(error, LogError::Unsupported(_)), "{error}");
}

#[tokio::test]
async fn cleanup_deletes_expired_commits_before_the_checkpoint() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut table = Table::create(dir.path()).await;
    for month in ["2026-10", "2026-11", "2026-12"] {
        let add = table.write(month, 0..10);
        table.commit(&[Action::Add(add)]).await;
    }
    let files = || std::fs::read_dir(dir.path().join("_delta_log")).expect("is there").count();
    assert_eq!(table.log.shorten(i64::MAX).await.expect("is read"), 0, "without a checkpoint");
    let snapshot = table.log.snapshot().await.expect("is read").expect("a table");
    table.log.checkpoint(&snapshot, 0).await.expect("is written");
    assert_eq!(table.log.shorten(0).await.expect("is read"), 0, "nothing is that old");
    assert_eq!((table.log.shorten(i64::MAX).await.expect("is read"), files()), (3, 3));
    assert_eq!(table.log.snapshot().await.expect("is read"), Some(snapshot));
}

#[tokio::test]
async fn every_retained_version_stays_readable_after_cleanup() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut table = Table::create(dir.path()).await;
    for version in 1..=6 {
        let add = table.write("2026-12", version..version + 1);
        table.commit(&[Action::Add(add)]).await;
        if version == 2 || version == 6 {
            let snapshot = table.log.snapshot().await.expect("is read").expect("a table");
            table.log.checkpoint(&snapshot, 0).await.expect("is written");
        }
    }
    for file in std::fs::read_dir(dir.path().join("_delta_log")).expect("a log").flatten() {
        if *file.file_name().to_string_lossy() < *format!("{:020}", 4) {
            let file = std::fs::File::open(file.path()).expect("the file opens");
            file.set_modified(std::time::UNIX_EPOCH).expect("the time is set");
        }
    }
    let deleted = table.log.shorten(1_000).await.expect("cleanup succeeds");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let script = "import deltalake, sys; \
                  assert len(deltalake.DeltaTable(sys.argv[1], version=4).file_uris()) == 4";
    let output = Command::new(python).args(["-c", script]).arg(dir.path()).output();
    let output = output.expect("Python runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(deleted, 2, "only the commits before the first checkpoint");
}
