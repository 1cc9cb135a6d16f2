//! Access checks that depend on the content of a request: ZIP limits, views and account
//! ownership.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use http::request::Parts;
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::{Caller, FullAccess, View};

use crate::problem::ApiError;

/// Extracts the caller of a request. Without authentication, every check passes.
#[derive(Clone, Debug)]
pub struct Reader(Option<Caller>, View);

impl<S: Sync> FromRequestParts<S> for Reader {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Reader, Infallible> {
        let view = View::of_request(&parts.extensions, &parts.headers);
        Ok(Reader(parts.extensions.get().cloned(), view))
    }
}

impl Reader {
    /// Returns the most that the request may see.
    pub fn view(&self) -> View {
        self.1
    }

    /// Checks that the request may see whole listings, as `what` requires.
    ///
    /// # Errors
    ///
    /// Returns `forbidden` for a request that is limited to the public view.
    pub fn full_access(&self, what: &str) -> Result<FullAccess, ApiError> {
        match self.1 {
            View::Full(access) => Ok(access),
            View::Public => {
                let detail = format!(
                    "{what} includes private fields and hidden listings, so it requires the \
                     `private` grant; these credentials have only the public view"
                );
                Err(ApiError::new(Code::Forbidden, detail))
            }
        }
    }

    /// Returns the public view, unless the request asks for `view=full`.
    ///
    /// # Errors
    ///
    /// See [`Reader::full_access`].
    pub fn choose(&self, wants_full: bool) -> Result<View, ApiError> {
        if wants_full { self.full_access("`view=full`").map(View::Full) } else { Ok(View::Public) }
    }

    /// Returns whether the caller is restricted to certain ZIPs.
    pub fn is_limited(&self) -> bool {
        self.0.as_ref().is_some_and(Caller::is_limited)
    }

    /// Returns whether the caller may read the listings in `zip`.
    pub fn may_read(&self, zip: &Zip) -> bool {
        self.0.as_ref().is_none_or(|caller| caller.may_read(zip.as_str()))
    }

    /// Checks that the caller may read all of `zips`. An empty list means every ZIP.
    pub fn check(&self, zips: &[Zip]) -> Result<(), ApiError> {
        if self.is_limited() && zips.is_empty() {
            let detail = "these credentials are limited to some ZIPs; specify them with `zip`";
            return Err(ApiError::new(Code::Forbidden, detail));
        }
        match zips.iter().find(|zip| !self.may_read(zip)) {
            Some(zip) => {
                let detail = format!("these credentials do not allow reading ZIP {zip}");
                Err(ApiError::new(Code::Forbidden, detail))
            }
            None => Ok(()),
        }
    }

    /// Returns the authenticated caller, or `None` if the server requires no credentials.
    pub fn caller(&self) -> Option<&Caller> {
        self.0.as_ref()
    }

    /// Checks that the caller may access the saved searches and emails of `user`, which must
    /// already be percent-decoded.
    ///
    /// # Errors
    ///
    /// Returns `forbidden` unless [`Caller::may_act_for`] holds.
    pub fn check_user(&self, user: &str) -> Result<(), ApiError> {
        if self.caller().is_none_or(|caller| caller.may_act_for(user)) {
            return Ok(());
        }
        let detail = "cannot access this user's data: use the user's own token with the \
                      `account` permission, or `users` and no ZIP limit";
        Err(ApiError::new(Code::Forbidden, detail))
    }

    /// Checks that the caller may act for all users.
    ///
    /// # Errors
    ///
    /// Returns `forbidden` unless [`Caller::may_act_for_all`] holds.
    pub fn check_back_end(&self) -> Result<(), ApiError> {
        if self.caller().is_none_or(Caller::may_act_for_all) {
            return Ok(());
        }
        let detail =
            "cannot act for all users: this requires the `users` permission and no ZIP limit";
        Err(ApiError::new(Code::Forbidden, detail))
    }

    /// Completes when the credentials expire, are revoked, or lose a permission or a ZIP.
    pub async fn ended(self) {
        match self.0 {
            Some(caller) => caller.ended().await,
            None => std::future::pending().await,
        }
    }
}
