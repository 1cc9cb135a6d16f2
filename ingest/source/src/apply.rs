//! Applies a mapping to one record. This module performs no I/O.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use platbook_input::{BadRecord, RecordCode};
use platbook_listing::names::{is_any, same};
use platbook_listing::{Field, Kind, Record};
use platbook_parser::operation::{Marker, Operation};
use platbook_parser::unavailable::is_unavailable;

use crate::convert::{Rule, alone};
use crate::events::{Request, is_display_flag, unknown_operation};
use crate::fragments::is_restricted;
use crate::key::Key;
use crate::mapping::{STATED_RENT, STATUS_FIELDS, SourceMapping};
use crate::object::{Object, Pointer, quoted, text};
use crate::position::Position;

/// The prefix of an original field whose standard name has received another value.
pub(crate) const DISPLACED: &str = "Source.";
/// The fields that the store reads only under one name, unlike the listing model.
const PLACEMENT: [Field; 3] =
    [Field::PostalCode, Field::StateOrProvince, Field::ModificationTimestamp];
/// The field that marks a ZIP which was derived from the coordinates.
const NEAREST_ZIP: &str = "PostalCodeEstimatedYN";
/// How Spark writes a value that the caller may not see.
const MASKED: &str = "\"********\"";

pub(crate) fn invalid(detail: String) -> BadRecord {
    BadRecord { code: RecordCode::BadField, detail }
}

/// Returns the name under which the cluster reads the ID.
pub(crate) fn id_name() -> String {
    let pointer = Pointer::parse(&platbook_listing::mapping().keys().id);
    pointer.expect("the configuration has valid pointers").name().to_string()
}

/// Returns the name under which the cluster reads a field.
fn name_of(field: Field) -> &'static str {
    match platbook_listing::mapping().location(field) {
        Some([name]) => name,
        _ => field.name(),
    }
}

pub(crate) fn interpret<'a>(object: &Object<'a>) -> Record<'a> {
    Record::from_fields(
        platbook_listing::mapping(),
        object.0.iter().map(|(name, raw)| (name, *raw)),
    )
}

/// A record of the source.
pub(crate) struct View<'a> {
    pub(crate) top: Object<'a>,
    pub(crate) root: Option<Object<'a>>,
    /// What the listing model reads without the mapping.
    pub(crate) native: Record<'a>,
}

impl<'a> View<'a> {
    pub(crate) fn new(top: Object<'a>, root: &Pointer) -> View<'a> {
        let root = top.at(&root.0).and_then(Object::parse);
        View { native: interpret(root.as_ref().unwrap_or(&top)), top, root }
    }

    /// Looks below the root first, and then at the top of the record.
    pub(crate) fn at(&self, path: &[String]) -> Option<&'a str> {
        self.root.as_ref().and_then(|root| root.at(path)).or_else(|| self.top.at(path))
    }

    /// Returns the JSON from which a rule computes its field.
    pub(crate) fn input(&self, field: Field, rule: &Rule) -> Option<Cow<'a, str>> {
        match &rule.parts[..] {
            [] if rule.constant.is_some() && rule.values.is_empty() => None,
            [] if field == Field::StandardStatus => {
                STATUS_FIELDS.into_iter().find_map(|field| self.native.raw(field)).map(Cow::from)
            }
            [] => self.native.raw(field).or_else(|| self.permission(field)).map(Cow::from),
            [only] => self.at(&only.0).map(Cow::from),
            parts => {
                let texts: Vec<_> =
                    parts.iter().filter_map(|part| text(self.at(&part.0)?)).collect();
                Some(quoted(&texts.join(" ")).into())
            }
        }
    }

    fn permission(&self, wanted: Field) -> Option<&'a str> {
        self.native.permissions().iter().find(|(field, _)| *field == wanted).map(|(_, raw)| *raw)
    }
}

/// The fields of the result, in order.
struct Output<'a>(Vec<(String, Cow<'a, str>)>);

