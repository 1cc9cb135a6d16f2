//! Summarizes the columns of a source in bounded memory.

use std::collections::{BTreeMap, HashMap, HashSet};

use platbook_listing::home::address_stem;
use platbook_listing::names::contains_any;
use platbook_listing::{Field, json, value};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::convert::alone;
use crate::date_order::Evidence;
use crate::object::{Object, Pointer, text};

const COLUMNS_MAX: usize = 2_000;
const DEPTH_MAX: usize = 5;
const EXAMPLES_MAX: usize = 200;
/// A column with more distinct values is not an enumeration.
const DISTINCT_MAX: usize = 100;
const VALUE_CHARS_MAX: usize = 120;
/// The number of cells whose hashes are kept to test keys, which take 8 bytes each.
const CELLS_MAX: usize = 8 << 20;
/// The number and size of the whole records that are kept to try a draft.
const SAMPLE_RECORDS: usize = 1_000;
const SAMPLE_BYTES: usize = 32 << 20;
/// Sources write these where a home has not been sold.
const ZEROS: [&str; 6] = ["0", "0.0", "0.00", "$0", "$0.00", "0000-00-00"];

/// A table column, or a value at any depth of a JSON record.
#[derive(Debug, Default)]
pub(super) struct Column {
    pub(super) pointer: Pointer,
    /// The number of records in which it is neither blank nor a placeholder.
    pub(super) filled: u64,
    pub(super) examples: Vec<String>,
    /// The count of each value, until there are too many.
    counts: BTreeMap<String, u64>,
    /// The hash of the value in each of the first records, or 0.
    hashes: Vec<u64>,
    /// The same for the stem of a value that looks like a street address.
    stems: Vec<u32>,
    pub(super) dates: Evidence,
}

impl Column {
    /// Returns the values by descending count, or nothing if there are too many.
    pub(super) fn values(&self) -> Vec<(&str, u64)> {
        let counts = self.counts.iter().filter(|_| self.counts.len() <= DISTINCT_MAX);
        let mut values: Vec<_> = counts.map(|(value, count)| (value.as_str(), *count)).collect();
        values.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        values
    }

    /// Returns the share of the examples that pass a test.
    pub(super) fn share(&self, test: impl Fn(&str) -> bool) -> f64 {
        self.examples.iter().filter(|text| test(text)).count() as f64
            / self.examples.len().max(1) as f64
    }

    /// Returns the share of the records with `value` in this column that also fill `other`.
    pub(super) fn share_with(&self, value: &str, other: &Column) -> f64 {
        let wanted = xxh3_64(value.as_bytes());
        let rows = (0..self.hashes.len()).filter(|row| self.hash(*row) == wanted);
        let zeros = ZEROS.map(|zero| xxh3_64(zero.as_bytes()));
        let hashes = rows.clone().map(|row| other.hash(row));
        let filled = hashes.filter(|hash| *hash != 0 && !zeros.contains(hash));
        filled.count() as f64 / rows.count().max(1) as f64
    }

    fn hash(&self, row: usize) -> u64 {
        self.hashes.get(row).copied().unwrap_or(0)
    }

    fn add(&mut self, raw: &str, row: Option<usize>) {
        let shortened = |text: &str| format!("{text:.VALUE_CHARS_MAX$}");
        if let Ok(Some(stated)) = value::scalar(raw)
            && self.counts.len() <= DISTINCT_MAX
        {
            *self.counts.entry(shortened(&stated)).or_default() += 1;
        }
        let Some(text) = text(raw).or_else(|| self.first_photo(raw).map(Into::into)) else {
            return;
        };
        self.filled += 1;
        self.dates.add(&text);
        // Reservoir sampling, because exports are often sorted by price or status.
        let slot = (xxh3_64(&self.filled.to_le_bytes()) % self.filled) as usize;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(shortened(&text));
        } else if let Some(example) = self.examples.get_mut(slot) {
            *example = shortened(&text);
        }
        if let Some(row) = row {
            self.hashes.resize(row, 0);
            self.hashes.push(xxh3_64(text.as_bytes()));
            if is_address(&text) {
                self.stems.resize(row, 0);
                self.stems.push(xxh3_64(address_stem(&text).as_bytes()) as u32);
            }
        }
    }

    /// Returns the URL that stands for a list of photos.
    fn first_photo(&self, raw: &str) -> Option<String> {
        let is_list =
            raw.starts_with('[') && contains_any(self.pointer.name(), "photo|image|picture");
        alone(Field::Media, is_list.then_some(raw)?).photos().into_iter().next()
    }

    /// Returns a hash that the spellings of an address share.
    fn loose_hash(&self, row: usize) -> u64 {
        self.stems.get(row).filter(|stem| **stem != 0).map_or(self.hash(row), |stem| (*stem).into())
    }
}

fn is_address(text: &str) -> bool {
    text.len() <= VALUE_CHARS_MAX
        && text.starts_with(|first: char| first.is_ascii_digit())
        && text.split_once(' ').is_some_and(|(_, street)| street.contains(char::is_alphabetic))
}

