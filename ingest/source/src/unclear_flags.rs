//! Stops a command at a column that looks like a display flag, but whose meaning is unclear.
//!
//! The checks see records after the mapping, which has removed the doubt from the columns that it
//! explains.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use platbook_listing::{Record, mapping};
use platbook_parser::Parsed;

use crate::Source;
use crate::display::entry;
use crate::object::quoted;

/// The size of the records that are examined before a command starts. Beyond it, only the first
/// record of each file is.
const AHEAD_BYTES_MAX: usize = 64 << 20;
const COLUMNS_SHOWN_MAX: usize = 10;

/// An example of an unclear column.
struct Example {
    raw: String,
    entry: String,
}

/// Unclear columns by their pointers.
#[derive(Default)]
struct Unclear(BTreeMap<String, Example>);

impl Unclear {
    fn add(&mut self, message: &[u8]) {
        let mut is_notification = false;
        let read = Record::read_with(mapping(), message, &mut |name, _| {
            is_notification |= name == "Message";
        });
        // Most records have no flag at any depth, and need no second pass to remove an envelope.
        if !is_notification && read.is_none_or(|record| record.display_flags().is_empty()) {
            return;
        }
        thread_local! {
            static PARSER: platbook_parser::Parser =
                platbook_listing::parser().without_summaries();
        }
        let body = match PARSER.with(|parser| parser.message(message)) {
            Ok(Parsed::Upsert(listing)) => listing.body,
            Ok(Parsed::Delete { .. } | Parsed::Pointer { .. }) => return,
            // The caller may have the ID from elsewhere.
            Err(_) => message.into(),
        };
        let record = Record::read(mapping(), &body);
        for flag in
            record.iter().flat_map(|record| record.display_flags()).filter(|flag| !flag.is_clear)
        {
            if self.0.len() < COLUMNS_SHOWN_MAX {
                let example = || Example { raw: format!("{:.40}", flag.raw), entry: entry(flag) };
                self.0.entry(flag.pointer.clone()).or_insert_with(example);
            }
        }
    }

    fn check(&self) -> Result<()> {
        let Some((first, example)) = self.0.first_key_value() else { return Ok(()) };
        let columns =
            self.0.iter().map(|(at, one)| format!("{} (such as {})", quoted(at), one.raw));
        let columns = columns.collect::<Vec<_>>().join(", ").replace(char::is_control, " ");
        let (noun, verb) =
            if self.0.len() == 1 { ("column", "looks") } else { ("columns", "each look") };
        bail!(
            "the {noun} {columns} {verb} like a display flag, which may hold a seller's opt-out. \
             Under [display] in a --mapping file, say whether a true value shows or hides the \
             listing, address, valuation or photos, as in {}, or write {} = \"ignore\" if it is \
             not a flag. `platbook load FILE --suggest-mapping` writes such a file",
            example.entry,
            quoted(first)
        )
    }
}

/// Checks one record that a [`Source`] has read.
///
/// # Errors
///
/// Fails if it has an unclear display flag. The message says how to map or ignore the column.
pub fn check_flags_of(record: &[u8]) -> Result<()> {
    let mut unclear = Unclear::default();
    unclear.add(record);
    unclear.check()
}

/// Checks the start of the input, so that a command can stop before it has written anything.
/// Pipes are skipped, because they can be read only once.
///
/// # Errors
///
/// Fails if a file has an unclear display flag. Other problems are left for the real pass to
/// report.
pub fn check_flags_ahead(source: &Source, files: &[PathBuf]) -> Result<()> {
    if source.is_verbatim {
        return Ok(());
    }
    // The real pass must number the rows from the start, and count each finding once.
    let mut source = source.clone();
    source.rows = Default::default();
    if let Some((findings, _)) = &mut source.reporting {
        *findings = Default::default();
    }
    let mut bytes = 0;
    for path in files.iter().filter(|path| *path != Path::new("-") && path.is_file()) {
        let Ok(file) = File::open(path) else { continue };
        let Ok(mut records) = source.read(path, file) else { continue };
        let mut unclear = Unclear::default();
        while let Ok(Some(record)) = records.try_next() {
            let content = record.content.unwrap_or_default();
            unclear.add(&content);
            // A rejected record takes time too.
            bytes += content.len().max(100);
            if bytes >= AHEAD_BYTES_MAX {
                break;
            }
        }
        unclear.check().with_context(|| format!("nothing was changed: {}", path.display()))?;
    }
    Ok(())
}
