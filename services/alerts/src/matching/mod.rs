//! Stage 2: decides which searches are notified of an event.
//!
//! Events come from due transitions ([`evaluate`]) and from the comps service ([`opportunity`]).
//! A [`scan`] of the index finds the searches that are matched at once. For all others the
//! event is stored in the listing's history, which a [`digest`] reads when it is due. Both ways
//! apply the same rule and produce the same notification.

pub(crate) mod digest;
pub(crate) mod evaluate;
pub(crate) mod opportunity;
mod relisted;
pub(crate) mod scan;
