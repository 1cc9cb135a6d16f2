//! Puts a suggested mapping into commented TOML.

use std::collections::BTreeSet;
use std::fmt;

use platbook_input::{Decimal, number_in};
use platbook_listing::names::is_any;
use platbook_listing::{Access, Field, Kind, Mapping};

use super::codes::{self, Meaning};
use super::costs::{self, Periods};
use super::fields::{self, Choices, PHRASES, median_in};
use super::identifier::{self, Keying};
use super::profile::{Column, Profile};
use super::review::{Rentals, Revisions};
use super::standing::Standing;
use super::words::Words;
use crate::check::Check;
use crate::dates::is_date;
use crate::mapping::STATUS_FIELDS;
use crate::object::{Pointer, quoted};

/// The fields that are guessed even without a mapping. They place a record, or keep it from being
/// taken for an offer.
const ESSENTIAL: [Field; 5] = [
    Field::PostalCode,
    Field::StateOrProvince,
    Field::StandardStatus,
    Field::ClosePrice,
    Field::CloseDate,
];
/// A home with a smaller area is measured in square metres, and a smaller lot in acres.
const SQUARE_FEET_MIN: f64 = 300.0;
const LOT_SQUARE_FEET_MIN: f64 = 50.0;
/// A smaller area is in thousands of square feet.
const SQUARE_METRES_MIN: f64 = 10.0;
const OTHER_COLUMNS_MAX: usize = 60;
const CODES_MAX: usize = 12;

pub(super) struct Draft<'a> {
    pub(super) profile: &'a Profile,
    pub(super) choices: Choices<'a>,
    /// The fields whose usual columns describe the owner.
    ignored: Vec<Field>,
    pub(super) standing: Standing,
    pub(super) revisions: Revisions<'a>,
    key: Keying<'a>,
    periods: Periods<'a>,
    pub(super) decimal: Option<Decimal>,
    /// Whether a person will review the draft, which allows guesses about values.
    is_reviewed: bool,
}

/// Returns the shortest key of a field in a mapping file.
pub(super) fn key_of(field: Field) -> &'static str {
    let short = ["zip", "modified", "price", "status", "type", "beds", "baths", "area", "year"];
    short.into_iter().find(|key| Mapping::field_of(key) == Some(field)).unwrap_or(field.name())
}

/// Returns a line with a comment, which text from the file cannot end.
pub(super) fn line(entry: &str, comment: &str) -> String {
    format!("{entry:<39} # {}\n", comment.replace(char::is_control, " "))
}

fn table(name: &str, lines: impl Iterator<Item = String>) -> String {
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { format!("\n[{name}]\n{lines}") }
}

pub(super) fn location(columns: &[&Column], is_list: bool) -> String {
    let pointers: Vec<_> =
        columns.iter().map(|column| quoted(&column.pointer.to_string())).collect();
    if is_list { format!("[{}]", pointers.join(", ")) } else { pointers.concat() }
}

fn example(column: &Column) -> String {
    column.examples.first().map(|text| format!("{text:.40}")).unwrap_or_default()
}

/// Returns an example of a mapped column, unless it may be a withheld address or a private text.
fn public_example(field: Field, column: &Column) -> String {
    let is_status = matches!(field, Field::Status | Field::MlsStatus | Field::TransactionType);
    match field.access() {
        Access::Address => "private".to_string(),
        Access::Private if field.kind() == Kind::Text && !is_status => "private".to_string(),
        Access::Private | Access::Public => example(column),
    }
}

/// Describes an unmapped column. All codes of a short list are shown, because it may be a status.
fn sample(column: &Column) -> String {
    let values = column.values();
    let is_code = |text: &str| text.len() <= 4 && text.chars().all(char::is_alphabetic);
    // Short names look like codes, but do not repeat.
    let repeats = values.iter().any(|(_, count)| *count > 1);
    if (2..=CODES_MAX).contains(&values.len())
        && repeats
        && values.iter().all(|(text, _)| is_code(text))
    {
        let counts = values.iter().map(|(text, count)| format!("{text} ({count})"));
        return counts.collect::<Vec<_>>().join(", ");
    }
    // Any other value may be a name, a phone number or a door code, and mapping files are shared.
    let has_letters = column.examples.iter().any(|text| text.contains(char::is_alphabetic));
    if has_letters { "text" } else { "digits" }.to_string()
}

