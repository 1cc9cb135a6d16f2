//! The embedded tantivy index.
//!
//! Each commit stores the documents and the resume token atomically. A change is applied only if
//! its version exceeds the indexed version, so replayed and reordered changes are harmless.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use platbook_protocol::Zip;
use tantivy::columnar::Column;
use tantivy::index::InvertedIndexReader;
use tantivy::schema::{IndexRecordOption, Value};
use tantivy::{
    DocSet, IndexReader, IndexWriter, ReloadPolicy, Searcher, SegmentReader, TERMINATED,
    TantivyDocument,
};

use crate::document::Entry;
use crate::progress::{IndexProgress, Position};
use crate::schema::Fields;
use crate::text::tokenizer::{self, AnalyzedText};

/// The memory budget for uncommitted documents.
const WRITER_BYTES: usize = 96 << 20;

/// A shared read handle.
#[derive(Clone)]
pub(crate) struct Index {
    pub(crate) fields: Arc<Fields>,
    reader: IndexReader,
    pub(crate) progress: Arc<IndexProgress>,
}

/// The exclusive writer of an index.
pub(crate) struct Writer {
    index: Index,
    writer: IndexWriter,
    /// The versions of uncommitted entries.
    uncommitted: HashMap<String, u64>,
    committed: Versions,
}

/// A point-in-time view of the version of every listing.
pub(crate) struct Versions {
    fields: Arc<Fields>,
    segments: Vec<SegmentState>,
}

/// The ID dictionary and version column of one segment.
struct SegmentState {
    segment: SegmentReader,
    ids: Arc<InvertedIndexReader>,
    column: Option<Column<u64>>,
}

impl Writer {
    /// Opens the index in the directory `path`, initializing it if the directory is empty.
    pub(crate) fn open(path: &Path) -> tantivy::Result<Writer> {
        let (schema, fields) = Fields::schema();
        let directory = tantivy::directory::MmapDirectory::open(path)?;
        // An existing index may have an older schema, which the caller detects from its position.
        let index = if tantivy::Index::exists(&directory)? {
            tantivy::Index::open(directory)?
        } else {
            tantivy::Index::create(directory, schema, Default::default())?
        };
        index.tokenizers().register(tokenizer::NAME, AnalyzedText::default());
        let read = Index::read(path, &index, fields)?;
        Ok(Writer {
            writer: index.writer_with_num_threads(1, WRITER_BYTES)?,
            uncommitted: HashMap::new(),
            committed: read.versions()?,
            index: read,
        })
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Applies entries in any order and returns how many were newer than the index.
    pub(crate) fn apply(&mut self, entries: &[Entry]) -> tantivy::Result<usize> {
        let mut applied = 0;
        for entry in entries {
            let known = self.version(entry.id())?;
            if known.is_some_and(|known| known >= entry.version()) {
                continue;
            }
            if known.is_some() {
                self.writer.delete_term(self.index.fields.id_term(entry.id()));
            }
            if let Entry::Put(document) = entry {
                let document = self.index.fields.document(document);
                self.writer.add_document(document)?;
            }
            self.uncommitted.insert(entry.id().to_string(), entry.version());
            applied += 1;
        }
        Ok(applied)
    }

    /// Makes the applied entries durable and searchable, together with `position`.
    pub(crate) fn commit(&mut self, position: Position) -> tantivy::Result<()> {
        let payload = serde_json::to_string(&position).unwrap_or_default();
        let mut prepared = self.writer.prepare_commit()?;
        prepared.set_payload(&payload);
        prepared.commit()?;
        self.reload()?;
        let listings = self.index.searcher().num_docs();
        self.index.progress.advance(position, listings);
        Ok(())
    }

    /// Returns the version of a listing or of its uncommitted deletion.
    fn version(&self, id: &str) -> tantivy::Result<Option<u64>> {
        if let Some(version) = self.uncommitted.get(id) {
            return Ok(Some(*version));
        }
        self.committed.find(id)
    }

    fn reload(&mut self) -> tantivy::Result<()> {
        self.index.reader.reload()?;
        self.uncommitted.clear();
        self.committed = self.index.versions()?;
        Ok(())
    }
}

impl Index {
    /// Opens an index for reading while another process may be writing to it.
    pub(crate) fn open_shared(path: &Path) -> tantivy::Result<Index> {
        Index::read(path, &tantivy::Index::open_in_dir(path)?, Fields::schema().1)
    }

    fn read(path: &Path, index: &tantivy::Index, fields: Fields) -> tantivy::Result<Index> {
        let payload = index.load_metas()?.payload;
        let position = payload.and_then(|text| serde_json::from_str(&text).ok());
        let reader: IndexReader =
            index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()?;
        let listings = reader.searcher().num_docs();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let progress = IndexProgress::new(&name, position.unwrap_or_default(), listings);
        let progress = Arc::new(progress);
        Ok(Index { fields: Arc::new(fields), reader, progress })
    }

    /// Makes the latest commit visible to this handle.
    pub(crate) fn reload(&self) -> tantivy::Result<()> {
        self.reader.reload()
    }

    /// Returns a view of the last commit that was loaded.
    pub(crate) fn searcher(&self) -> Searcher {
        self.reader.searcher()
    }

