//! Collects the interpreted fields of one listing and parses them by type.

use std::borrow::Cow;

use super::absence::{ABSENT_SINCE, is_absent};
use super::derived::Class;
use super::display::{DisplayFlag, Flags};
use super::layout::Layout;
use super::mapping::{Node, rank};
use super::value::{self, Reading, Unreadable};
use super::{Date, Field, Frequency, Kind, Mapping, TimeMs, date, json, number};

const FIELDS: usize = Field::ALL.len();

/// The interpreted fields of a listing, borrowed from its JSON.
///
/// Accessors return `None` for a value that is absent, a placeholder or unreadable.
/// [`Record::is_unreadable`] identifies the last case.
#[derive(Clone, Debug)]
pub struct Record<'a> {
    values: [Option<&'a str>; FIELDS],
    ranks: [u8; FIELDS],
    permissions: Vec<(Field, &'a str)>,
    flags: Flags<'a>,
    is_portal_export: bool,
    pub(super) is_marked_absent: bool,
    pub(super) class: Class,
}

impl Default for Record<'_> {
    fn default() -> Self {
        Record {
            values: [None; FIELDS],
            ranks: [u8::MAX; FIELDS],
            permissions: Vec::new(),
            flags: Flags::default(),
            is_portal_export: false,
            is_marked_absent: false,
            class: Class::default(),
        }
    }
}

