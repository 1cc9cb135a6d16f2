//! Writes a mapping from the names and values of a file.
//!
//! `profile` summarizes each column. `fields` assigns columns to fields with the vocabulary of
//! `words`, `kinds` and `place`. `standing` tells offers from sales, `identifier` chooses the
//! key, and `codes` translates statuses and types. `draft` puts the result into words, and `review`
//! tries it on a sample. A source without a mapping uses the cautious part of the same draft,
//! and `unused` names the columns that the rest of it would read. `messages` proposes `required`
//! and `deletes`, and `costs` finds the fee and the tax with their periods.

mod codes;
mod costs;
mod draft;
mod fields;
mod flags;
mod identifier;
mod kinds;
mod messages;
mod place;
mod profile;
mod review;
mod samples;
mod standing;
mod unused;
mod words;

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use platbook_input::{IdColumn, Layout};
use platbook_listing::{Field, json};

use self::draft::Draft;
use self::profile::Profile;
pub use self::samples::Suggestion;
pub use self::unused::unused_columns;
use crate::object::{Object, Pointer};
use crate::{Source, SourceMapping};

/// A page with an unknown wrapper is read as one record, up to this size.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;
const WRAPPERS_MAX: usize = 6;
const SIMPLYRETS: &str = include_str!("simplyrets.toml");

/// Like [`Source::suggest`], but also describes the columns.
///
/// # Errors
///
/// Fails if a file is unreadable or has no records.
pub fn for_files(
    source: &Source,
    paths: &[PathBuf],
    proceed: &mut dyn FnMut() -> Result<()>,
) -> Result<Suggestion> {
    let mut source = source.clone();
    source.options.record_bytes_max = DOCUMENT_BYTES_MAX;
    let mut layout = Layout::default();
    layout.id_column = IdColumn::Ignored;
    layout.reads_features = true;
    let mut profile = Profile { deletes: Some(Default::default()), ..Profile::default() };
    profile.may_be_portal = source.options.id_name == "ListingKey";
    for path in paths {
        profile
            .file_names
            .extend(path.file_stem().map(|name| name.to_string_lossy().to_lowercase()));
        let mut read = || {
            let content: Box<dyn Read> = if path == Path::new("-") {
                Box::new(std::io::stdin())
            } else {
                Box::new(std::fs::File::open(path)?)
            };
            let mut reader = source.reader(content, layout.clone());
            while let Some(record) = reader.try_next()? {
                proceed()?;
                match &record.content {
                    Ok(json) => add(&mut profile, &String::from_utf8_lossy(json)),
                    Err(bad) => profile.skip(format!("line {}: {bad}", record.line)),
                }
            }
            profile.may_be_portal &= reader.input().has_columns();
            anyhow::Ok(())
        };
        read().with_context(|| format!("cannot read {}", path.display()))?;
    }
    ensure!(
        profile.records > 0,
        "found no records: {}",
        profile.first_error.as_deref().unwrap_or("the input is empty or has only deletes")
    );
    if is_simplyrets(&profile) {
        let draft = Draft::complete(&profile);
        let settings = messages::settings(&profile, &draft.choices, false);
        let text = SIMPLYRETS.replace("[fields]", &format!("{settings}\n[fields]"));
        let text = format!("{text}{}{}", draft.statuses(), profile.flags);
        return Ok(Suggestion::new(text, &profile));
    }
    let mut draft = Draft::complete(&profile);
    draft.decimal = source.options.decimal.or(draft.decimal);
    review::review(&mut draft);
    Ok(Suggestion::new(draft.to_string(), &profile))
}

/// Returns the mapping that is safe to apply unasked, and a sentence that describes it.
pub(crate) fn detect(sample: &[Bytes]) -> Result<(SourceMapping, String)> {
    let mut profile = Profile::default();
    sample.iter().for_each(|json| profile.add(&String::from_utf8_lossy(json)));
    if is_simplyrets(&profile) {
        return Ok((
            SourceMapping::parse(SIMPLYRETS)?,
            "reading a SimplyRETS response".to_string(),
        ));
    }
    let draft = Draft::cautious(&profile);
    Ok((SourceMapping::parse(&draft.to_string())?, draft.summary()))
}

/// Returns the column that states the period of a fee which the model reads without one.
pub(crate) fn fee_period(sample: &[Bytes]) -> Option<Pointer> {
    let mut profile = Profile::default();
    sample.iter().for_each(|json| profile.add(&String::from_utf8_lossy(json)));
    let mut choices = fields::choose(&profile);
    choices.retain(|_, choice| !choice.is_guess);
    costs::add_fee_periods(&profile, &mut choices);
    let period = choices.get(&Field::AssociationFeeFrequency).filter(|choice| choice.is_guess);
    period.map(|choice| choice.column.pointer.clone())
}

fn is_simplyrets(profile: &Profile) -> bool {
    let has = |pointer: &str| profile.columns.iter().any(|one| one.pointer.to_string() == pointer);
    profile.list.0.is_empty()
        && ["/mlsId", "/mls/status", "/address/postalCode"].into_iter().all(has)
}

/// Adds a record, or the records of a page whose wrapper the input parser does not know.
fn add(profile: &mut Profile, json: &str) {
    let decoded = profile.deletes.as_mut().and_then(|deletes| deletes.decode(json));
    let json = decoded.as_deref().unwrap_or(json);
    let opened = profile.deletes.as_mut().map_or(Some(json), |deletes| deletes.open_event(json));
    let Some(json) = opened else { return };
    if profile.records == 0 {
        let mut alone = Profile::default();
        alone.add(json);
        let (_, list) = largest_list(json, WRAPPERS_MAX);
        let mut listed = Profile { list, ..Profile::default() };
        if add_listed(&mut listed, json)
            && fields::choose(&listed).len() > fields::choose(&alone).len()
        {
            profile.list = listed.list;
        }
    }
    if !add_listed(profile, json) {
        profile.add(json);
    }
}

fn add_listed(profile: &mut Profile, json: &str) -> bool {
    let page = (!profile.list.0.is_empty()).then_some(json).and_then(Object::parse);
    let list = page.and_then(|page| page.at(&profile.list.0));
    list.and_then(|list| json::elements(list, |record| profile.add(record))).is_some()
}

/// Returns the size and location of the largest array in an object.
fn largest_list(raw: &str, depth: usize) -> (usize, Pointer) {
    let mut best = (0, Pointer::default());
    json::fields(raw, |name, raw| {
        let (size, mut pointer) = match raw.as_bytes()[0] {
            b'[' => (raw.len(), Pointer::default()),
            b'{' if depth > 1 => largest_list(raw, depth - 1),
            _ => return,
        };
        if size > best.0 {
            pointer.0.insert(0, name.to_string());
            best = (size, pointer);
        }
    });
    best
}
