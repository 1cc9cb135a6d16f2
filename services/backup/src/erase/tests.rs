use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use platbook_chaos_tests::beside::package_path;
use platbook_storage::Erasure;

use super::*;
use crate::name::Kind;
use crate::partition::Partition;

const TRAILER: &str = "{\"lines\":3,\"token\":\"t\"}\n";

fn row(id: &str, at: u64, listing: &str) -> String {
    let revision = at << 16;
    format!(r#"{{"at":{at},"revision":"{revision}","id":"{id}","listing":{listing}}}"#) + "\n"
}

fn message(listing: Option<&str>) -> String {
    let message = listing.map_or("null".to_string(), |id| {
        let body = format!(r#"{{"text":"{{\"ListingKey\":\"{id}\",\"cut"}}"#);
        format!(
            r#"{{"code":"c","detail":"d","body":{body},"attributes":[],"sent":1,"quarantined":1}}"#
        )
    });
    format!(r#"{{"ordering":{{"quarantine":{{"at":1,"id":"m","message":{message}}}}}}}"#) + "\n"
}

/// Returns a file with a version and a message of `a` and `b`, and a much later version of `a`.
fn text(erased: &[&str]) -> String {
    let listing = |id: &'static str| {
        let kept = Some(id).filter(|id| !erased.contains(id));
        row(id, 1, kept.map_or("null", |_| r#"{"Remarks": 1.0}"#)) + &message(kept)
    };
    listing("a") + &listing("b") + &row("a", 1 << 40, "{}") + TRAILER
}

fn compressed(text: &str) -> Bytes {
    zstd::encode_all(text.as_bytes(), 1).unwrap().into()
}

fn name(number: u32, writer: u64) -> Name {
    Name { series: 1, number, writer, at: TimeMs(9), lines: 3, kind: Kind::Whole }
}

async fn write(archive: &Archive, name: Name) {
    archive.append(None, name, compressed(&text(&[]))).await.unwrap();
}

async fn read(archive: &Archive, name: Name) -> String {
    String::from_utf8(zstd::decode_all(&*archive.read(&name).await.unwrap()).unwrap()).unwrap()
}

async fn forget(storage: &dyn ObjectStore, id: &str) {
    Erasure::new(id, 5).save(storage).await.unwrap();
}

#[tokio::test]
async fn every_file_loses_the_listing_and_nothing_else_and_a_corrupt_one_is_named() {
    let storage = Arc::new(InMemory::new());
    let root = Archive::new(storage.clone());
    let partition = root.partition(Partition { first: 0, last: 9 });
    // The first is superseded, and the third follows a hole.
    let files =
        [(&root, name(2, 1)), (&root, name(2, 2)), (&root, name(7, 2)), (&partition, name(1, 1))];
    for (archive, name) in files {
        write(archive, name).await;
    }
    root.append(None, name(1, 1), compressed(&text(&[])).slice(..20)).await.unwrap();
    forget(&*storage, "a").await;
    for replaced in [files.len(), 0] {
        let erased = Eraser::open(root.clone()).await.unwrap().erase_all().await.unwrap();
        assert_eq!(erased.files, replaced);
        let failures = Vec::from_iter(erased.failures.iter().map(ToString::to_string));
        assert_eq!(failures, [format!("cannot read {}", name(1, 1))]);
    }
    for (archive, name) in files {
        assert_eq!(read(archive, name).await, text(&["a"]));
    }
}

#[tokio::test]
async fn a_file_that_is_written_after_the_command_loses_the_listing_even_if_its_writer_dies() {
    for has_died in [false, true] {
        let storage = Arc::new(InMemory::new());
        let root = Archive::new(storage.clone());
        let writer = Eraser::open(root.clone()).await.unwrap();
        forget(&*storage, "a").await;
        storage.put(&"_forgotten/damaged.json".into(), "{".into()).await.unwrap();
        write(&root, name(1, 1)).await;
        if has_died {
            let mut successor = Eraser::open(root.clone()).await.unwrap();
            successor.take_over(&root, &root.series().await.unwrap()).await.unwrap();
        } else {
            writer.after_append(&root, name(1, 1), compressed(&text(&[]))).await.unwrap();
        }
        assert_eq!(read(&root, name(1, 1)).await, text(&["a"]));
    }
}

#[tokio::test]
async fn a_command_erases_for_one_that_began_later_and_revives_no_expired_file() {
    let storage = Arc::new(InMemory::new());
    let root = Archive::new(storage.clone());
    write(&root, name(1, 1)).await;
    forget(&*storage, "a").await;
    let mut first = Eraser::open(root.clone()).await.unwrap();
    // The first command may overwrite what the second has written.
    forget(&*storage, "b").await;
    first.erase_all().await.unwrap();
    assert_eq!(read(&root, name(1, 1)).await, text(&["a", "b"]));

    root.delete_series(1).await.unwrap();
    assert!(is_not_found(&root.replace(name(1, 1), Bytes::new()).await.unwrap_err()));
    assert!(root.series().await.unwrap().is_empty());
}

#[tokio::test]
async fn the_files_of_every_format_change_only_in_the_erased_rows() {
    for format in ["format-1", "format-2"] {
        let storage = Arc::new(InMemory::new());
        let root = Archive::new(storage.clone());
        let stored = package_path(&format!("tests/stored/{format}/00000001"));
        let mut files = Vec::new();
        for file in std::fs::read_dir(stored).unwrap().map(Result::unwrap) {
            let name: Name = format!("00000001/{}", file.file_name().display()).parse().unwrap();
            root.append(None, name, std::fs::read(file.path()).unwrap().into()).await.unwrap();
            files.push((name, read(&root, name).await));
        }
        Erasure::new("B", u64::MAX).save(&*storage).await.unwrap();
        assert!(Eraser::open(root.clone()).await.unwrap().erase_all().await.unwrap().files > 0);
        let erased = |line: &str| match line.split_once(r#""id":"B","listing":"#) {
            Some((start, _)) => format!("{start}\"id\":\"B\",\"listing\":null}}\n"),
            None => format!("{line}\n"),
        };
        for (name, before) in files {
            assert_eq!(read(&root, name).await, before.lines().map(erased).collect::<String>());
        }
    }
}
