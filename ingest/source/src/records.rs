//! Reads the records of one file, after settling its mapping from a sample.
//!
//! A record with the standard key and no mapping passes through byte for byte, unless the listing
//! model needs help with one of its dates. Every record then waits at the gate of `check`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Result, anyhow, bail, ensure};
use bytes::Bytes;
use platbook_input::{Input, ReadError, Reader, Record, ShapeError};
use platbook_listing::{Field, Listing};
use platbook_parser::ListingError;

use crate::apply::{View, id_name};
use crate::check::{Check, Claim, Context, Contradiction, Gate, ValueFindings, listing_in};
use crate::convert::Rule;
use crate::date_order::Evidence;
use crate::dates::{DateFormat, NumericDate, is_date, to_iso};
use crate::dating::dated;
use crate::mapping::STATED_RENT;
use crate::object::{Object, Pointer, text};
use crate::period::is_misread;
use crate::source::OnContradiction;
use crate::verbatim::as_upsert;
use crate::{Keys, Source, SourceMapping, suggest};

const SAMPLE_RECORDS: usize = 500;
const SAMPLE_BYTES: usize = 8 << 20;
const SUGGEST: &str =
    "`platbook load FILE --suggest-mapping` writes a mapping to pass to --mapping";
const NEAREST_ZIP: &str = "warning: a record without a ZIP gets the one whose centre is nearest, \
                           which is often a neighbour of its own";

/// The records of one file, with the mapping applied.
pub struct Records<R> {
    reader: Reader<R>,
    sample: VecDeque<Record>,
    /// The error that ended the sample. The records before it are still returned.
    failure: Option<ReadError>,
    source: Source,
    mapping: Option<SourceMapping>,
    /// Whether the records have no key of their own.
    is_keyless: bool,
    /// Without a mapping, the one for the records whose dates need it, once their order is known.
    dates: Option<SourceMapping>,
    path: PathBuf,
    gate: Gate,
    notes: Vec<String>,
}

fn view<'a>(record: &'a [u8], root: &Pointer) -> Option<View<'a>> {
    let top = Object::parse(std::str::from_utf8(record).ok()?)?;
    let listing = top.get("op").and_then(|_| Object::parse(top.get("listing")?));
    Some(View::new(listing.unwrap_or(top), root))
}

/// The evidence for each date field whose format the mapping does not state.
#[derive(Default)]
struct DateColumns(BTreeMap<Field, Evidence>);

impl DateColumns {
    fn add(&mut self, mapping: &SourceMapping, record: &[u8]) {
        let Some(view) = view(record, &mapping.root) else { return };
        let plain = Rule::default();
        for &field in Field::ALL.iter().filter(|field| is_date(**field)) {
            let rule = mapping.rules.get(&field).unwrap_or(&plain);
            if let Some(raw) = view.input(field, rule).filter(|_| rule.date.is_none()) {
                let evidence = self.0.entry(field).or_default();
                text(&raw).inspect(|text| evidence.add(text));
            }
        }
    }

    /// Returns whether further records could change a decision.
    fn is_open(&self) -> bool {
        self.0.values().any(Evidence::is_ambiguous)
            || !self.0.is_empty() && self.0.values().all(|column| column.values == 0)
    }
}

/// Returns the status as the source writes it, if the mapping translates it.
fn source_status(mapping: &SourceMapping, record: &[u8]) -> Option<String> {
    let rule = mapping.rules.get(&Field::StandardStatus).filter(|rule| !rule.values.is_empty())?;
    let raw = view(record, &mapping.root)?.input(Field::StandardStatus, rule)?;
    text(&raw).map(String::from)
}

/// Returns whether a listing has a date that the model cannot read, or may read in the wrong order.
/// `dates` has the order of each field, if it is known.
fn needs_help(listing: &Listing<'_>, dates: Option<&SourceMapping>) -> bool {
    Field::ALL.iter().filter(|field| is_date(**field)).any(|&field| {
        let Some(text) = listing.text(field) else { return false };
        let order = dates.and_then(|dates| dates.rules.get(&field)?.date.as_ref());
        order != Some(&DateFormat::MonthFirst) && NumericDate::parse(&text).is_some()
            || listing.is_unreadable(field) && matches!(to_iso(&text, order), Ok(Some(_)))
    })
}

