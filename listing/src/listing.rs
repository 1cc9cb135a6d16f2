//! The listing type. Each of the other modules adds the methods for one topic.

use std::fmt;
use std::ops::Deref;

use crate::history::HISTORY;
use crate::{HiddenReason, Mapping, Record, Visibility};

/// An interpreted listing that borrows from its body. See [`Record`] for further accessors.
#[derive(Clone)]
pub struct Listing<'a> {
    pub(crate) record: Record<'a>,
    pub(crate) visibility: Visibility,
    /// Empty if the listing was converted from a [`Record`].
    pub(crate) body: &'a [u8],
    /// The JSON of the annotation [`HISTORY`].
    pub(crate) history: Option<&'a str>,
}

impl<'a> Listing<'a> {
    /// Interprets a body. One that is not a JSON object has no values and is hidden.
    pub fn new(mapping: &Mapping, body: &'a [u8]) -> Listing<'a> {
        Listing::visiting(mapping, body, |_, _| {})
    }

    /// Like [`Listing::new`], but also visits the name and JSON of every top-level field.
    pub(crate) fn visiting(
        mapping: &Mapping,
        body: &'a [u8],
        mut visit: impl FnMut(&str, &'a str),
    ) -> Listing<'a> {
        let mut history = None;
        let record = Record::read_with(mapping, body, &mut |name, raw| {
            if name == HISTORY {
                history = Some(raw);
            }
            visit(name, raw);
        });
        match record {
            Some(record) => Listing { body, history, ..record.into() },
            None => Listing {
                visibility: Visibility::Hidden(HiddenReason::Unreadable),
                ..Record::default().into()
            },
        }
    }
}

impl<'a> From<Record<'a>> for Listing<'a> {
    fn from(record: Record<'a>) -> Listing<'a> {
        Listing { visibility: Visibility::of(&record), record, body: &[], history: None }
    }
}

/// Omits the body, which still has the fields that [`Listing::into_public`] removes.
impl fmt::Debug for Listing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Listing");
        fields.field("record", &self.record).field("visibility", &self.visibility).finish()
    }
}

impl<'a> Deref for Listing<'a> {
    type Target = Record<'a>;

    fn deref(&self) -> &Record<'a> {
        &self.record
    }
}