    /// Returns a point-in-time view of all versions.
    pub(crate) fn versions(&self) -> tantivy::Result<Versions> {
        let searcher = self.searcher();
        let segments = searcher.segment_readers().iter().map(|segment| {
            let ids = segment.inverted_index(self.fields.id)?;
            let column = segment.fast_fields().column_opt(Fields::VERSION)?;
            Ok(SegmentState { segment: segment.clone(), ids, column })
        });
        let segments = segments.collect::<tantivy::Result<_>>()?;
        Ok(Versions { fields: self.fields.clone(), segments })
    }

    /// Returns the latest committed versions of those listings in `ids` that are indexed.
    pub(crate) fn versions_of(&self, ids: Vec<String>) -> tantivy::Result<HashMap<String, u64>> {
        self.reload()?;
        let versions = self.versions()?;
        let mut found = HashMap::new();
        for id in ids {
            found.extend(versions.find(&id)?.map(|version| (id, version)));
        }
        Ok(found)
    }
}

impl Versions {
    /// Visits the ID and version of every listing, or of those in `zip`.
    pub(crate) fn scan(
        &self,
        zip: Option<Zip>,
        mut visit: impl FnMut(&str, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for SegmentState { segment, column, .. } in &self.segments {
            // Documents are read in order, so one cached block is enough.
            let store = segment.get_store_reader(1)?;
            let in_zip = zip.map(|zip| self.fields.documents_of_zip(segment, zip)).transpose()?;
            for document in segment.doc_ids_alive() {
                if in_zip.as_ref().is_some_and(|in_zip| !in_zip.contains(&document)) {
                    continue;
                }
                let stored: TantivyDocument = store.get(document)?;
                let id = stored.get_first(self.fields.id).and_then(|value| value.as_str());
                let version = column.as_ref().and_then(|column| column.first(document));
                visit(id.unwrap_or_default(), version.unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// Returns the version of a listing.
    fn find(&self, id: &str) -> tantivy::Result<Option<u64>> {
        let term = self.fields.id_term(id);
        for SegmentState { segment, ids, column } in &self.segments {
            let Some(mut documents) = ids.read_postings(&term, IndexRecordOption::Basic)? else {
                continue;
            };
            while documents.doc() != TERMINATED {
                let document = documents.doc();
                if !segment.is_deleted(document) {
                    let version = column.as_ref().and_then(|column| column.first(document));
                    return Ok(Some(version.unwrap_or_default()));
                }
                documents.advance();
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use tantivy::collector::Count;
    use tantivy::query::AllQuery;

    use super::*;
    use crate::content::Content;
    use crate::document::Document;

    pub(crate) fn put(id: &str, version: u64, text: &str) -> Entry {
        let content = Content { description: text.to_string(), ..Content::default() };
        let id = id.to_string();
        let zip = "98103".to_string();
        Entry::Put(Box::new(Document { id, version, zip, content: Some(content) }))
    }

    fn remove(id: &str, version: u64) -> Entry {
        Entry::Remove { id: id.to_string(), version }
    }

    fn position(token: &str) -> Position {
        Position { token: Some(token.to_string()), at: 5, is_complete: true, mapping: Some(7) }
    }

    #[test]
    fn documents_and_position_commit_atomically() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = Writer::open(dir.path()).expect("a new index");
        assert_eq!(writer.index().progress.position(), Position::default());
        assert_eq!(writer.apply(&[put("a", 3, "lake"), put("b", 3, "sea")]).expect("applied"), 2);
        writer.commit(position("first")).expect("committed");
        writer.apply(&[put("a", 5, "river"), remove("b", 4)]).expect("applied");
        drop(writer); // Simulate a crash before the commit.
        let mut writer = Writer::open(dir.path()).expect("the index exists");
        assert_eq!(writer.index().progress.position(), position("first"));
        let count = |writer: &Writer| writer.index().searcher().search(&AllQuery, &Count);
        assert_eq!(count(&writer).expect("searched"), 2);
        assert_eq!(writer.version("a").expect("read"), Some(3));
        assert_eq!(writer.apply(&[put("a", 5, "river"), remove("b", 4)]).expect("applied"), 2);
        writer.commit(position("second")).expect("committed");
        assert_eq!(count(&writer).expect("searched"), 1);
        assert_eq!((writer.version("a").unwrap(), writer.version("b").unwrap()), (Some(5), None));
    }

    #[test]
    fn reordered_and_replayed_changes_converge() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = Writer::open(dir.path()).expect("a new index");
        let mut random = StdRng::seed_from_u64(3);
        // The listing is created, moved to another ZIP code, updated and sometimes deleted.
        for round in 0..25 {
            let id = format!("listing {round}");
            let is_deleted = random.random_bool(0.5);
            let mut here = vec![put(&id, 3, "old"), remove(&id, 4)];
            let mut there = vec![put(&id, 5, "moved"), put(&id, 7, "new")];
            if is_deleted {
                there.push(remove(&id, 8));
            }
            // Each shard preserves its own order but may replay changes.
            here.extend(here.clone());
            there.extend(there.clone());
            let mut turns = [vec![true; here.len()], vec![false; there.len()]].concat();
            turns.shuffle(&mut random);
            let mut here = here.into_iter();
            let mut there = there.into_iter();
            for turn in turns {
                let entry = if turn { here.next() } else { there.next() };
                writer.apply(&entry.into_iter().collect::<Vec<_>>()).expect("applied");
                if random.random_bool(0.1) {
                    writer.commit(Position::default()).expect("committed");
                }
            }
            writer.commit(Position::default()).expect("committed");
            let expected = if is_deleted { None } else { Some(7) };
            assert_eq!(writer.version(&id).expect("read"), expected, "round {round}");
        }
    }
}