fn date_note(field: Field, doubt: &str, order: &DateFormat) -> String {
    let other =
        if *order == DateFormat::DayFirst { DateFormat::MonthFirst } else { DateFormat::DayFirst };
    format!(
        "{0} {doubt}. It is read {1}; to change that, put {0} = \"{2}\" under [dates] in a \
         --mapping file",
        field.name(),
        order.name(),
        other.name()
    )
}

impl<R: Read> Records<R> {
    pub(crate) fn open(source: &Source, path: &Path, content: R) -> Result<Records<R>> {
        let mut records = Records {
            reader: source.reader(content, source.layout()),
            sample: VecDeque::new(),
            failure: None,
            source: source.clone(),
            mapping: source.mapping.clone(),
            is_keyless: false,
            dates: None,
            path: path.to_path_buf(),
            gate: Gate::default(),
            notes: Vec::new(),
        };
        let has_key = records.read_sample(false);
        let contents = records.sample.iter().filter_map(|one| one.content.as_ref().ok());
        let sample: Vec<Bytes> = contents.map(|json| records.unwrapped(json)).collect();
        ensure!(
            !(source.is_verbatim && records.reader.is_table()),
            "--verbatim reads only JSON, because the cells of a table must be converted"
        );
        if sample.is_empty() || source.is_verbatim {
            records.open_gate();
            return Ok(records);
        }
        records.check_columns(&sample)?;
        if !has_key && records.mapping.as_ref().is_none_or(|mapping| mapping.key.is_none()) {
            records.find_key(&sample)?;
        }
        if records.mapping.is_none() && records.reader.is_table() && source.detects_keys() {
            records.find_periods(&sample);
        }
        if let Some(mapping) = &mut records.mapping {
            mapping.decimal = source.options.decimal.or(mapping.decimal);
        }
        if records.mapping.is_some() || records.reader.is_table() {
            records.order_dates(&sample)?;
        }
        records.open_gate();
        records.admit(records.sample.len()).map_err(|found| anyhow!("{found}"))?;
        Ok(records)
    }

    /// Returns the next record, or `None` after the last one.
    ///
    /// # Errors
    ///
    /// Fails if the rest of the input cannot be read, or if its values contradict its reading.
    pub fn try_next(&mut self) -> Result<Option<Record>, ReadError> {
        let refused =
            |found: Contradiction| io::Error::new(ErrorKind::InvalidData, found.to_string());
        self.admit(1).map_err(refused)?;
        if let Some(record) = self.gate.pop() {
            return Ok(Some(record));
        }
        self.failure.take().map_or(Ok(()), Err)?;
        if self.source.reporting.is_none() {
            let warnings = std::mem::take(&mut self.gate.findings).warnings();
            self.notes.extend(warnings.into_iter().map(|warning| format!("warning: {warning}")));
        }
        Ok(None)
    }

    /// Returns the decisions and doubts that the user has not been told yet.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Returns the top-level columns that the mapping reads, each with the field that it supplies.
    pub fn mapped_columns(&self) -> Vec<(String, &'static str)> {
        let Some(mapping) = &self.mapping else { return Vec::new() };
        let fields = mapping.rules.iter().map(|(field, rule)| (&rule.parts, field.name()));
        let key = mapping.key.iter().map(|key| (&key.parts, "ListingKey"));
        let rent = mapping.stated_rent.iter().map(|rule| (&rule.parts, STATED_RENT));
        let mut columns = mapping.display_columns();
        for (parts, field) in fields.chain(key).chain(rent) {
            // A pointer is looked up both below the root and at the top of the record.
            let names = parts.iter().flat_map(|part| [mapping.root.0.first(), part.0.first()]);
            columns.extend(names.flatten().map(|name| (name.clone(), field)));
        }
        columns
    }

    /// Returns the underlying parser, for example to query the detected format.
    pub fn input(&self) -> &Input {
        self.reader.input()
    }

    fn unwrapped(&self, json: &Bytes) -> Bytes {
        self.mapping.as_ref().map_or_else(|| json.clone(), |one| one.events.unwrapped(json))
    }

