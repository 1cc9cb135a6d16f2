//! Items that other Platbook crates need. They are not a stable API.

pub use crate::checkpoint::*;
pub use crate::conditional_op::{has_conditional_ops, push_conditional};
pub use crate::correction::{
    CORRECTION_MS, FUTURE_MS, LOWERED_TIMES, Lowering, follow_time, is_correction,
};
pub use crate::forward::*;
pub use crate::history::calls::*;
pub use crate::history::marks::{Marks, marks_of, with_marks};
pub use crate::history::{ERAS_LEVEL, Era, Eras, Point};
pub use crate::late::op::{Dating, Purpose, dated_ops, has_dated_ops, push_dated};
pub use crate::late::stream::{
    LateEvent, Note, decode_message, push_noted_message, push_noted_record, split_record,
};
pub use crate::late::trail::{Finding, Trail};
pub use crate::late::write::{BODY_NEEDED, DatedWrite};
pub use crate::late::{LATE_LEVEL, LATE_PREFERENCE, LateReport, Origin, Received, Replay, Rule};
pub use crate::listing::bookkeeping::is_bookkeeping;
pub use crate::listing::model::display::{DisplayFlag, IGNORE_FLAGS, Subject, Verdict};
use crate::listing::{Listing, Parser, model};

/// Returns a hash of everything that determines the IDs, ZIPs and digests that a parser finds.
pub fn fingerprint(parser: &Parser) -> u64 {
    parser.fingerprint()
}

/// Returns the display flags that the catalog does not list, except ignored ones.
pub fn display_flags<'r, 'a>(record: &'r model::Record<'a>) -> &'r [DisplayFlag<'a>] {
    record.display_flags()
}

/// Returns the location of an unclear display flag that withholds a listing from the public.
pub fn withholding_flag<'l>(listing: &'l Listing<'_>) -> Option<&'l str> {
    listing.withholding_flag.as_deref()
}
