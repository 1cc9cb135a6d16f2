//! Tests of whole files, from their text to what the listing model reads.

mod checks;
mod costs;
mod display;
mod events;
mod formats;
mod keys;
mod mapping;
mod suggest;

use std::path::Path;

use platbook_listing::Listing;
use platbook_parser::Parsed;

use crate::{Keys, SourceArgs, SourceMapping};

/// The result of reading a file.
#[derive(Debug)]
struct Loaded {
    records: Vec<Result<String, String>>,
    notes: String,
}

impl Loaded {
    fn listing(&self, at: usize) -> Listing<'_> {
        platbook_listing::read(self.records[at].as_ref().expect("a record").as_bytes())
    }

    /// Returns the ID, the stored ZIP, the status, the price and the closing date of each record.
    fn facts(&self) -> Vec<String> {
        let facts = |(at, record): (usize, &Result<String, String>)| {
            let parsed =
                platbook_listing::parser().message(record.as_ref().expect("a record").as_bytes());
            let Ok(Parsed::Upsert(upsert)) = parsed else { panic!("{record:?}") };
            let listing = self.listing(at);
            let status = listing.status_name().unwrap_or("-");
            let price = listing.price().map_or(0, |price| price.amount);
            let day = listing.closed_on().map(|day| format!(" {day}")).unwrap_or_default();
            format!("{} {} {status} {price}{day}", upsert.id, upsert.zip)
        };
        self.records.iter().enumerate().map(facts).collect()
    }
}

fn with_file<T>(text: &str, read: impl FnOnce(&Path) -> T) -> T {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("a written file");
    read(file.path())
}

fn try_load(text: &str, mapping: Option<&str>, keys: Keys) -> anyhow::Result<Loaded> {
    let mut source = SourceArgs::default().open(keys)?;
    source.mapping = mapping.map(SourceMapping::parse).transpose()?;
    let mut reader = with_file(text, |path| source.read(path, text.as_bytes()))?;
    let mut records = Vec::new();
    while let Some(record) = reader.try_next()? {
        records.push(
            record
                .content
                .map(|json| String::from_utf8_lossy(&json).into())
                .map_err(|bad| bad.detail),
        );
    }
    Ok(Loaded { records, notes: reader.take_notes().join("\n") })
}

fn load(text: &str, mapping: Option<&str>) -> Loaded {
    try_load(text, mapping, Keys::Required).expect("a readable file")
}

fn suggest(text: &str) -> anyhow::Result<String> {
    with_file(text, |path| {
        SourceArgs::default().open(Keys::Optional)?.suggest(&[path.into()], &mut || Ok(()))
    })
}
