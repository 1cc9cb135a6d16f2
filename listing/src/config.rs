//! The field mapping of the running process.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::OnceLock;

use platbook_parser::Parser;

use crate::{Listing, Mapping, MappingError};

/// The configuration tables that hold the mapping. Later tables override earlier ones.
const TABLES: [&str; 2] = ["fields", "router.fields"];

static MAPPING: OnceLock<Mapping> = OnceLock::new();

/// Sets the mapping of this process from its configuration file:
/// `configure(|name| file.table(name))`.
///
/// # Errors
///
/// Fails if the mapping is invalid, or if a different mapping is already in use.
pub fn configure<E: Display>(
    table: impl Fn(&str) -> Result<BTreeMap<String, String>, E>,
) -> Result<(), MappingError> {
    let mut wanted = Mapping::default();
    for name in TABLES {
        let pairs = table(name).map_err(|error| MappingError::Config(error.to_string()))?;
        wanted = wanted.with(pairs)?;
    }
    let active = MAPPING.get_or_init(|| wanted.clone());
    if active.fingerprint() != wanted.fingerprint() || active.keys() != wanted.keys() {
        let detail = "another mapping is in use; configure it before reading any listing";
        return Err(MappingError::Config(detail.to_string()));
    }
    Ok(())
}

/// Returns the configured mapping, or the default if [`configure`] has not been called.
pub fn mapping() -> &'static Mapping {
    MAPPING.get_or_init(Mapping::default)
}

/// Interprets a body with the configured mapping.
pub fn read(body: &[u8]) -> Listing<'_> {
    Listing::new(mapping(), body)
}

/// Returns a message parser that uses the configured mapping, as the router's does.
pub fn parser() -> Parser {
    let parser = Parser::try_new(mapping().keys().clone());
    parser.expect("a mapping contains only valid pointers").with_mapping(mapping().clone())
}