    fn open_gate(&mut self) {
        let (findings, action) = self.source.reporting.clone().unzip();
        self.gate.context = Context::new(self.mapping.as_ref(), &self.source.accepted);
        self.gate.findings = findings.unwrap_or_default();
        // The commands that need no key store nothing.
        self.gate.stops =
            self.source.keys == Keys::Required && action != Some(OnContradiction::Continue);
        if self.mapping.as_ref().is_some_and(|mapping| mapping.has_nearest_zip) {
            self.notes.push(NEAREST_ZIP.to_string());
        }
    }

    /// Translates records until the gate can judge its first `count`.
    fn admit(&mut self, count: usize) -> Result<(), Contradiction> {
        while self.gate.needs_more(count) {
            let next = match self.sample.pop_front() {
                None if self.failure.is_none() => self.reader.try_next(),
                next => Ok(next),
            };
            let next = next.map_err(|error| self.failure = Some(error));
            let Ok(Some(record)) = next else { break };
            let (record, claims) = self.translate(record);
            self.gate.push(record, claims);
        }
        if self.gate.doubts_prices(count) {
            // In a file that is sorted by price, the few cheap homes are each other's neighbours.
            let is_ordinary = has_ordinary_prices(&self.source, &self.path).unwrap_or(false);
            self.gate.has_ordinary_prices = Some(is_ordinary);
        }
        self.gate.judge(count)
    }

    fn translate(&mut self, Record { line, content }: Record) -> (Record, Vec<Claim>) {
        if self.source.is_verbatim {
            let content = content.and_then(|json| as_upsert(&json));
            return (Record { line, content }, Vec::new());
        }
        let row_id = self.is_keyless.then(|| match &self.source.keys {
            Keys::Given(id) => id.clone(),
            _ => format!("row-{}", self.source.rows.fetch_add(1, Ordering::Relaxed) + 1),
        });
        let mut status = None;
        let content = match (&self.mapping, content) {
            (_, Err(bad)) => Err(bad),
            (Some(mapping), Ok(json)) => {
                status = source_status(mapping, &json);
                let original = self.source.keeps_dates.then(|| json.clone());
                let mapped = mapping.apply_as(json, row_id);
                mapped.map(|new| original.and_then(|old| dated(mapping, &old, &new)).unwrap_or(new))
            }
            (None, Ok(json)) => {
                let listing = listing_in(&json).filter(|one| !needs_help(one, self.dates.as_ref()));
                if let Some(claims) = listing.map(|listing| self.gate.examine(&listing, None)) {
                    return (Record { line, content: Ok(json) }, claims);
                }
                Ok(self.convert_dates(json))
            }
        };
        let listing = content.as_deref().ok().and_then(listing_in);
        let claims = listing.map(|listing| self.gate.examine(&listing, status.as_deref()));
        (Record { line, content }, claims.unwrap_or_default())
    }

    /// Adds ISO dates to an unmapped record. The first one that needs them settles their order.
    fn convert_dates(&mut self, json: Bytes) -> Bytes {
        let Some(listing) = listing_in(&json) else { return json };
        if self.dates.is_none() {
            self.read_sample(true);
            let later = self.sample.iter().filter_map(|one| one.content.clone().ok());
            let sample: Vec<Bytes> = [json.clone()].into_iter().chain(later).collect();
            if let Err(error) = self.order_dates(&sample) {
                self.failure.get_or_insert(error.into());
            }
        }
        let dates = self.dates.as_ref().filter(|dates| needs_help(&listing, Some(dates)));
        // A date that contradicts its column stays as it is. The model reads or reports it.
        dates.and_then(|dates| dates.apply(json.clone()).ok()).unwrap_or_else(|| json.clone())
    }

