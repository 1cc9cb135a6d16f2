//! The values and pure decisions that the stages and the back ends share.
//!
//! The changes to a listing's [`profile`] merge into a [`transition`]. The [`index`] names the
//! searches that it may concern, whose [`rule`] turns it into a [`notification`], either at once or
//! later from the listing's [`history`]. The [`schedule`] says when the email is due. Several
//! listings can be of one [`home`].

pub(crate) mod history;
pub(crate) mod home;
pub(crate) mod index;
pub(crate) mod notification;
pub(crate) mod profile;
pub(crate) mod rule;
pub(crate) mod schedule;
pub(crate) mod slip;
pub(crate) mod transition;