impl<'a> Record<'a> {
    /// Reads a stored body in one pass. Returns `None` if it is not a JSON object.
    pub fn read(mapping: &Mapping, body: &'a [u8]) -> Option<Record<'a>> {
        Record::read_with(mapping, body, &mut |_, _| {})
    }

    /// Like [`Record::read`], but also visits the name and JSON of every top-level field.
    pub fn read_with(
        mapping: &Mapping,
        body: &'a [u8],
        visit: &mut dyn FnMut(&str, &'a str),
    ) -> Option<Record<'a>> {
        let mut record = Record::default();
        let body = simdutf8::basic::from_utf8(body).ok()?;
        Layout::with(&mapping.root, |layout| {
            json::fields(body, |name, raw| {
                visit(name, raw);
                record.add_next(mapping, layout, name, raw);
            })
        })?;
        record.finish(mapping);
        Some(record)
    }

    /// Builds a record from the names and JSON values of a body that has already been scanned.
    pub fn from_fields(
        mapping: &Mapping,
        fields: impl IntoIterator<Item = (impl AsRef<str>, &'a str)>,
    ) -> Record<'a> {
        let mut record = Record::default();
        for (name, raw) in fields {
            record.add(mapping, name.as_ref(), raw);
        }
        record.finish(mapping);
        record
    }

    /// Like [`Record::from_fields`], but faster if the thread reads many similar listings with the
    /// same mapping.
    pub(crate) fn from_feed<'n>(
        mapping: &Mapping,
        fields: impl Iterator<Item = (&'n str, &'a str)>,
    ) -> Record<'a> {
        let mut record = Record::default();
        Layout::with(&mapping.root, |layout| {
            for (name, raw) in fields {
                record.add_next(mapping, layout, name, raw);
            }
        });
        record.finish(mapping);
        record
    }

    /// Adds a top-level field.
    fn add(&mut self, mapping: &Mapping, name: &str, raw: &'a str) {
        self.is_marked_absent |= name == ABSENT_SINCE;
        self.add_as(mapping, mapping.root.children.get(name), name, raw);
    }

    /// Adds a top-level field, whose name `layout` has usually predicted.
    #[inline]
    fn add_next(&mut self, mapping: &Mapping, layout: &mut Layout, name: &str, raw: &'a str) {
        self.is_marked_absent |= name == ABSENT_SINCE;
        let class = layout.classify(name);
        if !class.is_ignored || matches!(raw.as_bytes(), [b'{' | b'[', ..]) {
            let node = class.place.map(|place| mapping.root.children.at(place));
            self.add_as(mapping, node, name, raw);
        }
    }

    /// Adds a top-level field whose name has been looked up.
    fn add_as(&mut self, mapping: &Mapping, node: Option<&Node>, name: &str, raw: &'a str) {
        let earlier = self.permissions.len();
        match node {
            Some(node) => self.insert_known(node, name, raw),
            None => self.insert_prefixed(&mapping.root, name, raw),
        }
        // A name from the catalog has its own meaning, but an object may still contain flags.
        let is_configured = |node: &Node| node.targets.iter().any(|one| one.1 == rank::CONFIGURED);
        if node.is_none_or(|node| node.targets.is_empty() || is_configured(node))
            || raw.starts_with('{')
        {
            self.flags.add(name, raw, &self.permissions[earlier..]);
        }
    }

    fn insert(&mut self, parent: &Node, name: &str, raw: &'a str) {
        match parent.children.get(name) {
            Some(node) => self.insert_known(node, name, raw),
            None => self.insert_prefixed(parent, name, raw),
        }
    }

    fn insert_known(&mut self, node: &Node, name: &str, raw: &'a str) {
        self.is_portal_export |= node.is_portal_marker;
        if raw == "null" || raw == "\"\"" {
            return;
        }
        for &(field, mut rank) in &node.targets {
            if rank == rank::STANDARD && name != field.name() {
                rank = rank::RESPELLED;
            }
            // An object under a generic name such as `address` has some other meaning.
            let is_unrelated = rank >= rank::ALIAS && raw.starts_with('{');
            if field.kind() == Kind::Permission {
                self.permissions.push((field, raw));
            } else if rank <= self.ranks[field as usize] && !is_unrelated {
                self.values[field as usize] = Some(raw);
                self.ranks[field as usize] = rank;
            }
        }
        if !node.children.is_empty() {
            json::fields(raw, |name, raw| self.insert(node, name, raw));
            let mut index = 0_usize;
            json::elements(raw, |raw| {
                self.insert(node, &index.to_string(), raw);
                index += 1;
            });
        }
    }

    /// Recognizes a permission with a provider prefix (`ACT_IDXOptInYN`) or from a flattened object
    /// (`permissions.displayPublic`).
    fn insert_prefixed(&mut self, parent: &Node, name: &str, raw: &'a str) {
        let Some(node) = parent.prefixed(name) else { return };
        let permissions = node.targets.iter().filter(|(field, _)| field.kind() == Kind::Permission);
        self.permissions.extend(permissions.map(|(field, _)| (*field, raw)));
    }

    fn finish(&mut self, mapping: &Mapping) {
        self.flags.finish(&mapping.ignored_flags);
        if !self.is_portal_export {
            for (value, rank) in self.values.iter_mut().zip(&self.ranks) {
                if *rank >= rank::PORTAL {
                    *value = None;
                }
            }
        }
        self.class = Class::of(self);
        // On a listing that has not closed, a portal's sale columns describe an earlier sale.
        if self.is_portal_export && !self.is_closed() {
            self.remove(Field::ClosePrice);
            self.remove(Field::CloseDate);
        }
    }

    /// Discards a field. The status, property type and permissions are not affected.
    pub fn remove(&mut self, field: Field) {
        self.values[field as usize] = None;
    }

    /// Returns the JSON text of a field other than a permission.
    #[inline]
    pub fn raw(&self, field: Field) -> Option<&'a str> {
        self.values[field as usize]
    }

    /// Returns the JSON text of every display permission, including repeated ones.
    pub fn permissions(&self) -> &[(Field, &'a str)] {
        &self.permissions
    }

    /// Returns the display flags that the catalog does not list, except ignored ones.
    pub fn display_flags(&self) -> &[DisplayFlag<'a>] {
        &self.flags.found
    }

    /// Returns a field as trimmed text.
    pub fn text(&self, field: Field) -> Option<Cow<'a, str>> {
        let raw = self.raw(field)?;
        let text = value::text(raw).ok()??;
        // In prose, enclosing quotes are the author's own.
        if field == Field::PublicRemarks && raw.starts_with(r#""\""#) {
            return Some(json::string(raw)?.trim().to_string().into());
        }
        Some(text)
    }

    /// Returns a boolean field.
    pub fn flag(&self, field: Field) -> Option<bool> {
        value::boolean(self.raw(field)?).ok()?
    }

    /// Returns a numeric field. Every area, including `LotSizeAcres`, is in square feet.
    pub fn number(&self, field: Field) -> Option<f64> {
        self.parse(field, |text| self.parse_number(field, text)).ok()?
    }

    /// Returns a price or fee, truncated to whole currency units.
    pub fn money(&self, field: Field) -> Option<u64> {
        self.number(field).map(|amount| amount as u64).filter(|amount| *amount > 0)
    }

    /// Returns the period in the value of an amount, such as `$1200/yr`.
    pub fn stated_period(&self, field: Field) -> Option<Frequency> {
        number::period(&self.text(field)?)
    }

    /// Returns the calendar date of a field as written, without converting between time zones.
    pub fn date(&self, field: Field) -> Option<Date> {
        self.parse(field, date::date).ok()?
    }

    /// Returns a field as an instant. A value without an offset is read as UTC.
    pub fn time(&self, field: Field) -> Option<TimeMs> {
        self.parse(field, date::time).ok()?
    }

    /// Visits the enumeration values of a field as words, omitting those such as `None`.
    pub fn for_each_word(&self, field: Field, mut visit: impl FnMut(&str)) {
        let Some(raw) = self.raw(field) else { return };
        // `is_unreadable` reports the entries that are skipped here.
        let _skipped = value::list(raw, |entry| {
            if !value::is_negative(entry) {
                visit(&value::words(entry));
            }
        });
    }

    /// Collects the values of [`Record::for_each_word`].
    pub fn words(&self, field: Field) -> Vec<String> {
        let mut words = Vec::new();
        self.for_each_word(field, |word| words.push(word.to_string()));
        words
    }

    /// Returns whether a field has a value that cannot be interpreted.
    pub fn is_unreadable(&self, field: Field) -> bool {
        let Some(raw) = self.raw(field) else { return false };
        // Up to four digits are always a valid count or amount, so they need no second parse.
        let is_small = raw.len() <= 4 && raw.bytes().all(|byte| byte.is_ascii_digit());
        if is_small && matches!(field.kind(), Kind::Count | Kind::Money) {
            return false;
        }
        let is_unknown = match field {
            Field::StandardStatus | Field::MlsStatus | Field::Status => {
                self.status().is_none() && !is_absent(self)
            }
            Field::PropertyType => self.property_type().is_none(),
            _ => false,
        };
        let rejects = |accepts: &dyn Fn(&str) -> bool| {
            value::text(raw).map_or(true, |text| text.is_some_and(|text| !accepts(&text)))
        };
        match field.kind() {
            _ if is_unknown => rejects(&|_| false),
            Kind::Text | Kind::Lookup => !raw.starts_with('"') && value::text(raw).is_err(),
            Kind::Lookups => raw.contains('{') && value::list(raw, |_| {}).is_err(),
            Kind::Flag => value::boolean(raw).is_err() && rejects(&|_| false),
            Kind::Unit => rejects(&|text| number::unit(text).is_ok()),
            Kind::Frequency => rejects(&|text| Frequency::parse(text).is_some()),
            Kind::Date => rejects(&|text| date::date(text).is_ok()),
            Kind::Time => rejects(&|text| date::time(text).is_ok()),
            Kind::Media | Kind::Permission => !raw.starts_with(['[', '{', '"']),
            Kind::Money | Kind::Count | Kind::Area | Kind::Year | Kind::Degrees => {
                rejects(&|text| self.parse_number(field, text).is_ok())
            }
        }
    }

    fn parse<T>(&self, field: Field, parse: impl FnOnce(&str) -> Reading<T>) -> Reading<T> {
        let Some(raw) = self.raw(field) else { return Ok(None) };
        value::text(raw)?.map_or(Ok(None), |text| parse(&text))
    }

    fn parse_number(&self, field: Field, text: &str) -> Reading<f64> {
        match field.kind() {
            Kind::Money => {
                let amount = number::money(text, self.raw(field) == Some(text))?;
                amount.map(|amount| number::restated(field, amount, text)).transpose()
            }
            Kind::Area => number::area(text, self.unit_of(field)),
            Kind::Year => number::year(text),
            Kind::Degrees if field == Field::Latitude => number::degrees(text, 90.0),
            Kind::Degrees => number::degrees(text, 180.0),
            _ if field == Field::BathroomsTotalDecimal => number::baths(text),
            _ => number::count(text),
        }
    }

    /// Returns the size of an area's unit in square feet.
    fn unit_of(&self, area: Field) -> Result<f64, Unreadable> {
        let (field, default) = match area {
            Field::LivingArea => (Field::LivingAreaUnits, Ok(1.0)),
            Field::AboveGradeFinishedArea => (Field::AboveGradeFinishedAreaUnits, Ok(1.0)),
            Field::BelowGradeFinishedArea => (Field::BelowGradeFinishedAreaUnits, Ok(1.0)),
            Field::BuildingAreaTotal => (Field::BuildingAreaUnits, Ok(1.0)),
            // Acres and square feet are both common, so there is no safe default.
            Field::LotSizeArea => (Field::LotSizeUnits, Err(Unreadable)),
            Field::LotSizeAcres => return Ok(number::SQUARE_FEET_PER_ACRE),
            _ => return Ok(1.0),
        };
        self.text(field).map_or(default, |name| number::unit(&name))
    }
}
