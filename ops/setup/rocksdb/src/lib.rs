//! Building this package compiles the RocksDB archive that the workspace links.

use rocksdb as _;
