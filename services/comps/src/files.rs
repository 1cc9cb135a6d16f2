//! Reads sales from files in any format that `platbook load` accepts.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use platbook_input::Record;
use platbook_listing::sales::Defect;
use platbook_listing::{Field, Market};
use platbook_parser::{Parsed, Parser};
use platbook_protocol::TimeMs;
use platbook_source::{Keys, Source, SourceArgs};
use platbook_valuation::{Exclusion, Sale};
use tracing::warn;

use crate::engine::Tenure;
use crate::row::Row;

const REJECTED_SHOWN: usize = 5;
/// The reason for skipping a home that is offered for rent.
const LEASE: &str = "for_rent";
/// The reason for skipping a record that would be a sale if its closing date could be read.
const UNREADABLE_DATE: &str = "unreadable_date";

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InputArgs {
    #[command(flatten)]
    source: SourceArgs,
}

/// The number of unused records for each reason.
pub(crate) type Skipped = BTreeMap<&'static str, usize>;

pub(crate) fn describe(skipped: &Skipped) -> String {
    let counts: Vec<_> =
        skipped.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    if counts.is_empty() { "none".to_string() } else { counts.join(", ") }
}

/// One version of a listing in a file.
struct Candidate {
    modified: Option<TimeMs>,
    row: Result<Row, &'static str>,
}

/// Visits the records of a file, or of standard input if `path` is `-`.
fn read(source: &Source, path: &Path, visit: &mut dyn FnMut(Record) -> Result<()>) -> Result<()> {
    let context = || format!("cannot read {}", path.display());
    let content: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).with_context(context)?)
    };
    let mut reader = source.read(path, content).with_context(context)?;
    while let Some(record) = reader.try_next().with_context(context)? {
        visit(record).with_context(context)?;
    }
    for note in reader.take_notes() {
        warn!(file = %path.display(), "{note}");
    }
    Ok(())
}

impl InputArgs {
    /// Visits the records of a file of homes to value, which need no key.
    pub(crate) fn read(
        &self,
        path: &Path,
        visit: &mut dyn FnMut(Record) -> Result<()>,
    ) -> Result<()> {
        read(&self.source.open(Keys::Given("subject".to_string()))?, path, visit)
    }

    /// Returns the sales or the leases by ID. As in the store, the newest version of an ID wins.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or no record is usable.
    pub(crate) fn comparables(
        &self,
        paths: &[PathBuf],
        tenure: Tenure,
    ) -> Result<(Vec<Row>, Skipped)> {
        let parser = platbook_listing::parser();
        let mut latest: BTreeMap<String, Candidate> = BTreeMap::new();
        let mut skipped = Skipped::new();
        let mut skip = |reason| *skipped.entry(reason).and_modify(|count| *count += 1).or_insert(1);
        let source = self.source.open(Keys::Optional)?;
        for path in paths {
            read(&source, path, &mut |record| {
                let line = record.line;
                match parse(&parser, record, tenure) {
                    Ok((id, new)) => {
                        let old = latest.get(&id).map(|old| old.modified);
                        if old.is_some() {
                            skip("repeated_id");
                        }
                        if new.modified.is_none() || new.modified >= old.flatten() {
                            latest.insert(id, new);
                        }
                    }
                    Err(error) if skip("invalid_record") <= REJECTED_SHOWN => {
                        warn!(file = %path.display(), line, %error, "skipped an invalid record");
                    }
                    Err(_) => {}
                }
                Ok(())
            })?;
        }
        let rows = latest.into_values().filter_map(|last| last.row.map_err(&mut skip).ok());
        let rows: Vec<Row> = rows.collect();
        let (noun, needs) = match tenure {
            Tenure::Sale if skipped.contains_key(LEASE) => {
                ("sales", "`backtest --rents` reads leases, and a sale needs ClosePrice, CloseDate")
            }
            Tenure::Sale => ("sales", "a sale needs ClosePrice, CloseDate"),
            Tenure::Lease => ("leases", "a lease needs the type Residential Lease, a rent, a date"),
        };
        ensure!(
            !rows.is_empty(),
            "found no usable {noun} (skipped: {}); {needs}, LivingArea, \
             and coordinates or a ZIP. Check the columns with `platbook load --dry-run FILE`, and \
             map other names under [fields] in a --mapping file",
            describe(&skipped)
        );
        Ok((rows, skipped))
    }
}

fn parse(parser: &Parser, record: Record, tenure: Tenure) -> Result<(String, Candidate)> {
    match parser.message(&record.content?)? {
        Parsed::Upsert(upsert) => {
            let id = upsert.id.to_string();
            let listing = platbook_listing::read(&upsert.body);
            let sale = match tenure {
                Tenure::Sale => Sale::closed(&id, &listing),
                Tenure::Lease => Sale::leased(&id, &listing, None),
            };
            let is_for_rent = listing.market() == Market::Lease && listing.is_offer();
            // Without a status, only its closing date shows that a record is a sale.
            let lacks_date = |reason| {
                reason == Exclusion::Date
                    || reason == Exclusion::Status && listing.stated_status().is_none()
            };
            let sale = sale.map_err(|reason| match listing.sale_defect() {
                _ if lacks_date(reason) && listing.is_unreadable(Field::CloseDate) => {
                    UNREADABLE_DATE
                }
                _ if is_for_rent && tenure == Tenure::Sale => LEASE,
                Some(defect) if reason == Exclusion::Price && defect != Defect::Nominal => {
                    defect.name()
                }
                _ => reason.name(),
            });
            let row = sale.map(|sale| {
                Row::new(Sale { is_imported: true, ..sale }, &id, upsert.zip, &listing)
            });
            let modified = upsert.order.modified.or(upsert.modified.map(|time| time.at));
            Ok((id, Candidate { modified, row }))
        }
        Parsed::Delete { id, order } => {
            Ok((id.to_string(), Candidate { modified: order.modified, row: Err("deleted") }))
        }
        Parsed::Pointer { .. } => anyhow::bail!("only the ingester follows S3 pointers"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sale_that_is_skipped_for_its_date_is_counted_as_such() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let rows = "Sold,Q3 2024,400000,1500,98103\n,Q3 2024,400000,1500,98103";
        std::fs::write(&file, format!("Status,CloseDate,ClosePrice,LivingArea,Zip\n{rows}"))
            .unwrap();
        let input = InputArgs { source: SourceArgs::default() };
        let error = input.comparables(&[file.path().into()], Tenure::Sale).err().unwrap();
        assert!(error.to_string().contains("skipped: 2 unreadable_date"), "{error}");
    }
}
