//! Decides how much of a listing a credential may see.
//!
//! The public view omits hidden listings, private fields and withheld addresses. Code that shows
//! more takes a [`FullAccess`], which only this module can construct.

use http::{Extensions, HeaderMap, HeaderName, HeaderValue};

use super::caller::Caller;
use super::permission::{Grant, Permission};

/// `Platbook-View: public` limits a request to the public view, whatever its credential. A gateway
/// sends it for a caller who has less access than the gateway, and the response confirms it.
pub const VIEW_HEADER: HeaderName = HeaderName::from_static("platbook-view");

/// Proof that a caller may see whole listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FullAccess(());

/// What a response may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum View {
    /// What the pages show.
    #[default]
    Public,
    /// Every listing, with every field.
    Full(FullAccess),
}

impl View {
    /// Returns the most that an admitted HTTP request may see. A request has no caller only on a
    /// server that is open to all.
    pub fn of_request(extensions: &Extensions, headers: &HeaderMap) -> View {
        let is_granted = extensions.get::<Caller>().is_none_or(|caller| {
            caller.admits(Permission::Read) || caller.admits(Permission::Follow)
        });
        // Any value narrows the view, so that a mistyped one reveals nothing.
        View::full_if(is_granted && !headers.contains_key(VIEW_HEADER))
    }

    /// Returns the view of an admitted SQL session.
    pub fn of_session(caller: Option<&Caller>) -> View {
        View::full_if(caller.is_none_or(|caller| caller.has(Grant::Private)))
    }

    /// Returns the view of a firm's key.
    pub fn of_key(is_private: bool) -> View {
        View::full_if(is_private)
    }

    /// Returns the view of a program whose user can read the stored files anyway.
    pub fn of_files() -> View {
        View::full_if(true)
    }

    fn full_if(is_granted: bool) -> View {
        if is_granted { View::Full(FullAccess(())) } else { View::Public }
    }

    /// Tells the client that a response has only the public view, if it does.
    pub fn confirm(self, headers: &mut HeaderMap) {
        if self == View::Public {
            headers.insert(VIEW_HEADER, HeaderValue::from_static("public"));
        }
    }
}
