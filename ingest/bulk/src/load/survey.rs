//! Collects how the listing model interprets the records of a load.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use platbook_listing::{Field, Kind, Listing, Verdict, Visibility, json, names, value};
use platbook_parser::{Listing as Upsert, Parser, WarningKind};
use platbook_program::table;
use platbook_source::check::ValueFindings;
use platbook_source::completeness::Completeness;
use platbook_source::suggest::unused_columns;
use serde::Serialize;
use serde_json::Value;

use super::args::LoadArgs;
use super::census::Census;
use super::coverage::Coverage;
use crate::own_files::DoubtfulDeletes;

/// The maximum number of distinct columns in a report.
const COLUMNS_MAX: usize = 4_096;
const SHOWN_CHARS_MAX: usize = 120;
/// The number of listings that a real load examines in full.
const SAMPLE_LISTINGS: u64 = 1_000;

/// The interpretation of a table column or a top-level JSON field.
#[derive(Debug, Default, Serialize)]
pub(super) struct ColumnReport {
    pub(super) column: String,
    /// The interpreted fields that the column supplies. It is stored even if there are none.
    pub(super) fields: Vec<&'static str>,
    /// The fields that a mapping computes from the column. Each has a report of its own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) mapped_to: Vec<&'static str>,
    pub(super) values: u64,
    pub(super) unreadable: u64,
    /// The first unreadable value, or else the first value.
    pub(super) example: Option<String>,
    pub(super) read_as: Option<String>,
}

/// Statistics about the listings examined so far.
#[derive(Debug, Default, Serialize)]
pub(super) struct Survey {
    pub(super) listings: u64,
    pub(super) with_price: u64,
    pub(super) markets: BTreeMap<&'static str, u64>,
    pub(super) hidden: BTreeMap<&'static str, u64>,
    pub(super) address_withheld: u64,
    pub(super) warnings: BTreeMap<&'static str, u64>,
    pub(super) columns: Vec<ColumnReport>,
    /// Unlike the other figures, it covers the whole input of a real load.
    #[serde(flatten)]
    pub(super) census: Census,
    /// It covers the whole input too.
    pub(super) coverage: Coverage,
    #[serde(skip)]
    pub(super) doubtful_deletes: DoubtfulDeletes,
    /// What the files say about missing records.
    #[serde(skip)]
    pub(super) completeness: Completeness,
    #[serde(skip)]
    positions: HashMap<String, usize>,
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

/// Describes rejected lines, naming a mapped ID field because it disables the standard one.
pub(super) fn rejections(rejected: u64, lines: u64, verb: &str, id_name: &str) -> String {
    let count = format!("{rejected} of {lines} lines {verb} rejected");
    if id_name == "ListingKey" {
        return count;
    }
    format!("{count} (the field mapping reads the ID from {id_name}, not ListingKey)")
}

impl Survey {
    /// Returns whether the sample of a real load is still incomplete.
    pub(super) fn needs_more(&self) -> bool {
        self.listings < SAMPLE_LISTINGS
    }

    /// Counts a listing, and examines its columns if it `is_sampled`. Returns whether it has a
    /// price.
    pub(super) fn add(&mut self, parser: &Parser, upsert: &Upsert<'_>, is_sampled: bool) -> bool {
        let listing = platbook_listing::read(&upsert.body);
        let has_price = listing.price().is_some();
        self.with_price += u64::from(has_price);
        self.census.add(&listing);
        self.coverage.add(upsert, &listing);
        if is_sampled {
            self.examine(parser, upsert, &listing);
        }
        has_price
    }

