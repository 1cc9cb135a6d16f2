//! Parses and checks a mapping file.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use platbook_input::{Decimal, IdColumn, Layout};
use platbook_listing::names::is_any;
use platbook_listing::{Field, Kind, Mapping, Status, value};
use serde::Deserialize;
use toml::Value;

use crate::check::Check;
use crate::convert::{Rule, Unit, is_readable};
use crate::dates::DateFormat;
use crate::encoding::{Encoding, SCALE_MAX};
use crate::events::{Events, Marks};
use crate::key::Key;
use crate::object::{Pointer, quoted};
use crate::period::{FEES, Period, UNCLEAR};

const FILE_BYTES_MAX: u64 = 1 << 20;
/// The keys that belong above the first table.
const SETTINGS: &str =
    "root|records|id_prefix|decimal|accept|encoding|envelope|deletes|upserts|required";
const MISPLACED: &str = "move this line above the first table";
/// The rent that tenants pay. Comps reads it from the body, so it is no field of the model.
pub(crate) const STATED_RENT: &str = "TotalActualRent";
pub(crate) const STATUS_FIELDS: [Field; 3] =
    [Field::StandardStatus, Field::Status, Field::MlsStatus];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    records: Option<String>,
    root: Option<String>,
    encoding: Option<Encoding>,
    envelope: Option<Location>,
    deletes: BTreeMap<String, Value>,
    upserts: BTreeMap<String, Value>,
    required: Option<Location>,
    id_prefix: String,
    decimal: Option<String>,
    nearest_zip: bool,
    accept: Vec<Check>,
    fields: BTreeMap<String, Location>,
    values: BTreeMap<String, BTreeMap<String, Value>>,
    constants: BTreeMap<String, Value>,
    units: BTreeMap<String, Value>,
    dates: BTreeMap<String, String>,
    periods: BTreeMap<String, String>,
    scales: BTreeMap<String, u32>,
    display: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a column such as \"/Name\", or a list of columns")]
enum Location {
    One(String),
    Parts(Vec<String>),
}

/// The description of one source: where its fields are and what their values mean.
#[derive(Clone, Debug, Default)]
pub struct SourceMapping {
    pub(crate) records: Pointer,
    pub(crate) root: Pointer,
    pub(crate) events: Events,
    /// The fields that have a value in every whole listing of the source.
    pub(crate) required: Vec<Pointer>,
    pub(crate) id_prefix: String,
    pub(crate) decimal: Option<Decimal>,
    /// Whether a record without a postal code gets the ZIP that is nearest to its coordinates.
    pub(crate) has_nearest_zip: bool,
    /// The checks whose findings are right for this source.
    pub(crate) accepted: Vec<Check>,
    pub(crate) key: Option<Key>,
    /// The key of the records in which `key` is blank.
    pub(crate) fallback_key: Option<Key>,
    pub(crate) rules: BTreeMap<Field, Rule>,
    /// The rule for [`STATED_RENT`].
    pub(crate) stated_rent: Option<Rule>,
    /// The fields that the model would wrongly read from the name of a mapped column.
    pub(crate) overruled: Vec<(Field, Pointer)>,
    /// The meaning of the columns that are, or only resemble, display flags.
    pub(crate) display: Vec<(Pointer, crate::display::Role)>,
}

impl SourceMapping {
    /// Returns the `id_prefix`, which may be empty.
    pub fn id_prefix(&self) -> &str {
        &self.id_prefix
    }

    /// Reads a mapping file.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or invalid. The message names the entry.
    pub fn open(path: &Path) -> Result<SourceMapping> {
        let read = || {
            let mut bytes = Vec::new();
            std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
            ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it is larger than 1 MiB");
            // A byte order mark selects UTF-16, which a redirection in Windows PowerShell writes.
            let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
            ensure!(!is_malformed, "save it as UTF-8");
            SourceMapping::parse(&text)
        };
        read().with_context(|| format!("cannot use the mapping {}", path.display()))
    }

