//! Locates the indexes in either engine, and manages the embedded ones.

use std::io;
use std::sync::Arc;

use platbook_server::blocking::blocking;

use crate::data::Data;
use crate::engine::Index;
use crate::error::EngineError;
use crate::inventory::Inventory;
use crate::{index, remote};

/// The location of a service's indexes.
#[derive(Clone)]
pub(crate) enum Catalog {
    Local(Directory),
    Remote(remote::Indexes),
}

impl Catalog {
    pub(crate) async fn inventory(&self) -> Result<Inventory, EngineError> {
        match self {
            Catalog::Local(directory) => directory.inventory().await,
            Catalog::Remote(indexes) => Ok(indexes.inventory().await?),
        }
    }

    /// Opens an existing index that another process may be writing to.
    pub(crate) fn reader(&self, name: &str) -> Result<Index, EngineError> {
        Ok(match self {
            Catalog::Local(Directory(data)) => {
                Index::Embedded(index::Index::open_shared(&data.index_path(name))?)
            }
            Catalog::Remote(indexes) => Index::Remote(indexes.reader(name)),
        })
    }

    /// Durably records a request for a new index.
    pub(crate) async fn request_rebuild(&self) -> Result<(), EngineError> {
        match self {
            Catalog::Local(directory) => directory.run(Data::request_rebuild).await,
            Catalog::Remote(indexes) => Ok(indexes.request_rebuild().await?),
        }
    }
}

/// An asynchronous handle to the data directory.
#[derive(Clone)]
pub(crate) struct Directory(pub(crate) Arc<Data>);

impl Directory {
    pub(crate) async fn inventory(&self) -> Result<Inventory, EngineError> {
        self.run(Data::inventory).await
    }

    /// Creates an empty index, which supersedes any unfinished one, and returns its name.
    pub(crate) async fn create(&self) -> Result<String, EngineError> {
        self.run(Data::create).await
    }

    /// Opens an existing index for writing at its last commit.
    pub(crate) async fn writer(&self, name: &str) -> Result<index::Writer, EngineError> {
        let path = self.0.index_path(name);
        blocking(move || index::Writer::open(&path)).await?.map_err(EngineError::of_open)
    }

    /// Atomically makes an index the live one, then clears the rebuild request.
    pub(crate) async fn promote(&self, name: &str) -> Result<(), EngineError> {
        let name = name.to_string();
        self.run(move |data| data.promote(&name)).await
    }

    /// Deletes the [obsolete](Inventory::obsolete) indexes. No other operation deletes an index.
    pub(crate) async fn prune(&self) -> Result<(), EngineError> {
        self.run(Data::prune).await
    }

    pub(crate) fn is_rebuild_requested(&self) -> bool {
        self.0.is_rebuild_requested()
    }

    async fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Data) -> io::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        let data = self.0.clone();
        Ok(blocking(move || operation(&data)).await??)
    }
}