    fn examine(&mut self, parser: &Parser, upsert: &Upsert<'_>, listing: &Listing<'_>) {
        self.listings += 1;
        *self.markets.entry(listing.market().name()).or_default() += 1;
        match listing.visibility() {
            Visibility::Hidden(reason) => *self.hidden.entry(reason.name()).or_default() += 1,
            Visibility::AddressWithheld => self.address_withheld += 1,
            Visibility::Public => {}
        }
        for warning in &upsert.warnings {
            *self.warnings.entry(warning.kind.as_str()).or_default() += 1;
        }
        // Values borrow from the body, so their addresses identify the columns they came from.
        let values = Field::ALL.iter().filter_map(|field| Some((*field, listing.raw(*field)?)));
        let mut values: Vec<_> = values.chain(listing.permissions().iter().copied()).collect();
        let flags = listing.display_flags().iter();
        values.extend(flags.map(|flag| (flag.subject.permission().0, flag.raw)));
        values.sort_by_key(|(_, raw)| raw.as_ptr());
        let mut values = values.into_iter().peekable();
        let unreadable: Vec<_> = listing.warnings().map(|warning| warning.found.as_ptr()).collect();
        json::fields(std::str::from_utf8(&upsert.body).unwrap_or_default(), |name, raw| {
            let span = raw.as_bytes().as_ptr_range();
            let next = || values.next_if(|(_, value)| span.contains(&value.as_ptr()));
            let copy = copied_to(listing, name, raw).map(|field| (field, raw));
            let mut sources: Vec<_> = std::iter::from_fn(next).chain(copy).collect();
            // The model knows more names for the ZIP than the store uses.
            sources.retain(|(field, _)| *field != Field::PostalCode || listing.zip() == upsert.zip);
            let Some(column) = self.column(name).filter(|_| raw != "null") else { return };
            if column.values == 0 && names::same(name, parser.id_name()) {
                column.fields.push("ListingKey");
            }
            column.add(listing, raw, &sources, unreadable.iter().any(|at| span.contains(at)));
        });
    }

    /// Records that a mapping has computed `field` from a column.
    pub(super) fn note_mapping(&mut self, name: &str, field: &'static str) {
        // A mapping renames a column whose own name has received the computed value.
        let is_source =
            |one: &&mut ColumnReport| names::same(one.column.trim_start_matches("Source."), name);
        for column in self.columns.iter_mut().filter(is_source) {
            if column.column != field && !column.mapped_to.contains(&field) {
                column.mapped_to.push(field);
            }
        }
    }

    fn column(&mut self, name: &str) -> Option<&mut ColumnReport> {
        let name = &name[..name.floor_char_boundary(SHOWN_CHARS_MAX)];
        if !self.positions.contains_key(name) && self.columns.len() < COLUMNS_MAX {
            self.positions.insert(name.to_string(), self.columns.len());
            self.columns.push(ColumnReport { column: name.to_string(), ..ColumnReport::default() });
        }
        self.columns.get_mut(*self.positions.get(name)?)
    }

    /// Returns all warnings about the input, the most serious first.
    pub(super) fn all_advice(&self, findings: &ValueFindings, args: &LoadArgs) -> Vec<String> {
        let source = &args.input.source;
        // The author of a mapping can settle the question, so it is worth asking.
        let assumed = (source.mapping().is_some() && self.census.has_assumed_offers()).then(|| {
            "listings without a status are taken to be offers, which alerts may email; set status \
             to \"Active\" or \"Closed\" under [constants]"
                .to_string()
        });
        if args.verbatim.is_set() {
            // The flag excludes a mapping, so only the finding before such a remedy is of use.
            let finding = |advice: String| match advice.split_once("; ") {
                Some((finding, remedy)) if remedy.contains("--mapping") => finding.to_string(),
                Some(_) | None => advice,
            };
            return self.advice().into_iter().chain(self.census.advice()).map(finding).collect();
        }
        let mapped = self.columns.iter().filter(|one| !one.mapped_to.is_empty());
        let mapped: Vec<_> = mapped.map(|one| one.column.as_str()).collect();
        let unused = unused_columns(&self.coverage.sample, &mapped);
        let (deletes, assumed) =
            (Vec::from_iter(self.doubtful_deletes.advice()), Vec::from_iter(assumed));
        [deletes, findings.warnings(), assumed, self.advice(), unused, self.census.advice()]
            .concat()
    }

    /// Returns the quoted name of the columns from which a mapping has computed `column`, or else
    /// its own.
    fn name_in_input(&self, column: &str) -> String {
        // The name of an enclosing object would say less than that of the field.
        let is_nested = |text: &String| text.starts_with(['{', '[']);
        let sources = self.columns.iter().filter(|one| {
            one.mapped_to.contains(&column) && one.example.as_ref().is_some_and(|it| !is_nested(it))
        });
        let names: BTreeSet<_> =
            sources.map(|one| format!("{:?}", one.column.trim_start_matches("Source."))).collect();
        if names.is_empty() { format!("{column:?}") } else { Vec::from_iter(names).join(" or ") }
    }