impl<'a> Output<'a> {
    fn of(object: &Object<'a>) -> Output<'a> {
        Output(object.0.iter().map(|(name, raw)| (name.clone(), Cow::from(*raw))).collect())
    }

    /// Sets a field. An original field of that name keeps its value under another one.
    fn set(&mut self, name: &str, json: String) {
        if self.0.iter().rfind(|(known, _)| known == name).is_some_and(|(_, old)| *old == json) {
            return;
        }
        self.displace(|known, _| known == name);
        self.0.push((name.to_string(), json.into()));
    }

    fn displace(&mut self, is_displaced: impl Fn(&str, &str) -> bool) {
        for (name, _) in self.0.iter_mut().filter(|(name, raw)| is_displaced(name, raw)) {
            name.insert_str(0, DISPLACED);
        }
    }

    /// Adds a display permission beside any other of its name. The model honours them all.
    fn restrict(&mut self, field: Field, json: &str) {
        let mut others = self.0.iter().filter(|(name, _)| name.ends_with(field.name()));
        let name = match others.clone().count() {
            0 => field.name().to_string(),
            _ if others.any(|(name, old)| name == field.name() && old == json) => return,
            count => format!("P{count}_{}", field.name()),
        };
        self.0.push((name, json.to_string().into()));
    }

    /// Empties the fields whose values a change stream has left out, and names the first.
    fn clear_unavailable(&mut self) -> Option<String> {
        let mut first = None;
        for (name, json) in &mut self.0 {
            if is_unavailable(json) {
                first.get_or_insert_with(|| name.clone());
                *json = "null".into();
            }
        }
        first
    }

    fn finish(self) -> String {
        let fields: Vec<_> =
            self.0.iter().map(|(name, json)| format!("{}:{json}", quoted(name))).collect();
        format!("{{{}}}", fields.join(","))
    }
}

impl SourceMapping {
    /// Adds the standard fields to a listing, or to the listing in a queue message.
    ///
    /// # Errors
    ///
    /// Fails if the record has no usable ID, lacks a required field, names an unknown operation, or
    /// has a date that contradicts its format.
    pub fn apply(&self, record: Bytes) -> Result<Bytes, BadRecord> {
        self.apply_as(record, None)
    }

    /// Like [`SourceMapping::apply`], with the ID to use if the source has no key.
    pub(crate) fn apply_as(
        &self,
        record: Bytes,
        row_id: Option<String>,
    ) -> Result<Bytes, BadRecord> {
        let record = self.events.decoded(record);
        // The message parser describes invalid JSON better.
        let Some(top) = std::str::from_utf8(&record).ok().and_then(Object::parse) else {
            return Ok(record);
        };
        let op = top.get("op").and_then(text);
        let is_bare_delete =
            top.0.iter().all(|(name, _)| ["id", "sent", "sequence"].contains(&&**name));
        let (name, json) = match (op.as_deref(), top.get("listing").and_then(Object::parse)) {
            (Some("upsert"), Some(listing)) => ("listing", self.listing(listing, row_id)?),
            _ if self.events.payload(&top).is_some() => return self.event(top, row_id),
            (Some("delete"), _) => ("id", quoted(&self.deleted_id(&top)?)),
            _ if is_bare_delete => ("id", quoted(&self.deleted_id(&top)?)),
            _ => return self.event(top, row_id),
        };
        let mut message = Output::of(&top);
        message.0.retain(|(known, _)| known != name);
        message.set(name, json);
        Ok(message.finish().into())
    }

