//! Recognizes display flags by their meaning, under names that the catalog does not list.
//!
//! `words` reduces a name to roles such as "hide" and "address", and `meaning` judges those
//! together with the value. A *clear* flag, such as `ShowAddressToPublic`, is obeyed like one from
//! the catalog. An *unclear* one, such as `Internet`, may be an opt-out or something else. It
//! withholds the whole listing unless its value is harmless in either case.
//!
//! A body's [`IGNORE_FLAGS`] field, or the configuration, names the columns that need no guess.
//! Neither can disable a flag from the catalog.

mod meaning;
mod words;

use self::meaning::{Answer, Name, Polarity};
use super::names::same;
use super::{Field, json, value};

/// The field of a body that lists, as JSON pointers, the columns that are not to be read by their
/// meaning. It is also a key of the configuration's `[fields]`.
pub const IGNORE_FLAGS: &str = "IgnoreFlags";
/// The prefix under which a source mapping keeps an original value that it has translated.
const TRANSLATED: &str = "Source.";
/// The number of enclosing objects and arrays that are searched.
const DEPTH_MAX: usize = 6;
/// A listing with more flags than this is withheld.
const FLAGS_MAX: usize = 128;

/// What a display flag governs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The whole listing.
    Listing,
    /// The street address and the coordinates.
    Address,
    /// Automated valuations.
    Valuation,
    /// All photos.
    Photos,
}

impl Subject {
    /// Returns the standard field, and its value that allows display.
    pub fn permission(self) -> (Field, bool) {
        match self {
            Subject::Listing => (Field::InternetEntireListingDisplayYN, true),
            Subject::Address => (Field::InternetAddressDisplayYN, true),
            Subject::Valuation => (Field::InternetAutomatedValuationDisplayYN, true),
            Subject::Photos => (Field::IDXMustRemovePrimaryPhotoYN, false),
        }
    }

    /// Reads the JSON value of a column whose meaning is known. With `hides`, a true value is an
    /// opt-out. Returns `None` if the value is blank.
    pub fn read(self, raw: &str, hides: bool) -> Option<Verdict> {
        Answer::of(raw).verdict(self, if hides { Polarity::Hides } else { Polarity::Shows })
    }
}

/// What the value of a display flag says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It imposes no restriction.
    Allows,
    /// It forbids display. A flag for the listing may forbid only the address.
    Denies(Subject),
    /// It cannot be interpreted.
    Unreadable,
}

/// A value that was recognized as a display flag by its meaning.
#[derive(Clone, Debug)]
pub struct DisplayFlag<'a> {
    /// Its location, as a JSON pointer.
    pub pointer: String,
    /// Its JSON text.
    pub raw: &'a str,
    /// What it governs, or probably does.
    pub subject: Subject,
    /// Whether a true value is an opt-out.
    pub hides: bool,
    /// What the value says, or probably does.
    pub verdict: Verdict,
    /// Whether the name leaves no doubt.
    pub is_clear: bool,
}

impl DisplayFlag<'_> {
    /// Returns whether it withholds the listing until its meaning is stated.
    pub fn withholds(&self) -> bool {
        !self.is_clear && self.verdict != Verdict::Allows
    }
}

/// The names on the way to a value, innermost first.
struct Path<'p> {
    name: &'p str,
    parent: Option<&'p Path<'p>>,
    depth: usize,
}

impl<'p> Path<'p> {
    fn join(&'p self, name: &'p str) -> Path<'p> {
        Path { name, parent: Some(self), depth: self.depth + 1 }
    }

    fn pointer(&self) -> String {
        let parent = self.parent.map(Path::pointer).unwrap_or_default();
        format!("{parent}/{}", self.name.replace('~', "~0").replace('/', "~1"))
    }
}

/// Collects the flags of one body.
#[derive(Clone, Debug, Default)]
pub(super) struct Flags<'a> {
    pub(super) found: Vec<DisplayFlag<'a>>,
    /// The JSON of each [`IGNORE_FLAGS`] field.
    ignored: Vec<&'a str>,
}

impl<'a> Flags<'a> {
    /// Examines a top-level field. `known` holds the values in it that the catalog has read as
    /// permissions, in the order of the body.
    pub(super) fn add(&mut self, name: &str, raw: &'a str, known: &[(Field, &'a str)]) {
        if name == IGNORE_FLAGS {
            self.ignored.push(raw);
        } else if raw != "null" && !name.starts_with(TRANSLATED) {
            let path = Path { name, parent: None, depth: 0 };
            self.visit(&path, Name::default().member(name), raw, known);
        }
    }

    fn visit(&mut self, path: &Path<'_>, name: Name, raw: &'a str, known: &[(Field, &'a str)]) {
        let is_known = known.binary_search_by_key(&raw.as_ptr(), |(_, raw)| raw.as_ptr()).is_ok();
        if is_known || path.depth > DEPTH_MAX || self.found.len() > FLAGS_MAX {
            return;
        }
        if raw.starts_with('{') {
            if name.may_hold_flags() {
                json::fields(raw, |member, raw| {
                    self.visit(&path.join(member), name.member(member), raw, known);
                });
            }
        } else if raw.starts_with('[') && name.is_group() && raw.contains('{') {
            let mut index = 0_usize;
            json::elements(raw, |raw| {
                self.visit(&path.join(&index.to_string()), name, raw, known);
                index += 1;
            });
        } else if let Some(meaning) = name.meaning(raw) {
            self.found.push(DisplayFlag {
                pointer: path.pointer(),
                raw,
                subject: meaning.subject,
                hides: meaning.polarity == Polarity::Hides,
                verdict: meaning.verdict,
                is_clear: meaning.is_clear,
            });
        }
    }

    /// Removes the flags that the body or the configuration says to ignore.
    pub(super) fn finish(&mut self, configured: &[String]) {
        // The search has stopped early, so it may have missed an opt-out.
        let mut excess = self.found.split_off(self.found.len().min(FLAGS_MAX));
        for flag in &mut excess {
            flag.is_clear = false;
            flag.verdict = Verdict::Unreadable;
        }
        let mut ignore = |pointer: &str| self.found.retain(|flag| !is_at(flag, pointer));
        configured.iter().for_each(|pointer| ignore(pointer));
        for raw in &self.ignored {
            // An entry that is not text ignores nothing.
            let _skipped = value::list(raw, &mut ignore);
        }
        self.found.append(&mut excess);
    }
}

/// Returns whether [`Flags::add`] can have an effect for a field of this name that holds no object.
pub(super) fn may_be_flag(name: &str) -> bool {
    name == IGNORE_FLAGS || Name::default().member(name).may_be_flag()
}

fn is_at(flag: &DisplayFlag<'_>, pointer: &str) -> bool {
    // People write the column `Web Y/N` without escaping its slash.
    same(&flag.pointer, pointer)
        || flag.pointer.contains("~1") && same(&flag.pointer.replace("~1", "/"), pointer)
}