    /// Returns warnings about the columns.
    fn advice(&self) -> Vec<String> {
        let mut advice = Vec::new();
        let remedy =
            |key: &str| format!("set {key} = \"/COLUMN\" under [fields] in a --mapping file");
        if self.listings > 0 && self.with_price == 0 {
            advice
                .push(format!("no listing has a price; if a column holds it, {}", remedy("price")));
        }
        let checked = format!("{} listings checked", self.listings);
        if self.warnings.get(WarningKind::UnknownZip.as_str()) == Some(&self.listings) {
            advice.push(format!(
                "none of the {checked} has a US ZIP; if they should, {}; ZIPs that have lost a \
                 leading zero also need StateOrProvince, as a column or under [constants]",
                remedy("zip")
            ));
        }
        for ColumnReport { column, unreadable, example, fields, .. } in &self.columns {
            // The findings of the source count unreadable dates, in all records.
            let is_date = |field: &&str| field.ends_with("Date") || field.ends_with("Timestamp");
            if let (1.., Some(example), false) = (unreadable, example, fields.iter().any(is_date)) {
                advice.push(format!(
                    "cannot interpret {} in {unreadable} of {checked}, such as {example:?}",
                    self.name_in_input(column)
                ));
            }
        }
        let ignored = self.columns.iter().filter(|one| one.fields.is_empty() && one.values > 0);
        for ColumnReport { column, .. } in ignored.filter(|one| one.mapped_to.is_empty()) {
            let is_missing = |field| !self.columns.iter().any(|one| one.fields.contains(&field));
            let ending = || likely_ending(column).filter(|_| self.census.has_assumed_offers());
            if let Some(field) =
                likely_field(column).or_else(ending).filter(|field| is_missing(*field))
            {
                advice.push(format!(
                    "column {column:?} is stored but not interpreted, so search and the other \
                     services ignore it; if it means {field}, {}",
                    remedy(field)
                ));
            }
        }
        advice
    }
}

/// Returns the field that a column probably holds, although its name is too ambiguous to trust.
fn likely_field(column: &str) -> Option<&'static str> {
    if names::is_any(column, "Remarks|Description") {
        Some("PublicRemarks")
    } else {
        names::is_any(column, "LotSize|Lot").then_some("LotSizeArea")
    }
}

/// Returns the field through which a column could show that a listing is not an offer.
fn likely_ending(column: &str) -> Option<&'static str> {
    if names::contains_any(column, "status") {
        Some("StandardStatus")
    } else if names::contains_any(column, "price|amount") {
        names::contains_any(column, "sold|clos").then_some("ClosePrice")
    } else {
        names::contains_any(column, "sold|closed|closing|saled").then_some("CloseDate")
    }
}

impl ColumnReport {
    fn add(
        &mut self,
        listing: &Listing<'_>,
        raw: &str,
        sources: &[(Field, &str)],
        is_unreadable: bool,
    ) {
        let was_uninterpreted = self.fields.is_empty();
        for (field, _) in sources {
            let name = meaning(listing, *field).name();
            if !self.fields.contains(&name) {
                self.fields.push(name);
            }
        }
        let is_first_use = was_uninterpreted && !sources.is_empty();
        if self.values == 0 || is_first_use || is_unreadable && self.unreadable == 0 {
            self.example = Some(shown(&json::string(raw).unwrap_or(raw.into())));
            let source = sources.first().filter(|_| !is_unreadable);
            let read = source.and_then(|(field, raw)| interpret(listing, *field, raw));
            self.read_as = read.map(|value| shown(&table::shown(&value)));
        }
        self.values += 1;
        self.unreadable += u64::from(is_unreadable);
    }
}

/// Returns the standard field that the table parser has copied a portal's column to.
fn copied_to(listing: &Listing<'_>, name: &str, raw: &str) -> Option<Field> {
    [Field::PostalCode, Field::StateOrProvince].into_iter().find(|field| {
        listing.raw(*field) == Some(raw)
            && field.aliases().iter().any(|alias| names::same(alias, name))
    })
}

/// Resolves a generic column to the RESO field that it supplies in this listing.
fn meaning(listing: &Listing<'_>, field: Field) -> Field {
    let standard = match field {
        Field::CurrentPrice if listing.is_closed() => Field::ClosePrice,
        Field::CurrentPrice => Field::ListPrice,
        Field::Status => Field::StandardStatus,
        other => other,
    };
    if listing.raw(standard).is_none() { standard } else { field }
}