    /// Translates a message in the source's own form.
    fn event(&self, top: Object<'_>, row_id: Option<String>) -> Result<Bytes, BadRecord> {
        let payload = self.events.payload(&top);
        let (wrapper, mut record) = match payload.as_deref().and_then(Object::parse) {
            Some(record) => (top, record),
            None => (Object::default(), top),
        };
        let root = record.at(&self.root.0).and_then(Object::parse).unwrap_or_default();
        let opts_out = || {
            let mapped = self.listing(record.clone(), row_id.clone());
            mapped.is_ok_and(|json| is_restricted(json.as_bytes()))
        };
        let holder = self.events.holder(&wrapper);
        let request = match self.events.request(&[&wrapper, &holder, &record, &root]) {
            // An opt-out often comes as an update of one field, and must take effect.
            Err(one) | Ok(Request::Unstated(Some(one)))
                if one.operation == Operation::Patch && opts_out() =>
            {
                Request::Upsert
            }
            request => request.map_err(|marker| unknown_operation(&marker))?,
        };
        let is_wrapped = !wrapper.0.is_empty() || !root.0.is_empty();
        let has_bare_key = is_wrapped && {
            let inner = if root.0.is_empty() { &record } else { &root };
            self.has_only_keys(&View::new(inner.clone(), &Pointer::default())) == Some(false)
        };
        let is_stated = matches!(request, Request::Upsert);
        let mut apparent = None;
        match request {
            Request::Delete => return self.delete(&record),
            // An event that only announces a change looks the same, apart from its name.
            Request::Unstated(Some(marker)) if has_bare_key => {
                let is_delete = marker.operation == Operation::Delete;
                return if is_delete {
                    self.delete(&record)
                } else {
                    Err(unknown_operation(&marker))
                };
            }
            // The parser judges the markers of a record that is not wrapped.
            Request::Unstated(Some(marker))
                if is_wrapped && marker.operation != Operation::Other =>
            {
                return Err(unknown_operation(&marker));
            }
            Request::Unstated(marker) => {
                apparent = marker.filter(|one| one.operation != Operation::Other)
            }
            Request::Upsert => {
                let is_marker = |(name, raw): &(String, &str)| {
                    name == "op"
                        || Marker::of(name, raw)
                            .is_some_and(|one| one.operation != Operation::Other)
                };
                // The parser would reject these names.
                for (name, _) in record.0.iter_mut().filter(|member| is_marker(member)) {
                    name.insert_str(0, DISPLACED);
                }
            }
        }
        if has_bare_key && (is_stated || !wrapper.0.is_empty()) {
            let detail = "the event has only a key; if it is a delete, mark it under `deletes`";
            return Err(BadRecord { code: RecordCode::NoListing, detail: detail.to_string() });
        }
        let is_kept = |member: &(String, &str)| {
            let mut columns = self.flag_columns().filter_map(|column| column.0.first());
            is_display_flag(member) || columns.any(|column| same(column, &member.0))
        };
        record.0.extend(wrapper.0.into_iter().filter(is_kept));
        // A delete lacks the required fields too, but its marker is the cause.
        let explain = |bad| apparent.as_ref().map_or(bad, unknown_operation);
        self.listing(record, row_id).map(Bytes::from).map_err(explain)
    }

