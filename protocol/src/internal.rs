//! Items that other Platbook crates need. They are not a stable API.

pub use crate::bundle::*;
pub use crate::checkpoint::*;
pub use crate::correction::{
    CORRECTION_MS, FUTURE_MS, Lowering, follow_time, is_correction, without_times,
};
pub use crate::fences::*;
pub use crate::forward::*;
pub use crate::future::shard_times::ShardTimes;
pub use crate::future::{LEEWAY_MS, Misdated, Screening, StoredRegister, future_time};
pub use crate::group::state::{Group, GroupResult, Ownership};
pub use crate::history::calls::*;
pub use crate::history::marks::{Marks, marks_of, with_marks};
pub use crate::history::{Era, Eras, Point};
pub use crate::late::stream::{
    LateEvent, Note, decode_message, push_noted_message, push_noted_record, split_record,
};
pub use crate::late::trail::{Finding, Losers, Trail};
pub use crate::late::write::DatedWrite;
pub use crate::late::{
    Dating, LATE_PREFERENCE, LateReport, Origin, Purpose, Received, Replay, Rule,
};
pub use crate::listing::bookkeeping::is_bookkeeping;
pub use crate::listing::model::absence::{ABSENT_SINCE, OFF_THE_MARKET, is_absent};
pub use crate::listing::model::display::{DisplayFlag, IGNORE_FLAGS, Subject, Verdict};
pub use crate::listing::operation::{KNOWN_OPERATION, Marker, Operation};
pub use crate::listing::unavailable::{UNCHANGED_VALUE, is_unavailable};
use crate::listing::{Listing, Parser, message, model};
pub use crate::planted::repair::RepairBug;
pub use crate::planted::serving::ServingBug;
pub use crate::register::state::{Matched, RegisterState};
pub use crate::replication::*;
pub use crate::vetting::sketch::{Sketch, is_stub};
pub use crate::vetting::suspects::{ListPage, Standing, SuspectReason};
pub use crate::vetting::{Policy, REPLACE_PREFERENCE, Vetted, Vetting, vet};

/// The comparison of rows with their registers.
pub mod agreement {
    pub use crate::agreement::calls::*;
    pub use crate::agreement::realign::{Evidence, Realigned};
    pub use crate::agreement::{TENURES_MAX, Tenure, is_stray};
}

/// Everything that a shard can be asked to do, and what it answers.
pub mod command {
    pub use crate::command::*;
}

/// The attribute of a quarantined message to whose body its source's mapping has been applied. Its
/// value is the mapping's `id_prefix`.
pub const MAPPED_ATTRIBUTE: &str = "platbook.mapped";
/// Like [`MAPPED_ATTRIBUTE`], if the mapping has not been applied.
pub const UNMAPPED_ATTRIBUTE: &str = "platbook.unmapped";
/// The value of the `Prefer` header that says that the body of a retry has been mapped.
pub const MAPPED_PREFERENCE: &str = "mapped";

/// Makes a parser sketch each listing in the same pass as its summary.
pub fn with_sketcher(mut parser: Parser, sketcher: message::Sketcher) -> Parser {
    parser.sketcher = Some(sketcher);
    parser
}

/// Returns the sketch of a listing, if its parser makes them.
pub fn sketch_of(listing: &Listing<'_>) -> Option<Sketch> {
    listing.sketch
}

/// Returns a hash of everything that determines the IDs, ZIPs and digests that a parser finds.
pub fn fingerprint(parser: &Parser) -> u64 {
    parser.fingerprint()
}

/// Returns the display flags that the catalog does not list, except ignored ones.
pub fn display_flags<'r, 'a>(record: &'r model::Record<'a>) -> &'r [DisplayFlag<'a>] {
    record.display_flags()
}

/// Returns the period in the value of an amount, such as `$1200/yr`.
pub fn stated_period(record: &model::Record<'_>, field: model::Field) -> Option<model::Frequency> {
    record.stated_period(field)
}

/// Returns the location of an unclear display flag that withholds a listing from the public.
pub fn withholding_flag<'l>(listing: &'l Listing<'_>) -> Option<&'l str> {
    listing.withholding_flag.as_deref()
}