#[derive(Debug, Default)]
pub(super) struct Profile {
    pub(super) records: u64,
    /// The number of records whose hashes are kept.
    pub(super) hashed: usize,
    /// A uniform sample of the records.
    pub(super) sample: Vec<String>,
    pub(super) sample_bytes: usize,
    /// The names of the files, without their directories and extensions.
    pub(super) file_names: Vec<String>,
    pub(super) columns: Vec<Column>,
    pub(super) positions: HashMap<Pointer, usize>,
    /// The location of the records in a page that the input parser does not recognize.
    pub(super) list: Pointer,
    /// Whether a load without a mapping could recognize every file as a portal's table.
    pub(super) may_be_portal: bool,
    pub(super) skipped: u64,
    pub(super) first_error: Option<String>,
    pub(super) flags: super::flags::FlagColumns,
    /// If present, it receives the marked deletes, which then do not count as records.
    pub(super) deletes: Option<super::messages::Deletes>,
}

impl Profile {
    pub(super) fn add(&mut self, mut record: &str) {
        let Some(top) = Object::parse(record) else {
            return self.skip("a record is not a JSON object".to_string());
        };
        match (top.get("op"), top.get("listing")) {
            (Some("\"delete\""), _) => return,
            (Some("\"upsert\""), Some(listing)) => record = listing,
            _ if self.deletes.as_mut().is_some_and(|deletes| deletes.add(&top)) => return,
            _ => {}
        }
        let row = Some(self.hashed).filter(|rows| rows * self.columns.len() < CELLS_MAX);
        self.add_object(record, &mut Pointer::default(), row);
        self.flags.add(record);
        self.hashed += usize::from(row.is_some());
        self.records += 1;
        self.keep(record);
    }

    fn keep(&mut self, record: &str) {
        let slot = (xxh3_64(&self.records.to_le_bytes()) % self.records) as usize;
        if self.sample.len() < SAMPLE_RECORDS && self.sample_bytes + record.len() <= SAMPLE_BYTES {
            self.sample_bytes += record.len();
            self.sample.push(record.to_string());
        } else if let Some(old) = self.sample.get_mut(slot)
            && self.sample_bytes - old.len() + record.len() <= SAMPLE_BYTES
        {
            self.sample_bytes = self.sample_bytes - old.len() + record.len();
            *old = record.to_string();
        }
    }

    /// Returns whether the name of every file contains one of the `|`-separated lowercase `parts`.
    pub(super) fn is_named(&self, parts: &str) -> bool {
        let has_part = |name: &String| contains_any(&name.replace("current", ""), parts);
        !self.file_names.is_empty() && self.file_names.iter().all(has_part)
    }

    pub(super) fn skip(&mut self, reason: String) {
        self.skipped += 1;
        self.first_error.get_or_insert(reason);
    }

    fn add_object(&mut self, object: &str, path: &mut Pointer, row: Option<usize>) {
        json::fields(object, |name, raw| {
            if name.len() > 2 * VALUE_CHARS_MAX {
                return;
            }
            path.0.push(name.to_string());
            if raw.starts_with('{') && path.0.len() < DEPTH_MAX {
                self.add_object(raw, path, row);
            } else {
                if !self.positions.contains_key(path) && self.columns.len() < COLUMNS_MAX {
                    self.positions.insert(path.clone(), self.columns.len());
                    self.columns.push(Column { pointer: path.clone(), ..Column::default() });
                }
                if let Some(at) = self.positions.get(path) {
                    // A late column must not be padded beyond the budget.
                    self.columns[*at].add(raw, row.filter(|row| row * at < 2 * CELLS_MAX));
                }
            }
            path.0.pop();
        });
    }

    /// Returns whether at least nine in ten records fill a column.
    pub(super) fn is_usual(&self, column: &Column) -> bool {
        column.filled * 10 >= self.records * 9
    }

    /// Returns how many of the first records repeat the values of an earlier one in `columns`.
    pub(super) fn repeats(&self, columns: &[&Column]) -> usize {
        self.repeats_by(columns, Column::hash)
    }

    /// Returns whether the records that fill a column have enough values for it to be a key.
    pub(super) fn is_varied(&self, column: &Column) -> bool {
        let filled = || column.hashes.iter().filter(|hash| **hash != 0);
        column.filled > 0 && filled().collect::<HashSet<_>>().len() * 3 >= filled().count()
    }

    /// Like [`Profile::repeats`], but `2 Alder` also repeats `2 Alder Ln`.
    pub(super) fn loose_repeats(&self, columns: &[&Column]) -> usize {
        self.repeats_by(columns, Column::loose_hash)
    }

    fn repeats_by(&self, columns: &[&Column], hash: fn(&Column, usize) -> u64) -> usize {
        let key = |row| {
            columns
                .iter()
                .fold(0, |seed, column| xxh3_64_with_seed(&hash(column, row).to_le_bytes(), seed))
        };
        self.hashed - (0..self.hashed).map(key).collect::<HashSet<u64>>().len()
    }
}
