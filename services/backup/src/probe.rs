//! Tries every operation that a backup needs of its location, and names the one that fails.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};
use platbook_program::output;
use platbook_storage::{Location, LocationError};

const TIMEOUT: Duration = Duration::from_secs(40);
const DIRECTORY: &str = "_platbook_probe";
const CONTENT: &str = "Platbook wrote this file to test the location. It can be deleted.\n";

/// The flags of `platbook backup probe`.
#[derive(Debug, clap::Args)]
pub(crate) struct ProbeArgs {
    /// Location to try: a directory, created if necessary, or a bucket
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    to: Location,
}

pub(crate) async fn run(ProbeArgs { to }: ProbeArgs) -> Result<()> {
    let probed = tokio::time::timeout(TIMEOUT, probe(&to)).await;
    probed.with_context(|| format!("{to} did not respond within {TIMEOUT:?}"))??;
    output::line(&format!("{to} can hold a backup."))
}

async fn probe(to: &Location) -> Result<()> {
    let cannot = |operation: &str, permission: &str| match to {
        Location::Directory(_) => format!("cannot {operation} {to}"),
        Location::Bucket { .. } => format!("cannot {operation} {to} ({permission})"),
    };
    let opened = to.open_or_create().await;
    let failure = match &opened {
        Err(LocationError::Storage(object_store::Error::NotFound { .. })) => {
            format!("the bucket of {to} does not exist")
        }
        Err(LocationError::CreatesTwice(_)) => "unsuitable bucket".to_string(),
        _ => cannot("write to", "s3:PutObject"),
    };
    let storage = opened.context(failure)?;
    let path = Path::from(format!("{DIRECTORY}/{:016x}", rand::random::<u64>()));
    // In a directory, this needs hard links, which some network and removable drives lack.
    let written = storage.put_opts(&path, CONTENT.into(), PutMode::Create.into()).await;
    written.map_err(LocationError::from).context(cannot("create a file in", "s3:PutObject"))?;
    let read = async { storage.get(&path).await?.bytes().await }.await;
    let listed: Result<Vec<_>, _> = storage.list(Some(&DIRECTORY.into())).try_collect().await;
    // The file is removed whatever the results, but a failure to do so must not hide them.
    let deleted = storage.delete(&path).await;
    if let Location::Directory(root) = to {
        let _ = std::fs::remove_dir(root.join(DIRECTORY));
    }
    let read = read.map_err(LocationError::from).context(cannot("read from", "s3:GetObject"))?;
    ensure!(read == CONTENT, "{to} does not return what was written to it");
    let listed = listed.map_err(LocationError::from).context(cannot("list", "s3:ListBucket"))?;
    ensure!(listed.iter().any(|file| file.location == path), "{to} does not list a new file");
    // A backup works without deletes, so this is not reported as a wrong location.
    deleted.context(cannot("delete expired files in", "s3:DeleteObject"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_usable_directory_is_left_empty_and_an_unusable_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        probe(&Location::Directory(dir.path().into())).await.unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        std::fs::write(dir.path().join("file"), "").unwrap();
        let error = probe(&Location::Directory(dir.path().join("file"))).await.unwrap_err();
        assert!(error.is::<LocationError>() && error.to_string().starts_with("cannot write to"));
    }
}