    /// Parses the text of a mapping file.
    ///
    /// # Errors
    ///
    /// Fails on invalid TOML, an unknown field, or a value that its field cannot have.
    pub fn parse(text: &str) -> Result<SourceMapping> {
        let file: File = toml::from_str(text).map_err(|error| {
            let before =
                &text.as_bytes()[..error.span().map_or(0, |span| span.start).min(text.len())];
            let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
            let setting = text.lines().nth(line - 1).and_then(|line| line.split_once('='));
            let is_misplaced = setting.is_some_and(|(name, _)| is_any(name, SETTINGS))
                && text.lines().take(line).any(|line| line.starts_with('['));
            let problem = if is_misplaced { MISPLACED } else { error.message() };
            anyhow::anyhow!("line {line}: {problem}")
        })?;
        let keys = platbook_listing::mapping().keys();
        ensure!(
            [&keys.id, &keys.zip, &keys.modified].iter().all(|key| key.matches('/').count() == 1),
            "the configuration file sets a nested `id`, `zip` or `modified`, which a mapping \
             cannot fill"
        );
        let pointer = |text: Option<String>| text.as_deref().map(Pointer::parse).transpose();
        let mut mapping = SourceMapping {
            events: Events::new(
                pointers(file.envelope).context("envelope")?,
                Marks::parse(file.deletes).context("deletes")?,
                Marks::parse(file.upserts).context("upserts")?,
            )?,
            required: pointers(file.required).context("required")?,
            has_nearest_zip: file.nearest_zip,
            accepted: file.accept,
            records: pointer(file.records).context("records")?.unwrap_or_default(),
            root: pointer(file.root).context("root")?.unwrap_or_default(),
            decimal: file.decimal.map(|name| name.parse()).transpose().context("decimal")?,
            id_prefix: file.id_prefix,
            display: crate::display::parse(file.display)?,
            ..SourceMapping::default()
        };
        mapping.events.encoding = file.encoding;
        mapping.set("scales", file.scales, |_, rule, scale| {
            ensure!(scale <= SCALE_MAX, "a scale is at most {SCALE_MAX}");
            rule.scale = Some(scale);
            Ok(())
        })?;
        for (name, location) in file.fields {
            mapping.locate(&name, location).with_context(|| format!("[fields] {name}"))?;
        }
        mapping.set("values", file.values, |field, rule, table| {
            for (from, to) in table {
                let to = literal(field, to)?;
                let other = rule.values.insert(from.trim().to_lowercase(), to.clone());
                ensure!(
                    other.is_none_or(|other| other == to),
                    "{from:?} has two meanings; case is ignored"
                );
            }
            Ok(())
        })?;
        mapping.set("constants", file.constants, |field, rule, constant| {
            literal(field, constant).map(|constant| rule.constant = Some(constant))
        })?;
        mapping.set("units", file.units, |field, rule, unit| {
            Unit::parse(field, unit).map(|unit| rule.unit = Some(unit))
        })?;
        mapping.set("periods", file.periods, |field, rule, period| {
            Period::parse(field, &period).map(|period| rule.period = Some(period))
        })?;
        mapping.set("dates", file.dates, |field, rule, format| {
            ensure!(crate::dates::is_date(field), "the field is not a date");
            DateFormat::parse(&format).map(|format| rule.date = Some(format))
        })?;
        Ok(mapping)
    }

    /// Returns how the records of this source are found.
    pub fn layout(&self) -> Layout {
        let mut layout = Layout::default();
        layout.id_column = if self.key.is_some() { IdColumn::Ignored } else { IdColumn::Optional };
        layout.records.clone_from(&self.records.0);
        // A mapping that points into the structure of a GeoJSON feature needs that structure.
        let parts = self.rules.values().chain(&self.stated_rent).flat_map(|rule| &rule.parts);
        let mut pointers = parts.chain(self.key.iter().flat_map(|key| &key.parts));
        let is_nested = pointers.any(|pointer| is_feature_part(pointer.parents()))
            || is_feature_part(&self.root.0);
        layout.reads_features = !is_nested;
        layout
    }