    /// Buffers the next records, and returns whether any has the standard key. Unless `is_needed`,
    /// it stops at the first record of standard JSON.
    fn read_sample(&mut self, is_needed: bool) -> bool {
        let parser = platbook_listing::parser().without_summaries();
        let mut has_key = false;
        let mut bytes = 0;
        while self.sample.len() < SAMPLE_RECORDS && bytes < SAMPLE_BYTES && self.failure.is_none() {
            let next = self.reader.try_next().map_err(|error| self.failure = Some(error));
            let Ok(Some(record)) = next else { break };
            if let Ok(json) = &record.content {
                bytes += json.len();
                let json = &self.unwrapped(json);
                has_key = has_key
                    || match parser.message(json) {
                        Err(
                            ListingError::NoId { .. }
                            | ListingError::Json(_)
                            | ListingError::UnknownOp { .. }
                            | ListingError::UnknownMarker { .. },
                        ) => {
                            let root = self.mapping.as_ref().map(|mapping| mapping.root.clone());
                            view(json, &root.unwrap_or_default())
                                .is_some_and(|view| view.at(&[id_name()]).is_some())
                        }
                        _ => true,
                    };
            }
            self.sample.push_back(record);
            // Standard JSON needs no sample, and may come from a slow pipe.
            if has_key && !is_needed && self.mapping.is_none() && !self.reader.is_table() {
                break;
            }
        }
        has_key
    }

    /// Catches a misspelled column, which could otherwise turn every sale into an offer.
    fn check_columns(&mut self, sample: &[Bytes]) -> Result<()> {
        let Some(mapping) = &self.mapping else { return Ok(()) };
        let views: Vec<_> = sample.iter().filter_map(|json| view(json, &mapping.root)).collect();
        let fields =
            mapping.rules.values().chain(&mapping.stated_rent).flat_map(|rule| &rule.parts);
        let fields = fields.chain(mapping.flag_columns());
        let root = Some(&mapping.root).filter(|root| !root.0.is_empty());
        for pointer in mapping.key.iter().flat_map(|key| &key.parts).chain(fields).chain(root) {
            if views.iter().all(|view| view.at(&pointer.0).is_none()) {
                ensure!(
                    !self.reader.is_table(),
                    "the mapping names the column \"{pointer}\", but the table has: {}",
                    column_names(sample)
                );
                let absent = format!("none of the first {} records has {pointer}", views.len());
                // JSON omits empty fields, but only deletes, which are short, lack their status.
                let status = mapping.rules.get(&Field::StandardStatus);
                let is_status = status
                    .is_some_and(|rule| rule.parts.contains(pointer) && rule.constant.is_none());
                let has_listings =
                    views.iter().any(|view| view.top.get("op").is_none() && view.top.0.len() > 2);
                ensure!(
                    !(is_status && has_listings),
                    "{absent}, which the mapping names as the status"
                );
                self.notes.push(format!("warning: {absent}"));
            }
        }
        for (field, rule) in mapping.rules.iter().filter(|(_, rule)| rule.constant.is_none()) {
            if rule.parts.is_empty() && views.iter().all(|view| view.input(*field, rule).is_none())
            {
                let (count, name) = (views.len(), field.name());
                self.notes.push(format!(
                    "none of the first {count} records has {name}; name its column under [fields]"
                ));
            }
        }
        Ok(())
    }

    fn find_key(&mut self, sample: &[Bytes]) -> Result<()> {
        self.is_keyless = matches!(self.source.keys, Keys::Given(_));
        if self.is_keyless || !self.source.detects_keys() {
            return Ok(());
        }
        let (detected, note) = suggest::detect(sample)?;
        self.is_keyless = detected.key.is_none() && self.source.keys == Keys::Optional;
        if detected.key.is_none() && !self.is_keyless {
            if self.reader.is_table() {
                let columns = column_names(sample);
                bail!("{}; {SUGGEST}", ShapeError::NoIdColumn { id_name: id_name(), columns });
            }
            self.notes.push(format!("the records have no known key; {SUGGEST}"));
        } else if let Some(mapping) = &mut self.mapping {
            mapping.key = detected.key;
        } else {
            self.mapping = Some(detected);
            self.notes.push(format!("{note}. To read more columns, {SUGGEST}"));
        }
        Ok(())
    }

