//! Holds back the records that lack a `required` field, unless they must take effect.

use platbook_input::{BadRecord, RecordCode};
use platbook_listing::price::has_ended;
use platbook_listing::{Field, Kind, Visibility};

use crate::SourceMapping;
use crate::apply::View;
use crate::events::is_display_flag;
use crate::object::{Pointer, text};

/// Returns whether a record hides its listing or its address. Holding it back would publish them.
pub(crate) fn is_restricted(json: &[u8]) -> bool {
    platbook_listing::read(json).visibility() != Visibility::Public
}

impl SourceMapping {
    /// Returns whether a record itself, rather than a constant, says that its offer has ended.
    /// `mapped` is its translation.
    pub(crate) fn ends_offer(&self, view: &View<'_>, mapped: &str) -> bool {
        let field = Field::StandardStatus;
        let is_stated = match self.rules.get(&field) {
            Some(rule) => view.input(field, rule).is_some_and(|raw| text(&raw).is_some()),
            None => view.native.stated_status().is_some(),
        };
        is_stated && has_ended(&platbook_listing::read(mapped.as_bytes()))
    }

    fn is_flag(&self, column: &Pointer) -> bool {
        let mut permissions = self.rules.iter().filter(|one| one.0.kind() == Kind::Permission);
        is_display_flag(&(column.name().to_string(), "false"))
            || self.flag_columns().any(|flag| flag == column)
            || permissions.any(|(_, rule)| rule.parts.contains(column))
    }

    /// Rejects a fragment. `mapped` is its translation.
    pub(crate) fn check_required(&self, view: &View<'_>, mapped: &str) -> Result<(), BadRecord> {
        let is_blank = |raw: &str| matches!(raw, "null" | "\"\"");
        let lacking = self.required.iter().filter(|column| view.at(&column.0).is_none_or(is_blank));
        let lacking: Vec<_> = lacking.collect();
        // Providers withdraw a listing with a short record, and an opt-out must take effect.
        if lacking.is_empty() || is_restricted(mapped.as_bytes()) {
            return Ok(());
        }
        // So must the end of an offer, unless it could lift an opt-out.
        if self.ends_offer(view, mapped) && !lacking.iter().any(|column| self.is_flag(column)) {
            return Ok(());
        }
        let lacking: Vec<_> = lacking.into_iter().map(Pointer::to_string).collect();
        let detail = format!(
            "the record has no {}, which the mapping lists as `required`; it may hold only the \
             changed fields",
            lacking.join(" or ")
        );
        Err(BadRecord { code: RecordCode::PartialRecord, detail })
    }
}