    fn locate(&mut self, name: &str, location: Location) -> Result<()> {
        if is_any(name, STATED_RENT) {
            let Location::One(text) = location else { bail!("expected one column") };
            self.stated_rent = Some(match text.as_str() {
                "" => Rule { constant: Some(quoted("N/A")), ..Rule::default() },
                _ => Rule { parts: vec![Pointer::parse(&text)?], ..Rule::default() },
            });
            return Ok(());
        }
        let (texts, is_composite) = match location {
            Location::One(text) if text.is_empty() => {
                let field = field(name)?;
                self.rules.entry(field).or_default().constant = Some(literal(field, text.into())?);
                return Ok(());
            }
            Location::One(text) => (vec![text], false),
            Location::Parts(texts) => (texts, true),
        };
        let parts = texts.iter().map(|text| Pointer::parse(text)).collect::<Result<Vec<_>>>()?;
        ensure!(!parts.is_empty(), "the list is empty");
        if is_any(name, "id|ListingKey") {
            self.key = Some(Key { parts, is_composite });
            return Ok(());
        }
        if is_any(name, "fallback_id") {
            self.fallback_key = Some(Key { parts, is_composite });
            return Ok(());
        }
        let field = field(name)?;
        // `Price` stays the closing price of a sale, and a display permission is never disabled.
        if let [only] = &parts[..]
            && let Some((builtin, _)) = only.builtin().filter(|(builtin, _)| *builtin != field)
            && builtin != Field::CurrentPrice
            && matches!(builtin.kind(), Kind::Money | Kind::Area | Kind::Count | Kind::Date)
        {
            self.overruled.push((builtin, only.clone()));
        }
        let rule = self.rules.entry(field).or_default();
        ensure!(rule.parts.is_empty(), "{} is mapped twice", field.name());
        rule.parts = parts;
        Ok(())
    }

    fn set<T>(
        &mut self,
        table: &str,
        entries: BTreeMap<String, T>,
        set: impl Fn(Field, &mut Rule, T) -> Result<()>,
    ) -> Result<()> {
        entries.into_iter().try_for_each(|(name, entry)| {
            let set = |field| set(field, self.rules.entry(field).or_default(), entry);
            field(&name).and_then(set).with_context(|| format!("[{table}] {name}"))
        })
    }
}

fn pointers(location: Option<Location>) -> Result<Vec<Pointer>> {
    match location {
        None => Ok(Vec::new()),
        Some(Location::One(text)) => Ok(vec![Pointer::parse(&text)?]),
        Some(Location::Parts(texts)) => texts.iter().map(|text| Pointer::parse(text)).collect(),
    }
}

fn is_feature_part(path: &[String]) -> bool {
    path.first().is_some_and(|name| is_any(name, "properties|geometry"))
}

fn field(name: &str) -> Result<Field> {
    ensure!(!is_any(name, SETTINGS), MISPLACED);
    Mapping::field_of(name).context(
        "unknown field; use zip, modified, price, status, type, beds, baths, area, year, or a \
         name from the field catalog such as ClosePrice or CurrentPrice",
    )
}

/// Converts a value of the file to JSON, after checking that the model can read it.
fn literal(field: Field, value: Value) -> Result<String> {
    let json = match value {
        // The model would skip an empty value and fall back on the original column.
        Value::String(text) if text.is_empty() && !STATUS_FIELDS.contains(&field) => quoted("N/A"),
        Value::String(text) => quoted(&text),
        Value::Datetime(time) => quoted(&time.to_string()),
        Value::Table(_) => bail!("expected a value; put a key that has a dot in quotes"),
        other => serde_json::to_string(&other)?,
    };
    let is_unclear_period = FEES.iter().any(|fee| fee.1 == field) && json == quoted(UNCLEAR);
    if STATUS_FIELDS.contains(&field) {
        let text = value::scalar(&json).ok().flatten().unwrap_or_default();
        ensure!(
            Status::parse(&text).is_some() || is_any(&text, "Unknown"),
            "{json} is not a status; use Active, Active Under Contract, Coming Soon, Pending, \
             Closed, Hold, Withdrawn, Canceled, Expired, For Rent, Leased or Unknown"
        );
    } else if field != Field::PropertyType && !is_unclear_period {
        ensure!(is_readable(field, &json), "{json} is not a valid {}", field.name());
    }
    Ok(json)
}
