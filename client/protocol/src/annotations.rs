//! The facts that accompany an operation in its encoding.

use crate::conditional_op::Tag;
use crate::late::op::Dating;
use crate::vetting::Vetting;

/// What an operation's prefixes say. The released `Op` cannot gain a field, so new facts go here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Annotations {
    /// The tag of a conditional admission. Its send time does not order it, so it has no dating.
    pub tag: Option<Tag>,
    /// The message that the operation names.
    pub dating: Option<Dating>,
    /// What an admission says about its listing.
    pub vetting: Option<Vetting>,
}
