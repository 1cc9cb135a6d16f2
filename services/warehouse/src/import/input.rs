//! An input file that can be read twice, with a check that both passes see the same records.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use platbook_input::Record;
use platbook_source::Source;
use platbook_source::completeness::Completeness;
use tempfile::NamedTempFile;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) struct Input {
    path: PathBuf,
    /// A copy of a pipe, which can be read only once.
    copy: Option<NamedTempFile>,
    source: Source,
    /// A hash of the records of the first pass.
    hash: Option<u64>,
}

impl Input {
    pub(super) fn open(path: &Path, source: &Source) -> anyhow::Result<Input> {
        let copy = || {
            let mut file = File::open(path)?;
            if file.metadata()?.is_file() {
                return anyhow::Ok(None);
            }
            let mut copy = NamedTempFile::new()?;
            std::io::copy(&mut file, &mut copy)?;
            Ok(Some(copy))
        };
        Ok(Input {
            path: path.to_path_buf(),
            copy: copy().with_context(|| format!("cannot read {}", path.display()))?,
            source: source.clone(),
            hash: None,
        })
    }

    pub(super) fn name(&self) -> String {
        self.path.display().to_string()
    }

    /// Starts a pass over the records.
    pub(super) fn records(&mut self) -> anyhow::Result<Records<'_>> {
        let path = self.copy.as_ref().map_or(&*self.path, NamedTempFile::path);
        let open = || self.source.read(path, File::open(path)?);
        let reader = open().with_context(|| format!("cannot read {}", self.name()))?;
        Ok(Records { input: self, reader, hash: 0 })
    }
}

pub(super) struct Records<'a> {
    input: &'a mut Input,
    reader: platbook_source::Records<File>,
    hash: u64,
}

impl Records<'_> {
    /// Adds the file to `completeness`, after its `count` records have been read.
    pub(super) fn finish(self, count: usize, completeness: &mut Completeness) {
        completeness.add_file(&self.input.path, count as u64, &self.reader);
    }

    pub(super) fn try_next(&mut self) -> anyhow::Result<Option<Record>> {
        let record = self.reader.try_next();
        let record = record.with_context(|| format!("cannot read {}", self.input.name()))?;
        // The second pass would repeat the notes of the first.
        for note in self.reader.take_notes().iter().filter(|_| self.input.hash.is_none()) {
            tracing::warn!(file = self.input.name(), "{note}");
        }
        match &record {
            Some(record) => {
                let json = record.content.as_deref().unwrap_or_default();
                self.hash = xxh3_64_with_seed(json, self.hash);
            }
            None => ensure!(
                *self.input.hash.get_or_insert(self.hash) == self.hash,
                "nothing was imported: {} changed while it was being read",
                self.input.name()
            ),
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(input: &mut Input) -> anyhow::Result<usize> {
        let mut records = input.records()?;
        let mut count = 0;
        while records.try_next()?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    #[test]
    fn a_file_that_changes_between_the_passes_is_refused() {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, "{\"ListingKey\":\"a\"}\n").unwrap();
        let source = platbook_source::SourceArgs::default().open(platbook_source::Keys::Required);
        let mut input = Input::open(file.path(), &source.unwrap()).unwrap();
        assert_eq!([count(&mut input).unwrap(), count(&mut input).unwrap()], [1, 1]);
        std::fs::write(&file, "{\"ListingKey\":\"b\"}\n").unwrap();
        assert!(count(&mut input).unwrap_err().to_string().contains("changed"));
    }
}
