//! Accounts, their favourites and their unused sign-in links.

use serde::{Deserialize, Serialize};

pub(crate) const FAVOURITES_MAX: usize = 1_000;

/// A user who has signed in. Field names are stored and appear in the API.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Account {
    pub(crate) user: String,
    /// An address that the user is known to own.
    pub(crate) email: Option<String>,
    /// A session is valid while it carries this value. It is random rather than a counter, so the
    /// sessions of a deleted account stay invalid if the user signs up again.
    pub(crate) generation: String,
    pub(crate) created: u64,
}

/// An unused sign-in link. Field names are part of the stored format.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct SignInLink {
    pub(crate) email: String,
    /// The page to open after signing in.
    pub(crate) next: Option<String>,
    pub(crate) expires: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Favourite {
    pub(crate) id: String,
    pub(crate) created: u64,
}

/// Returns 128 bits from a cryptographic generator, in hexadecimal.
pub(crate) fn random_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Returns the token under which the end of a session is stored among the sign-in links, which
/// likewise expire, migrate and stay out of backups.
///
/// Nobody can sign in with it, and thereby remove it: the start of a token names its user, and no
/// user's name has a control character.
pub(crate) fn ended_session(id: &str) -> String {
    format!("\n{id}")
}

/// Returns the form in which the token of a sign-in link is stored.
pub(crate) fn token_hash(token: &str) -> String {
    blake3::hash(token.as_bytes()).to_string()
}