    fn delete(&self, record: &Object<'_>) -> Result<Bytes, BadRecord> {
        Ok(format!(r#"{{"op":"delete","id":{}}}"#, quoted(&self.deleted_id(record)?)).into())
    }

    fn deleted_id(&self, message: &Object<'_>) -> Result<String, BadRecord> {
        let view = View::new(message.clone(), &self.root);
        let by_key = self.id(&view, &self.values(&view)?, None);
        // Next to a root, `id` may be that of the event.
        let stated = view.root.as_ref().unwrap_or(message).get("id").and_then(text);
        // One value cannot stand for the parts of a composite key.
        let stated = stated.filter(|_| self.key.as_ref().is_none_or(|key| !key.is_composite));
        by_key.or_else(|error| stated.map(|id| format!("{}{id}", self.id_prefix)).ok_or(error))
    }

    fn listing(&self, top: Object<'_>, row_id: Option<String>) -> Result<String, BadRecord> {
        let view = View::new(top, &self.root);
        let mut values = self.values(&view)?;
        let id = quoted(&self.id(&view, &values, row_id)?);
        let nearest_zip = self.nearest_zip(&view, &values);
        values.extend(nearest_zip.map(|zip| (Field::PostalCode, quoted(zip))));
        let has_price = values.keys().any(|field| field.kind() == Kind::Money)
            || view.native.summary().price.is_some();
        if !has_price && let Some(has_more) = self.has_only_keys(&view) {
            // Adding constants to a key would turn a delete into an empty listing. The second
            // field preserves the parser's distinction between a delete and a stub.
            let more = if has_more { r#","@stub":true"# } else { "" };
            return Ok(format!("{{{}:{id}{more}}}", quoted(&id_name())));
        }
        let display = self.display(&view, &values);
        let mut output = Output::of(&view.top);
        output.set(&id_name(), id);
        if nearest_zip.is_some() {
            output.set(NEAREST_ZIP, true.to_string());
        }
        if let Some(rule) = &self.stated_rent {
            // It is converted like any other amount, and only dates can fail.
            let amount = Field::LeaseAmount;
            let json = rule.convert(amount, view.input(amount, rule).as_deref(), self.decimal);
            json.into_iter().flatten().for_each(|json| output.set(STATED_RENT, json));
        }
        for (field, json) in values {
            if field.kind() != Kind::Permission {
                output.set(name_of(field), json);
                continue;
            }
            // A flag that the model cannot read would hide the listing despite its translation.
            let input = view.input(field, &self.rules[&field]);
            let input = input.filter(|_| crate::convert::is_readable(field, &json));
            if let Some(input) = input.filter(|raw| !crate::convert::is_readable(field, raw)) {
                output.displace(|_, raw| std::ptr::eq(raw, &*input));
            }
            output.restrict(field, &json);
        }
        for (field, raw) in self.nested_permissions(&view) {
            output.restrict(field, raw);
        }
        display.permissions.iter().for_each(|(field, json)| output.restrict(*field, json));
        output.0.extend(display.fields.into_iter().map(|(name, json)| (name, json.into())));
        let unavailable = output.clear_unavailable();
        let mapped = output.finish();
        if let Some(name) = unavailable
            .filter(|_| !is_restricted(mapped.as_bytes()) && !self.ends_offer(&view, &mapped))
        {
            let detail = format!(
                "{name:.60} is Debezium's placeholder for a value that has not changed; set \
                 REPLICA IDENTITY FULL on the source's table"
            );
            return Err(BadRecord { code: RecordCode::PartialRecord, detail });
        }
        self.check_required(&view, &mapped).map(|()| mapped)
    }

    /// Returns the JSON of every standard field to add.
    fn values(&self, view: &View<'_>) -> Result<BTreeMap<Field, String>, BadRecord> {
        let mut values = BTreeMap::new();
        let plain = Rule::default();
        for &field in Field::ALL {
            let native = view.native.raw(field).filter(|raw| *raw != MASKED);
            let needs_separator = self.decimal.is_some()
                && matches!(field.kind(), Kind::Money | Kind::Area | Kind::Count);
            let is_copied = native.is_some()
                && (view.root.is_some() || needs_separator || PLACEMENT.contains(&field));
            let Some(rule) = self.rules.get(&field).or(is_copied.then_some(&plain)) else {
                continue;
            };
            let json = rule.convert(field, view.input(field, rule).as_deref(), self.decimal);
            let json = json.map_err(|detail| invalid(format!("{}: {detail}", field.name())))?;
            values.extend(json.map(|json| (field, json)));
        }
        // The model falls back on a local status, which must not overrule a mapped unknown one.
        let status = Field::StandardStatus;
        let mapped = values.get(&status).filter(|_| self.rules.contains_key(&status));
        if mapped.is_some_and(|json| alone(status, json).status().is_none()) {
            let is_offer = |field: &Field| {
                let listing = view.native.raw(*field).map(|raw| alone(*field, raw));
                listing.is_some_and(|listing| listing.is_offer() && listing.is_public())
            };
            let local = [Field::Status, Field::MlsStatus].into_iter().filter(is_offer);
            values.extend(local.map(|field| (field, quoted("N/A"))));
        }
        for (field, column) in &self.overruled {
            let is_read =
                view.native.raw(*field).is_some_and(|raw| view.at(&column.0) == Some(raw));
            if is_read
                && self
                    .rules
                    .get(field)
                    .is_none_or(|rule| rule.parts.is_empty() && rule.constant.is_none())
            {
                // The standard name outranks the column's own, but only with a value.
                values.insert(*field, quoted("N/A"));
            }
        }
        self.apply_periods(view, &mut values);
        Ok(values)
    }

    /// Returns the ZIP to give a record that has coordinates and no postal code.
    fn nearest_zip(
        &self,
        view: &View<'_>,
        values: &BTreeMap<Field, String>,
    ) -> Option<&'static str> {
        let raw = |field| values.get(&field).map(String::as_str).or(view.native.raw(field));
        if !self.has_nearest_zip || raw(Field::PostalCode).and_then(text).is_some() {
            return None;
        }
        let degrees = |field| alone(field, raw(field)?).number(field);
        Position { latitude: degrees(Field::Latitude)?, longitude: degrees(Field::Longitude)? }
            .nearest_zip()
    }

    fn id(
        &self,
        view: &View<'_>,
        values: &BTreeMap<Field, String>,
        row_id: Option<String>,
    ) -> Result<String, BadRecord> {
        let text_of = |part: &Pointer| {
            let raw = view.at(&part.0)?;
            // A spreadsheet may rewrite a date or a price, which must not change the ID.
            let normalized = self.rules.iter().find_map(|(field, rule)| {
                let json =
                    values.get(field).filter(|_| rule.parts == std::slice::from_ref(part))?;
                match field.kind() {
                    Kind::Date => {
                        Some(alone(*field, json).date(*field)?.to_string().replace('-', ""))
                    }
                    Kind::Money => Some(alone(*field, json).money(*field)?.to_string()),
                    _ => None,
                }
            });
            normalized.or_else(|| text(raw).map(Cow::into_owned))
        };
        let id = match (&self.key, row_id) {
            (Some(key), _) => {
                let is_blank = || key.parts.iter().all(|part| text_of(part).is_none());
                self.fallback_key.as_ref().filter(|_| is_blank()).unwrap_or(key).build(text_of)?
            }
            (None, Some(id)) => id,
            (None, None) => {
                Key { parts: vec![Pointer(vec![id_name()])], is_composite: false }.build(text_of)?
            }
        };
        Ok(format!("{}{id}", self.id_prefix))
    }

    /// Returns `None` if a record describes a listing. Otherwise, returns whether it has anything
    /// besides its key, such as a time or empty fields.
    fn has_only_keys(&self, view: &View<'_>) -> Option<bool> {
        let parts = self.key.iter().flat_map(|key| &key.parts);
        let keys: Vec<_> =
            parts.map(|part| view.at(&part.0)).chain([view.at(&[id_name()])]).collect();
        let modified =
            self.rules.get(&Field::ModificationTimestamp).and_then(|rule| rule.parts.first());
        let mut has_more = false;
        let mut open = vec![view.top.clone()];
        // A key is nested a few levels at most, and deep input must not take quadratic time.
        for _ in 0..8 {
            let Some(object) = open.pop() else { return Some(has_more) };
            for (name, raw) in object.0 {
                let is_empty = raw == "null"
                    || name.starts_with('@')
                    || platbook_parser::bookkeeping::is_bookkeeping(&name, raw)
                    || is_any(&name, "ModificationTimestamp|ListingKeyNumeric|ListingId|id")
                    || modified.is_some_and(|modified| same(modified.name(), &name));
                if keys.iter().flatten().any(|key| std::ptr::eq(*key, raw))
                    || is_any(&name, "sent|sequence")
                {
                    continue;
                } else if is_empty {
                    has_more = true;
                } else {
                    open.push(Object::parse(raw)?);
                }
            }
        }
        None
    }

    /// Returns the display permissions in the nested objects that supply fields.
    fn nested_permissions<'a>(&self, view: &View<'a>) -> BTreeSet<(Field, &'a str)> {
        let parts = || self.rules.values().chain(&self.stated_rent).flat_map(|rule| &rule.parts);
        let parents: BTreeSet<_> =
            parts().flat_map(|part| (1..part.0.len()).map(|end| &part.0[..end])).collect();
        let objects = parents.into_iter().filter_map(|path| Object::parse(view.at(path)?));
        let found = objects
            .chain(view.root.clone())
            .flat_map(|object| interpret(&object).permissions().to_vec());
        let is_translated = |field: Field, raw: &str| {
            let input = self.rules.get(&field).and_then(|rule| view.input(field, rule));
            input.is_some_and(|input| std::ptr::eq(raw, &*input))
                && !crate::convert::is_readable(field, raw)
        };
        let mut permissions = BTreeSet::new();
        for (field, raw) in found.filter(|(field, raw)| !is_translated(*field, raw)) {
            // So many distinct values are not flags. One unreadable value hides the listing.
            if permissions.len() == Field::ALL.len() {
                return [(Field::InternetEntireListingDisplayYN, "\"unknown\"")].into();
            }
            permissions.insert((field, raw));
        }
        permissions
    }
}
