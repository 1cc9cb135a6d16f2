//! Looks up values in the JSON of a record without copying them.

use std::borrow::Cow;
use std::fmt;

use anyhow::{Context, Result};
use platbook_listing::names::same;
use platbook_listing::{Field, Mapping, json, value};

/// The names on the way to a value. It displays as a JSON pointer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Pointer(pub(crate) Vec<String>);

impl Pointer {
    pub(crate) fn parse(text: &str) -> Result<Pointer> {
        let advice = || format!("{text:?} is not a JSON pointer; write a column as \"/Name\"");
        Mapping::path_of(text).map(Pointer).with_context(advice)
    }

    /// Returns the last name.
    pub(crate) fn name(&self) -> &str {
        self.0.last().map_or("", String::as_str)
    }

    pub(crate) fn parents(&self) -> &[String] {
        &self.0[..self.0.len().saturating_sub(1)]
    }

    /// Returns the field that the listing model reads from the last name, and the name's rank.
    pub(crate) fn builtin(&self) -> Option<(Field, usize)> {
        Field::ALL.iter().find_map(|field| {
            let mut names = [field.name()].into_iter().chain(field.aliases().iter().copied());
            Some((*field, names.position(|name| same(name, self.name()))?))
        })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|name| write!(f, "/{}", name.replace('~', "~0").replace('/', "~1")))
    }
}

/// The names and JSON values of an object.
#[derive(Clone, Default)]
pub(crate) struct Object<'a>(pub(crate) Vec<(String, &'a str)>);

impl<'a> Object<'a> {
    pub(crate) fn parse(raw: &'a str) -> Option<Object<'a>> {
        let mut members = Vec::new();
        json::fields(raw, |name, raw| members.push((name.to_string(), raw)))?;
        Some(Object(members))
    }

    /// Prefers the exact name, but accepts any spelling, because the table parser respells some.
    pub(crate) fn get(&self, wanted: &str) -> Option<&'a str> {
        let exact = self.0.iter().rfind(|(name, _)| name == wanted);
        exact.or_else(|| self.0.iter().find(|(name, _)| same(name, wanted))).map(|(_, raw)| *raw)
    }

    pub(crate) fn at(&self, path: &[String]) -> Option<&'a str> {
        let (first, rest) = path.split_first()?;
        let nested = || rest.iter().try_fold(self.get(first)?, |raw, name| child(raw, name));
        // People write the column `HOA/Month` without escaping its slash.
        nested().or_else(|| self.get(&path.join("/")))
    }
}

fn child<'a>(raw: &'a str, name: &str) -> Option<&'a str> {
    let mut elements = Vec::new();
    match json::elements(raw, |element| elements.push(element)) {
        Some(()) => elements.get(name.parse::<usize>().ok()?).copied(),
        None => Object::parse(raw)?.get(name),
    }
}

/// Returns the text of a value that is neither blank nor a placeholder.
pub(crate) fn text(raw: &str) -> Option<Cow<'_, str>> {
    value::text(raw).ok().flatten()
}

/// Returns a string literal, which is valid in both JSON and TOML.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}
