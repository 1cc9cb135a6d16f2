//! Works out how a stored listing got its key, so that a load can notice that it uses another.
//!
//! A listing keeps the columns of its source, so its ID can be traced back to them. The result is
//! a [`KeyScheme`], which gives the ID that a new record would have had. If that ID belongs to the
//! same home, the record is a version of that listing. A home that is listed again, or that comes
//! from another source, yields no such ID. This module performs no I/O.

use std::fmt;

use platbook_input::table::portal::{portal_id, portal_id_columns};
use platbook_listing::names::{contains_any, same};
use platbook_listing::{Field, Kind, Listing, json};

use crate::apply::{DISPLACED, id_name};
use crate::convert::alone;
use crate::dates::{DateFormat, to_iso};
use crate::key::{HASH_DIGITS, composite, hash, whole};
use crate::object::{Pointer, quoted, text};
use crate::replacement::{Columns, Profile, origins_differ};

const DEPTH_MAX: usize = 3;
const VALUE_BYTES_MAX: usize = 300;
/// The number of combinations of columns that are tried for one hashed key.
const TRIALS_MAX: usize = 60_000;
const PARTS_MAX: usize = 6;
/// The fields that count by their values in a key, however they are written.
const NORMALIZED: [Field; 4] =
    [Field::CloseDate, Field::ClosePrice, Field::CurrentPrice, Field::OnMarketDate];
/// Parts of the names of the columns from which keys are usually built, the likeliest first.
const KEY_NAMES: [&str; 3] = [
    "url|addr|street|parcel|apn|zip|postal|date",
    "id|key|mls|unit|city|lat|lon|lng|price|location",
    "",
];

/// One column of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Part {
    column: Pointer,
    /// The date or price as which the column is mapped.
    field: Option<Field>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Portal,
    Column(Pointer),
    Composite(Vec<Part>),
}

/// The `id` and `id_prefix` of a mapping. It displays as the advice to set them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyScheme {
    prefix: String,
    form: Form,
}

/// The values that the source gave to a listing, before a mapping displaced any.
pub struct SourceRow<'a> {
    id: &'a str,
    body: &'a [u8],
    listing: Listing<'a>,
    /// A blank value is empty.
    cells: Vec<(Pointer, String)>,
}

fn flatten(object: &str, path: &mut Pointer, cells: &mut Vec<(Pointer, String)>) {
    json::fields(object, |name, raw| {
        path.0.push(name.trim_start_matches(DISPLACED).to_string());
        if raw.starts_with('{') && path.0.len() < DEPTH_MAX {
            flatten(raw, path, cells);
        } else {
            let text = text(raw).filter(|text| text.len() <= VALUE_BYTES_MAX).unwrap_or_default();
            cells.push((path.clone(), whole(&text).to_string()));
        }
        path.0.pop();
    });
}

fn is_same(one: &Pointer, other: &Pointer) -> bool {
    one.0.len() == other.0.len() && one.0.iter().zip(&other.0).all(|(a, b)| same(a, b))
}