    /// Gives a table a mapping if the model would otherwise take a cost for another period's.
    fn find_periods(&mut self, sample: &[Bytes]) {
        let mut has_bare_fee = false;
        for listing in sample.iter().map(|json| platbook_listing::read(json)) {
            let mut costs = [Field::AssociationFee, Field::TaxAnnualAmount].into_iter();
            if costs.any(|field| listing.raw(field).is_some_and(|raw| is_misread(field, raw))) {
                self.mapping.get_or_insert_default();
            }
            has_bare_fee |= listing.money(Field::AssociationFee).is_some()
                && listing.raw(Field::AssociationFeeFrequency).is_none();
        }
        if let Some(column) = has_bare_fee.then(|| suggest::fee_period(sample)).flatten() {
            self.notes.push(format!("using {:?} as the period of the fee", column.name()));
            let rule = Rule { parts: vec![column], ..Rule::default() };
            self.mapping.get_or_insert_default().rules.insert(Field::AssociationFeeFrequency, rule);
        }
    }

    fn order_dates(&mut self, sample: &[Bytes]) -> io::Result<()> {
        let path = &self.path;
        let mut mapping = self.mapping.clone().unwrap_or_default();
        let mut columns = DateColumns::default();
        // An export may list its sales last, so a column that is empty so far still needs an order.
        for (name, _) in view(&sample[0], &mapping.root).into_iter().flat_map(|view| view.top.0) {
            let field = Pointer(vec![name]).builtin().map(|(field, _)| field);
            let is_open = |field: &Field| {
                is_date(*field) && mapping.rules.get(field).is_none_or(|rule| rule.date.is_none())
            };
            columns.0.extend(field.filter(is_open).map(|field| (field, Evidence::default())));
        }
        sample.iter().for_each(|json| columns.add(&mapping, json));
        if columns.is_open() && path != Path::new("-") && path.is_file() {
            let mut ahead = self.source.reader(std::fs::File::open(path)?, self.source.layout());
            // The real pass reports an error when it gets there.
            let rest = std::iter::from_fn(|| ahead.try_next().ok()?).skip(self.sample.len());
            for json in rest.filter_map(|record| record.content.ok()) {
                columns.add(&mapping, &self.unwrapped(&json));
                if !columns.is_open() {
                    break;
                }
            }
        }
        let mut is_needed = self.mapping.is_some();
        for (field, evidence) in &columns.0 {
            let (order, doubt) = evidence.decide(columns.0.values());
            self.notes.extend(doubt.map(|doubt| date_note(*field, &doubt, &order)));
            is_needed |=
                self.reader.is_table() && (order == DateFormat::DayFirst || evidence.has_dots());
            mapping.rules.entry(*field).or_default().date = Some(order);
        }
        if is_needed {
            self.mapping = Some(mapping);
            return Ok(());
        }
        // JSON omits empty fields, so a date may first occur after the sample.
        let (order, _) = Evidence::default().decide(columns.0.values());
        for &field in Field::ALL.iter().filter(|field| is_date(**field)) {
            mapping.rules.entry(field).or_default().date.get_or_insert_with(|| order.clone());
        }
        self.dates = Some(mapping);
        Ok(())
    }
}

/// Reads a file to its end, and returns whether most of its offers have the price of a home.
/// Returns `None` for input that cannot be read twice.
fn has_ordinary_prices(source: &Source, path: &Path) -> Option<bool> {
    let file = (path != Path::new("-") && path.is_file()).then(|| std::fs::File::open(path))?;
    let findings = ValueFindings::default();
    let reporting = Some((findings.clone(), OnContradiction::Continue));
    let source = Source { reporting, rows: Arc::default(), ..source.clone() };
    // Without the path, this reader does not read ahead in turn.
    let mut records = Records::open(&source, Path::new("-"), file.ok()?).ok()?;
    while records.try_next().ok()?.is_some() {}
    Some(!findings.fail(Check::LowPrices))
}

fn column_names(sample: &[Bytes]) -> String {
    const SHOWN_MAX: usize = 40;
    let columns = view(&sample[0], &Pointer::default()).map(|view| view.top.0).unwrap_or_default();
    let names: Vec<_> = columns
        .iter()
        .take(SHOWN_MAX)
        .map(|(name, _)| format!("{name:.60}").replace(char::is_control, " "))
        .collect();
    names.join(", ") + if columns.len() > SHOWN_MAX { ", ..." } else { "" }
}