fn interpret(listing: &Listing<'_>, field: Field, raw: &str) -> Option<Value> {
    if let Some(flag) = listing.display_flags().iter().find(|flag| std::ptr::eq(flag.raw, raw)) {
        let is_allowed = flag.verdict != Verdict::Denies(flag.subject);
        return Some((is_allowed == flag.subject.permission().1).into());
    }
    Some(match field {
        Field::StandardStatus | Field::MlsStatus | Field::Status => listing.status_name()?.into(),
        Field::PropertyType => listing.type_name()?.into(),
        Field::PropertySubType => listing.sub_type()?.into(),
        Field::PostalCode => listing.address().postal_code?.into(),
        Field::Media => format!("{} public photos", listing.photos().len()).into(),
        _ => match field.kind() {
            Kind::Permission => value::boolean(raw).ok()??.into(),
            Kind::Area => format!("{:.0} sq ft", listing.number(field)?).into(),
            _ => listing.json(field)?,
        },
    })
}

#[cfg(test)]
mod tests {
    use platbook_parser::Parsed;

    use super::*;

    impl Survey {
        fn sample(&mut self, parser: &Parser, record: &[u8]) {
            if let Ok(Parsed::Upsert(upsert)) = parser.message(record) {
                self.add(parser, &upsert, self.needs_more());
            }
        }
    }

    #[test]
    fn one_price_after_the_sample_suppresses_the_warning() {
        let parser = Parser::default();
        let mut survey = Survey::default();
        survey.sample(&parser, br#"{"op":"delete","id":"a"}"#);
        assert!(survey.advice().is_empty());
        for _ in 0..=SAMPLE_LISTINGS {
            survey.sample(&parser, br#"{"ListingKey":"a","PostalCode":"98103","Cost":5}"#);
        }
        assert!(survey.advice()[0].starts_with("no listing has a price"));
        survey.sample(&parser, br#"{"ListingKey":"a","Status":"Sold","ClosePrice":5}"#);
        assert!(survey.advice().is_empty());
    }

    #[test]
    fn a_zip_that_the_store_ignores_is_not_reported_as_read() {
        let mut survey = Survey::default();
        survey.sample(&Parser::default(), br#"{"ListingKey":"a","Zip":"98117"}"#);
        assert!(survey.columns[1].fields.is_empty());
        assert_eq!(survey.warnings["unknown_zip"], 1);
    }

    #[test]
    fn ambiguous_columns_get_a_suggested_mapping() {
        let mut survey = Survey::default();
        let record = br#"{"ListingKey":"a","PostalCode":"98103","Price":5,"Owner Opt Out":"Y",
            "Remarks":"b","Lot Size":"2 acres","Email Opt Out":"Y"}"#;
        survey.sample(&Parser::default(), record);
        let advice = survey.advice();
        assert_eq!((advice.len(), survey.hidden["opt_out"]), (2, 1), "{advice:?}");
        for (line, field) in advice.iter().zip(["PublicRemarks", "LotSizeArea"]) {
            assert!(line.contains(&format!("set {field} = ")), "{line}");
        }
    }

    #[test]
    fn a_column_that_may_disprove_an_assumed_offer_is_named() {
        let mut survey = Survey::default();
        let record = br#"{"ListingKey":"a","PostalCode":"98103","Price":5,"Sold on":"1/2/2024"}"#;
        survey.sample(&Parser::default(), record);
        assert!(survey.advice()[0].contains("set CloseDate = "), "{:?}", survey.advice());
    }

    #[test]
    fn an_unreadable_value_is_reported_under_the_name_of_its_column() {
        let mut survey = Survey::default();
        let record = br#"{"Ask":"4400 00","ListingKey":"a","CurrentPrice":"4400 00"}"#;
        survey.sample(&Parser::default(), record);
        survey.note_mapping("Ask", "CurrentPrice");
        let advice = survey.advice().concat();
        assert!(advice.contains(r#"cannot interpret "Ask" in 1 of"#), "{advice}");
    }

    #[test]
    fn rejections_name_a_mapped_id() {
        assert_eq!(rejections(1, 2, "were", "ListingKey"), "1 of 2 lines were rejected");
        assert!(rejections(2, 2, "were", "Ref").contains("mapping reads the ID from Ref"));
    }
}