pub(super) fn guess_mark(is_guess: bool) -> &'static str {
    if is_guess { "guess: " } else { "" }
}

pub(super) fn records(count: u64) -> String {
    format!("{count} record{}", if count == 1 { "" } else { "s" })
}

/// Returns a decimal comma if more numbers need one than need a point.
fn decimal(choices: &Choices<'_>) -> Option<Decimal> {
    let numeric = choices.iter().filter(|(field, _)| {
        matches!(field.kind(), Kind::Money | Kind::Area | Kind::Count | Kind::Degrees)
    });
    let votes = numeric.flat_map(|(_, choice)| &choice.column.examples).map(|text| {
        let [comma, point] =
            [Decimal::Comma, Decimal::Point].map(|sign| number_in(text, sign).is_some());
        i32::from(comma) - i32::from(point)
    });
    (votes.sum::<i32>() > 0).then_some(Decimal::Comma)
}

impl<'a> Draft<'a> {
    pub(super) fn complete(profile: &'a Profile) -> Draft<'a> {
        let mut choices = fields::choose(profile);
        let ignored =
            super::place::prefer_site(profile, &mut choices, &fields::candidates(profile));
        let periods = costs::complete(profile, &mut choices);
        let draft = Draft::new(profile, choices, Keying::Unknown);
        Draft { ignored, periods, is_reviewed: true, ..draft }
    }

    fn new(profile: &'a Profile, choices: Choices<'a>, key: Keying<'a>) -> Draft<'a> {
        Draft {
            profile,
            decimal: decimal(&choices),
            standing: Standing::of(profile, &choices),
            choices,
            ignored: Vec::new(),
            revisions: Revisions::default(),
            key,
            periods: Periods::default(),
            is_reviewed: false,
        }
    }

    pub(super) fn choose_key(&mut self) {
        self.key = identifier::choose(self.profile, &self.choices, self.standing);
    }

    pub(super) fn cautious(profile: &'a Profile) -> Draft<'a> {
        let mut choices = fields::choose(profile);
        let key = identifier::unambiguous(profile);
        // Zillow's names vary between its pages, but not their meaning.
        let is_zillow = key.as_ref().is_some_and(|key| is_any(key.parts[0].pointer.name(), "zpid"));
        choices.retain(|field, choice| {
            !choice.is_guess
                || ESSENTIAL.contains(field)
                || is_zillow && *field != Field::LotSizeArea && field.kind() != Kind::Media
        });
        costs::add_fee_periods(profile, &mut choices);
        let key = key.map_or(Keying::Unknown, |key| Keying::Stated { key, fallback: None });
        Draft::new(profile, choices, key)
    }

    /// Names the key and the guesses in one sentence.
    pub(super) fn summary(&self) -> String {
        let name = |column: &Column| format!("{:?}", column.pointer.name());
        let key = self.key.stated().map_or("the row number".to_string(), |key| name(key.parts[0]));
        let guesses = self.choices.iter().filter(|(_, choice)| choice.is_guess);
        let guesses =
            guesses.map(|(field, choice)| format!(", {} as {}", name(choice.column), field.name()));
        format!("using {key} as the ID{}", guesses.collect::<String>())
    }

    fn settings(&self) -> String {
        let mut text = String::new();
        let mut set = |name, value: String, comment| {
            text += &line(&format!("{name} = {}", quoted(&value)), comment)
        };
        if !self.profile.list.0.is_empty() {
            set("records", self.profile.list.to_string(), "the array of listings");
        }
        let key = self.key.stated().filter(|key| !key.is_guess);
        if let Some(parents @ [_, ..]) = key.map(|key| key.parts[0].pointer.parents()) {
            set(
                "root",
                Pointer(parents.to_vec()).to_string(),
                "the object with a listing's fields",
            );
        }
        if let Some(decimal) = self.decimal {
            set("decimal", decimal.to_string(), "the decimal separator");
        }
        if self.revisions.needs_nearest_zip {
            text += &line("nearest_zip = true", "guess: no ZIP; the nearest is often a neighbour");
        }
        if self.revisions.has_earlier_sales {
            let entry = format!("accept = [\"{}\"]", Check::SoldOffers.name());
            text += &line(&entry, "guess: the closings of offers are earlier sales");
        }
        if self.is_reviewed {
            let is_portal = matches!(self.key, Keying::Portal(_));
            text += &super::messages::settings(self.profile, &self.choices, is_portal);
        }
        text + &line("# id_prefix = \"source-\"", "keeps the IDs of several sources apart")
    }

    fn fields(&self) -> String {
        let rank = |field: &Field| PHRASES.iter().position(|entry| entry.0 == *field);
        // The model reads the other standard columns without help, unless they are nested.
        let mut shown: Vec<_> = self.choices.iter().collect();
        shown.retain(|(field, choice)| {
            rank(field).is_some() || choice.is_guess || choice.column.pointer.0.len() > 1
        });
        shown.sort_by_key(|(field, _)| rank(field).unwrap_or(usize::MAX));
        let lines = shown.into_iter().map(|(field, choice)| {
            if *field == Field::UnitNumber && fields::is_constant(choice.column) {
                return line("UnitNumber = \"\"", "guess: ignored, because it never varies");
            }
            let columns = [&[choice.column], &choice.rest[..]].concat();
            let entry = format!("{} = {}", key_of(*field), location(&columns, columns.len() > 1));
            let meaning =
                if *field == Field::CurrentPrice { " (asking, or closing once sold)" } else { "" };
            let example = public_example(*field, choice.column);
            line(&entry, &format!("{}{example}{meaning}", guess_mark(choice.is_guess)))
        });
        let prices = [Field::ListPrice, Field::CurrentPrice, Field::ClosePrice, Field::LeaseAmount];
        let needed = [
            &[Field::PostalCode][..],
            &prices,
            &[Field::BedroomsTotal],
            &[Field::LivingArea, Field::BuildingAreaTotal, Field::AboveGradeFinishedArea],
        ];
        let has_sales = self.choices.contains_key(&Field::ClosePrice);
        let missing = needed
            .into_iter()
            .chain(has_sales.then_some(&[Field::CloseDate][..]))
            .filter(|any| any.iter().all(|field| !self.choices.contains_key(field)));
        let others = self.others();
        let missing = missing.map(|any| {
            let likely = others.iter().find(|column| fields::resembles(any[0], column));
            let hint = likely.map(|column| format!("; perhaps {}", location(&[column], false)));
            let comment = format!("not found{}", hint.unwrap_or_default());
            line(&format!("# {} = \"/COLUMN\"", key_of(any[0])), &comment)
        });
        let remarks =
            others.iter().find(|column| is_any(column.pointer.name(), "Remarks|Description"));
        let remarks =
            remarks.filter(|_| !self.choices.contains_key(&Field::PublicRemarks)).map(|column| {
                line(
                    &format!("# PublicRemarks = {}", location(&[column], false)),
                    "only if the public may read this column",
                )
            });
        let lines = lines.chain(self.revised_fields());
        table(
            "fields",
            [self.key.lines(self.profile)].into_iter().chain(lines).chain(missing).chain(remarks),
        )
    }

    fn revised_fields(&self) -> Vec<String> {
        let ignored = self.ignored.iter().map(|field| {
            line(&format!("{} = \"\"", key_of(*field)), "guess: ignored, because it is the owner's")
        });
        let mut lines: Vec<_> = ignored.collect();
        // The constant status must not overrule this column in a later file that fills it.
        let is_status = |column: &&Column| {
            let field = column.pointer.builtin().map(|(field, _)| field);
            column.filled == 0 && field.is_some_and(|field| STATUS_FIELDS.contains(&field))
        };
        if matches!(self.standing, Standing::Sales(_) | Standing::Unknown)
            && let Some(column) = self.profile.columns.iter().find(is_status)
        {
            lines.push(line(&format!("status = {}", location(&[column], false)), "blank here"));
        }
        if let Some(Rentals::Marked { column, .. }) = &self.revisions.rentals {
            let entry = format!("TransactionType = {}", location(&[column], false));
            lines.push(line(&entry, "guess: separates the rents from the sale prices"));
        }
        lines
    }

    fn rentals(&self) -> String {
        let Some(Rentals::Marked { values, .. }) = &self.revisions.rentals else {
            return String::new();
        };
        let values: BTreeSet<_> = values.iter().map(|value| value.to_lowercase()).collect();
        let lines = values.iter().map(|value| {
            line(&format!("{} = \"For Rent\"", quoted(value)), "guess: these prices are rents")
        });
        table("values.TransactionType", lines)
    }

    pub(super) fn statuses(&self) -> String {
        let meaning = |value: &str, column: &Column| codes::status(value, column, &self.choices);
        self.values(Field::StandardStatus, meaning, "not recognised, so not an offer")
    }

    fn values(
        &self,
        field: Field,
        meaning: impl Fn(&str, &Column) -> Meaning,
        unknown: &str,
    ) -> String {
        let Some(choice) = self.choices.get(&field) else { return String::new() };
        let mut seen = BTreeSet::new();
        let lines = choice.column.values().into_iter().map(|(value, count)| {
            let is_first_spelling = seen.insert(value.to_lowercase());
            let (key, count) = (quoted(value), records(count));
            match meaning(value, choice.column) {
                Meaning::Guess(name) if is_first_spelling => {
                    line(&format!("{key} = \"{name}\""), &format!("guess: {count}"))
                }
                Meaning::Known(name) | Meaning::Guess(name) => {
                    line(&format!("# {key} is read as {name}"), &count)
                }
                Meaning::Unknown => {
                    line(&format!("# {key} = \"\""), &format!("{count}: {unknown}"))
                }
            }
        });
        let blank = self
            .profile
            .records
            .saturating_sub(choice.column.values().iter().map(|one| one.1).sum());
        let blank = (field == Field::StandardStatus && (1..self.profile.records).contains(&blank))
            .then(|| {
                line(
                    "# \"\" = \"\"",
                    &format!("{} without a status: offers if priced and unsold", records(blank)),
                )
            });
        table(&format!("values.{}", key_of(field)), lines.chain(blank))
    }

    fn constants(&self) -> String {
        let mut lines = Vec::from_iter(match self.standing {
            Standing::Stated => None,
            Standing::Sales(reason) => {
                Some(line("status = \"Closed\"", &format!("guess: no status column, and {reason}")))
            }
            Standing::Inferred => Some(line(
                "# status = \"Closed\"",
                "guess: no status column, so unsold records with a price are offers",
            )),
            Standing::Unknown => Some(line(
                "status = \"Unknown\"",
                "guess: write \"Active\" if these are offers, or \"Closed\" if they are sales",
            )),
        });
        if let Some(Rentals::All { is_nightly, typical }) = self.revisions.rentals {
            let reason = format!("guess: a typical price is {typical}, which is a rent");
            lines.push(line("TransactionType = \"For Rent\"", &reason));
            let has_period =
                self.choices.contains_key(&Field::LeaseAmountFrequency) || self.periods.has_rent();
            if is_nightly && !has_period {
                lines.push(line("LeaseAmountFrequency = \"Daily\"", "guess: columns count nights"));
            }
        }
        table("constants", lines.into_iter().chain(self.periods.constants()))
    }

    fn units(&self) -> String {
        let area = |field, units| {
            let column =
                self.choices.get(&field).filter(|_| !self.choices.contains_key(&units))?.column;
            let has_own_unit = column.share(|text| text.contains(char::is_alphabetic)) > 0.5;
            Some((
                Words::of(&column.pointer.0.join(" ")),
                median_in(column, self.decimal.unwrap_or(Decimal::Point))
                    .filter(|_| !has_own_unit)?,
            ))
        };
        let living = area(Field::LivingArea, Field::LivingAreaUnits);
        let thousands = living.as_ref().map(|one| one.1).filter(|one| *one < SQUARE_METRES_MIN);
        let metric = living.filter(|_| thousands.is_none()).filter(|(words, median)| {
            words.has_any("sqm") || !words.has_any("sqft") && *median < SQUARE_FEET_MIN
        });
        let lot = area(Field::LotSizeArea, Field::LotSizeUnits).map(|(words, median)| {
            let unit = if words.has_any("sqft") {
                "square feet"
            } else if words.has_any("ha hectare hectares") {
                "hectares"
            } else if words.has_any("acres") || metric.is_none() && median < LOT_SQUARE_FEET_MIN {
                "acres"
            } else if words.has_any("sqm") || metric.is_some() {
                "square meters"
            } else {
                "square feet"
            };
            ("LotSizeArea", unit, median)
        });
        let units =
            metric.map(|(_, median)| ("area", "square meters", median)).into_iter().chain(lot);
        let units = units.map(|(key, unit, median)| (format!("{key} = \"{unit}\""), median));
        let units =
            thousands.map(|median| ("area = 1000".to_string(), median)).into_iter().chain(units);
        table(
            "units",
            units.map(|(entry, median)| {
                line(&entry, &format!("guess: a typical value is {median}"))
            }),
        )
    }

    fn dates(&self) -> String {
        let columns = || {
            self.choices
                .iter()
                .filter(|(field, one)| is_date(**field) && one.column.dates.is_numeric())
        };
        let has_events = self.profile.has_events();
        let counted = self.choices.iter().filter(|(field, one)| {
            has_events && is_date(**field) && one.column.share(fields::is_day_count) > 0.9
        });
        let counted = counted.map(|(field, _)| {
            line(&format!("{} = \"epoch-days\"", key_of(*field)), "guess: days since 1970")
        });
        table(
            "dates",
            counted.chain(columns().map(|(field, choice)| {
                let (order, doubt) =
                    choice.column.dates.decide(columns().map(|(_, one)| &one.column.dates));
                let comment = doubt.map_or_else(
                    || example(choice.column),
                    |doubt| format!("guess: the column {doubt}"),
                );
                line(&format!("{} = \"{}\"", key_of(*field), order.name()), &comment)
            })),
        )
    }

    /// Returns the columns that no field uses, except those about people.
    fn others(&self) -> Vec<&'a Column> {
        let used =
            self.choices.values().flat_map(|choice| choice.rest.iter().chain([&choice.column]));
        let used: Vec<_> = used.chain(self.key.columns()).map(|one| &one.pointer).collect();
        let columns = fields::candidates(self.profile).into_iter().map(|one| one.0);
        columns.filter(|column| !used.contains(&&column.pointer)).collect()
    }
}

impl fmt::Display for Draft<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# Suggested from {}. Check each line marked \"guess\".",
            records(self.profile.records)
        )?;
        if let Some(error) = &self.profile.first_error {
            f.write_str(&line(
                &format!("# Not readable: {}", records(self.profile.skipped)),
                error,
            ))?;
        }
        for found in &self.revisions.contradictions {
            let warning = found.to_string().replace(char::is_control, " ").replace(". ", ".\n#   ");
            writeln!(f, "# WARNING: a load stops, because {warning}.")?;
        }
        write!(f, "\n{}{}", self.settings(), self.fields())?;
        if !self.is_reviewed {
            return Ok(());
        }
        f.write_str(&self.statuses())?;
        for field in [Field::PropertyType, Field::PropertySubType] {
            let meaning = |value: &str, _: &Column| {
                let is_sold = self.revisions.sold_types.contains(value);
                if is_sold { codes::sold_type(value) } else { codes::property_type(value) }
            };
            f.write_str(&self.values(field, meaning, "not recognised"))?;
        }
        f.write_str(&self.rentals())?;
        write!(f, "{}{}{}", self.constants(), self.units(), self.dates())?;
        f.write_str(&table("scales", super::messages::scales(self.profile)))?;
        write!(f, "{}{}", table("periods", self.periods.tax().into_iter()), self.profile.flags)?;
        let others = self.others();
        if !others.is_empty() {
            writeln!(f, "\n# Other columns, which are stored but not mapped. This list omits")?;
            writeln!(
                f,
                "# those about people and those that need no mapping; --dry-run shows all."
            )?;
        }
        for column in others.iter().take(OTHER_COLUMNS_MAX) {
            f.write_str(&line(&format!("# {}", location(&[column], false)), &sample(column)))?;
        }
        match others.len().saturating_sub(OTHER_COLUMNS_MAX) {
            0 => Ok(()),
            more => writeln!(f, "# and {more} more"),
        }
    }
}