impl<'a> SourceRow<'a> {
    /// Reads a stored body, or a record to which its mapping has been applied.
    pub fn new(id: &'a str, body: &'a [u8]) -> SourceRow<'a> {
        let mut cells = Vec::new();
        flatten(&String::from_utf8_lossy(body), &mut Pointer::default(), &mut cells);
        SourceRow { id, body, listing: platbook_listing::read(body), cells }
    }

    /// A displaced value precedes the one that replaced it, and so is the one that is found.
    fn cell(&self, column: &Pointer) -> Option<&str> {
        let exact = self.cells.iter().find(|cell| cell.0 == *column);
        let found = exact.or_else(|| self.cells.iter().find(|cell| is_same(&cell.0, column)));
        found.map(|cell| cell.1.as_str())
    }

    fn normalized(&self, field: Field) -> Option<String> {
        if field.kind() == Kind::Date {
            return Some(self.listing.date(field)?.to_string().replace('-', ""));
        }
        Some(self.listing.money(field)?.to_string())
    }

    fn part(&self, part: &Part) -> Option<String> {
        let cell = self.cell(&part.column)?;
        Some(part.field.and_then(|field| self.normalized(field)).unwrap_or_else(|| cell.into()))
    }

    fn portal_id(&self) -> Option<String> {
        let columns = portal_id_columns(self.cells.iter().map(|cell| cell.0.0[0].as_str()));
        columns.into_iter().find_map(|at| portal_id(&self.cells[at].1))
    }

    /// Returns the field among the [`NORMALIZED`] ones that has the value of a cell.
    fn field_of(&self, cell: &str) -> Option<Field> {
        NORMALIZED.into_iter().find(|&field| {
            if field.kind() != Kind::Date {
                let amount = self.listing.money(field);
                return amount.is_some() && alone(field, &quoted(cell)).money(field) == amount;
            }
            let day = self.listing.date(field);
            day.is_some()
                && [DateFormat::MonthFirst, DateFormat::DayFirst].iter().any(|order| {
                    let iso = to_iso(cell, Some(order)).ok().flatten();
                    alone(field, &quoted(iso.as_deref().unwrap_or(cell))).date(field) == day
                })
        })
    }

    /// Returns the possible parts of a key with their texts, the likeliest first.
    fn parts(&self) -> Vec<(Part, String)> {
        let id = Pointer(vec![id_name()]);
        let mut parts: Vec<(Part, String)> = Vec::new();
        for (column, cell) in self.cells.iter().filter(|cell| cell.0 != id || cell.1 != self.id) {
            let part = Part { column: column.clone(), field: self.field_of(cell) };
            let text = self.part(&part).unwrap_or_default();
            // The standard fields that a mapping has added repeat earlier columns.
            if parts.iter().all(|other| other.1 != text) {
                parts.push((part, text));
            }
        }
        parts.sort_by_key(|(part, _)| {
            let is_named =
                |names: &&str| names.is_empty() || contains_any(part.column.name(), names);
            KEY_NAMES.iter().position(is_named).filter(|_| part.field != Some(Field::CloseDate))
        });
        parts
    }

    /// Returns the schemes with one column that explain the ID.
    fn simple_schemes(&self) -> Vec<KeyScheme> {
        let columns = self.cells.iter().map(|cell| (Form::Column(cell.0.clone()), cell.1.clone()));
        let forms = self.portal_id().map(|id| (Form::Portal, id)).into_iter().chain(columns);
        let schemes = forms.filter_map(|(form, text)| {
            // A count of bedrooms may equal the end of an ID by chance.
            let prefix = self.id.strip_suffix(&text).filter(|_| !text.is_empty())?;
            (!prefix.ends_with(|last: char| last.is_ascii_digit()) || text.len() > 3)
                .then(|| KeyScheme { prefix: prefix.to_string(), form })
        });
        schemes.collect()
    }

    /// Explains an ID such as `county-12-7-20260403`, from its end.
    fn joined_scheme(&self) -> Option<KeyScheme> {
        let candidates = self.id.contains('-').then(|| self.parts())?;
        let mut parts = Vec::new();
        let mut prefix = self.id;
        let mut rest = self.id;
        while parts.len() < PARTS_MAX {
            let last = rest.rsplit('-').next().unwrap_or_default();
            let Some((part, _)) = candidates.iter().find(|one| one.1 == last) else { break };
            parts.insert(0, part.clone());
            prefix = &rest[..rest.len() - last.len()];
            let Some(before) = prefix.strip_suffix('-') else { break };
            rest = before;
        }
        (parts.len() > 1).then(|| KeyScheme { prefix: prefix.into(), form: Form::Composite(parts) })
    }

    /// Returns whether the ID ends with the hash of a composite key, which is costly to explain.
    pub fn is_hashed(&self) -> bool {
        self.hashed_key().is_some()
    }

    fn hashed_key(&self) -> Option<(&str, u128)> {
        let (prefix, digits) = self.id.split_at_checked(self.id.len().checked_sub(HASH_DIGITS)?)?;
        // The source's own key may be a hash too.
        let copies = self.cells.iter().filter(|cell| cell.1.ends_with(digits)).count();
        let is_own = copies > 1 || self.cells.first().is_some_and(|cell| cell.1 == self.id);
        Some((prefix, u128::from_str_radix(digits, 16).ok().filter(|_| !is_own)?))
    }

    fn hashed_scheme(&self) -> Option<KeyScheme> {
        let (prefix, wanted) = self.hashed_key()?;
        let candidates = self.parts();
        let mut bytes = Vec::new();
        for length in 1..=PARTS_MAX as u32 {
            // Longer keys are sought among fewer columns, so that each length has an equal share.
            let is_affordable =
                |count: &usize| count.saturating_pow(length) <= TRIALS_MAX / PARTS_MAX;
            let count = (1..=candidates.len()).take_while(is_affordable).last()?;
            for trial in 0..count.pow(length) {
                let chosen = (0..length).map(|at| &candidates[trial / count.pow(at) % count]);
                bytes.clear();
                for (_, text) in chosen.clone() {
                    bytes.extend_from_slice(text.as_bytes());
                    bytes.push(0);
                }
                if hash(&bytes[..bytes.len() - 1]) == wanted {
                    let form = Form::Composite(chosen.map(|one| one.0.clone()).collect());
                    return Some(KeyScheme { prefix: prefix.to_string(), form });
                }
            }
        }
        None
    }

    /// Returns the schemes that explain this stored listing's ID, and that would give `record`
    /// another ID than it has.
    pub fn schemes_other_than(&self, record: &SourceRow<'_>) -> Vec<KeyScheme> {
        let mut schemes = self.simple_schemes();
        schemes.extend(self.hashed_scheme().or_else(|| self.joined_scheme()));
        let is_shared = |scheme: &KeyScheme| scheme.id_of(record).as_deref() == Some(record.id);
        // Every body holds its ID, so that field cannot show that two listings share a scheme.
        let is_trivial = |scheme: &KeyScheme| {
            scheme.prefix.is_empty() && scheme.form == Form::Column(Pointer(vec![id_name()]))
        };
        if schemes.iter().any(|scheme| is_shared(scheme) && !is_trivial(scheme)) {
            return Vec::new();
        }
        schemes.retain(|scheme| !is_shared(scheme));
        // The scheme that leaves the least of the ID unexplained is the likeliest.
        let shortest = schemes.iter().filter(|one| !is_trivial(one)).map(|one| one.prefix.len());
        let shortest = shortest.min().unwrap_or(0);
        schemes.retain(|scheme| scheme.prefix.len() <= shortest);
        schemes
    }

    /// Returns whether `other` has most of this record's columns, as one of its source does.
    pub fn resembles(&self, other: &SourceRow<'_>) -> bool {
        // Two mappings of one source may add different standard fields.
        let is_standard = |name: &str| Field::ALL.iter().any(|field| field.name() == name);
        let local = || self.cells.iter().filter(|cell| !is_standard(&cell.0.0[0]));
        local().filter(|cell| other.cell(&cell.0).is_some()).count() * 3 >= local().count() * 2
    }

    /// Returns whether both are known to describe one home, and not to come from different MLSs.
    pub fn is_same_home(&self, other: &SourceRow<'_>) -> bool {
        let [one, another] =
            [self, other].map(|row| Profile::of_record(row.id, row.body, &mut Columns::default()));
        let position = self.listing.coordinates();
        let is_identified = one.street != 0 && one.street == another.street
            || one.home.parcel != 0 && one.home.parcel == another.home.parcel
            || position.is_some() && position == other.listing.coordinates();
        // The prefixes are what is in question.
        let is_foreign = origins_differ(&Profile { prefix: 0, ..one }, &another) == Some(true);
        is_identified && one.zip == another.zip && !is_foreign
    }
}

impl KeyScheme {
    /// Returns the ID that a record has in this scheme, or `None` if it lacks a column.
    pub fn id_of(&self, row: &SourceRow<'_>) -> Option<String> {
        let id = match &self.form {
            Form::Portal => row.portal_id()?,
            Form::Column(column) => row.cell(column).filter(|text| !text.is_empty())?.to_string(),
            Form::Composite(parts) => {
                composite(&parts.iter().map(|part| row.part(part)).collect::<Option<Vec<_>>>()?)
            }
        };
        Some(format!("{}{id}", self.prefix))
    }
}

impl fmt::Display for KeyScheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pointer = |column: &Pointer| quoted(&column.to_string());
        let id = match &self.form {
            Form::Portal => "no id".to_string(),
            Form::Column(column) => format!("id = {}", pointer(column)),
            Form::Composite(parts) => {
                let parts: Vec<_> = parts.iter().map(|part| pointer(&part.column)).collect();
                format!("id = [{}]", parts.join(", "))
            }
        };
        write!(f, "id_prefix = {} and, under [fields], {id}", quoted(&self.prefix))
    }
}
