//! Sums up the objections and the lost dates and numbers of a source, as warnings.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use platbook_listing::{Field, Listing, value};

use super::{Check, Claim, Contradiction, Tally};
use crate::dates::is_date;

/// What the checks have found in one or several files. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ValueFindings(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    /// The claims about which one objection deserves a warning, and those that need a majority.
    harmful: BTreeMap<Check, Tally>,
    harmless: BTreeMap<Check, Tally>,
    dates: BTreeMap<Field, Tally>,
    /// The values that a person would read as numbers, but the model does not.
    numbers: BTreeMap<Field, Tally>,
    /// The first contradiction that is clear enough to stop a command.
    clear: Option<Check>,
}

const NUMBERS: [Field; 6] = [
    Field::ListPrice,
    Field::CurrentPrice,
    Field::ClosePrice,
    Field::BedroomsTotal,
    Field::BathroomsTotalDecimal,
    Field::LivingArea,
];

/// Returns the text of a number that has foreign digits, or of an area such as `1.285`.
fn lost_number(listing: &Listing<'_>, field: Field) -> Option<String> {
    let is_suspect =
        |raw: &&str| !raw.is_ascii() || field == Field::LivingArea && raw.contains('.');
    listing.raw(field).filter(is_suspect)?;
    let text = listing.text(field)?;
    let number = listing.number(field);
    let is_foreign = number.is_none() && text.contains(|c: char| c.is_numeric() && c > '\u{ff}');
    let is_grouped = field == Field::LivingArea
        && text.split_once('.').is_some_and(|(whole, rest)| whole.len() == 1 && rest.len() == 3)
        && number.is_none_or(|area| area < 10.0);
    (is_foreign || is_grouped).then(|| format!("{text:.40}"))
}

impl ValueFindings {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, listing: &Listing<'_>, claims: &[Claim]) {
        let counts = &mut *self.counts();
        for Claim { group, objection } in claims {
            let tallies = if group.is_harmful { &mut counts.harmful } else { &mut counts.harmless };
            tallies.entry(group.check).or_default().add(objection.as_ref());
        }
        for field in NUMBERS {
            if let Some(text) = lost_number(listing, field) {
                counts.numbers.entry(field).or_default().add(Some(&text));
            }
        }
        for &field in Field::ALL.iter().filter(|field| is_date(**field)) {
            let Some(raw) = listing.raw(field) else { continue };
            let text = || value::scalar(raw).ok().flatten().unwrap_or(raw.into());
            let unreadable = listing.is_unreadable(field).then(|| format!("{:.40}", text()));
            counts.dates.entry(field).or_default().add(unreadable.as_ref());
        }
    }

    pub(super) fn note_clear(&self, check: Check) {
        self.counts().clear.get_or_insert(check);
    }

    /// Returns whether the records so far, taken together, clearly fail a check.
    pub(crate) fn fail(&self, check: Check) -> bool {
        self.counts().harmful.get(&check).is_some_and(|tally| check.is_clear(tally))
    }

    /// Returns the name of the check that would stop a command, if there is one.
    pub fn failed_check(&self) -> Option<&'static str> {
        self.counts().clear.map(Check::name)
    }

    /// Returns one sentence for each finding, with its remedy.
    pub fn warnings(&self) -> Vec<String> {
        let counts = self.counts();
        let harmful = counts.harmful.iter().filter(|(_, tally)| tally.objections > 0);
        let harmless = counts.harmless.iter().filter(|(_, one)| one.objections * 2 > one.claims);
        let objections = harmful.chain(harmless).map(|(check, tally)| {
            Contradiction { check: *check, tally: tally.clone() }.to_string()
        });
        let dates = counts.dates.iter().filter_map(|(field, tally)| {
            let Tally { claims, objections, example } = tally;
            let effect = match field {
                Field::CloseDate => "sales without one are left out of statistics and comparables",
                _ => "it is ignored",
            };
            Some(format!(
                "cannot interpret the date in {} in {objections} of {claims} records, such as \
                 {:?}, and {effect}; dates must be from 1970 to 2069, and an unusual format needs \
                 [dates] in a --mapping file",
                field.name(),
                example.as_ref()?
            ))
        });
        let numbers = counts.numbers.iter().map(|(field, tally)| {
            format!(
                "cannot interpret the number in {} in {} of the records, such as {:?}; name its \
                 column and, if a point groups thousands, set decimal = \"comma\" in a --mapping \
                 file",
                field.name(),
                tally.objections,
                tally.example.as_deref().unwrap_or_default()
            )
        });
        objections.chain(dates).chain(numbers).collect()
    }
}
