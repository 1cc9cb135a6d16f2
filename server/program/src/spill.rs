//! Temporary files for a partitioned hash join.
//!
//! Records are distributed over [`PARTITIONS`] files by a hash of their key. Equal keys of
//! different spills have the same partition number, so two data sets can be joined one partition
//! at a time.

use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use tempfile::TempDir;

/// The number of partitions. With 200 million keys, each holds about 800,000.
pub const PARTITIONS: usize = 256;
const BUFFER_BYTES: usize = 8 << 10;

/// Writes records that consist of a string key and an `N`-byte value.
#[derive(Debug)]
pub struct SpillWriter<const N: usize> {
    dir: TempDir,
    files: Vec<BufWriter<File>>,
    records: u64,
}

impl<const N: usize> SpillWriter<N> {
    /// Creates the files in a new subdirectory of `parent`, which is removed on drop.
    pub fn create(parent: &Path) -> anyhow::Result<Self> {
        let failed = || format!("cannot create temporary files in {}", parent.display());
        // The umask of a program that shares the tables lets others read.
        let mut builder = tempfile::Builder::new();
        builder.prefix("platbook-spill-").permissions(PermissionsExt::from_mode(0o700));
        let dir = builder.tempdir_in(parent).with_context(failed)?;
        let mut files = Vec::with_capacity(PARTITIONS);
        for partition in 0..PARTITIONS {
            let file = File::create(path(&dir, partition)).with_context(failed)?;
            files.push(BufWriter::with_capacity(BUFFER_BYTES, file));
        }
        Ok(SpillWriter { dir, files, records: 0 })
    }

    /// Appends a record. Keys may repeat.
    pub fn push(&mut self, key: &str, value: [u8; N]) -> anyhow::Result<()> {
        let length = u16::try_from(key.len()).context("a key exceeds 65,535 bytes")?;
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let file = &mut self.files[hash as usize % PARTITIONS];
        self.records += 1;
        file.write_all(&length.to_le_bytes())
            .and_then(|()| file.write_all(key.as_bytes()))
            .and_then(|()| file.write_all(&value))
            .with_context(|| write_failed(&self.dir))
    }

    /// Flushes and closes the files.
    pub fn finish(self) -> anyhow::Result<Spill<N>> {
        for mut file in self.files {
            file.flush().with_context(|| write_failed(&self.dir))?;
        }
        Ok(Spill { dir: self.dir, records: self.records })
    }
}

/// A complete set of records on disk.
#[derive(Debug)]
pub struct Spill<const N: usize> {
    dir: TempDir,
    records: u64,
}

impl<const N: usize> Spill<N> {
    /// Returns the number of records in all partitions.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Calls `visit` for every record of a partition, in insertion order.
    pub fn read(
        &self,
        partition: usize,
        mut visit: impl FnMut(String, [u8; N]),
    ) -> anyhow::Result<()> {
        let path = path(&self.dir, partition);
        let mut read = || {
            let mut file = BufReader::new(File::open(&path)?);
            while !file.fill_buf()?.is_empty() {
                let mut length = [0; 2];
                file.read_exact(&mut length)?;
                let mut key = vec![0; usize::from(u16::from_le_bytes(length))];
                file.read_exact(&mut key)?;
                let mut value = [0; N];
                file.read_exact(&mut value)?;
                visit(String::from_utf8(key)?, value);
            }
            anyhow::Ok(())
        };
        read().with_context(|| format!("cannot read temporary file {}", path.display()))
    }
}

fn path(dir: &TempDir, partition: usize) -> PathBuf {
    dir.path().join(format!("{partition:03}"))
}

fn write_failed(dir: &TempDir) -> String {
    format!("cannot write temporary files in {}", dir.path().display())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn records_of_a_key_share_a_partition_and_keep_their_order() {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = SpillWriter::create(dir.path()).unwrap();
        for value in [1, 2] {
            (0..1_000).for_each(|key| writer.push(&format!("id-{key}"), [value]).unwrap());
        }
        let spill = writer.finish().unwrap();
        assert_eq!(spill.records(), 2_000);
        let mut keys = 0;
        for partition in 0..PARTITIONS {
            let mut found = BTreeMap::<String, Vec<u8>>::new();
            spill
                .read(partition, |key, value| found.entry(key).or_default().extend(value))
                .unwrap();
            assert!(found.len() < 20, "partition {partition} has {} keys", found.len());
            assert!(found.values().all(|values| values == &[1, 2]));
            keys += found.len();
        }
        assert_eq!(keys, 1_000);
        drop(spill);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
