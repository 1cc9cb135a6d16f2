//! The listing type. Each of the other modules adds the methods for one topic.

use std::ops::Deref;

use crate::{HiddenReason, Mapping, Record, Visibility};

/// An interpreted listing that borrows from its body. See [`Record`] for further accessors.
#[derive(Clone, Debug)]
pub struct Listing<'a> {
    pub(crate) record: Record<'a>,
    pub(crate) visibility: Visibility,
}

impl<'a> Listing<'a> {
    /// Interprets a body. One that is not a JSON object has no values and is hidden.
    pub fn new(mapping: &Mapping, body: &'a [u8]) -> Listing<'a> {
        match Record::read(mapping, body) {
            Some(record) => record.into(),
            None => Listing {
                record: Record::default(),
                visibility: Visibility::Hidden(HiddenReason::Unreadable),
            },
        }
    }
}

impl<'a> From<Record<'a>> for Listing<'a> {
    fn from(record: Record<'a>) -> Listing<'a> {
        Listing { visibility: Visibility::of(&record), record }
    }
}

impl<'a> Deref for Listing<'a> {
    type Target = Record<'a>;

    fn deref(&self) -> &Record<'a> {
        &self.record
    }
}
