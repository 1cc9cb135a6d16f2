//! Authentication and authorization.
//!
//! A caller presents a client certificate or a bearer token (a JWT). The gate verifies it before
//! the request consumes any of the service's resources. Permissions come from the certificate's
//! role, its scope or the token's, and the access file, which is reloaded without a restart.
//!
//! Verified tokens are cached until their issuer's keys change, but expiry and revocation are
//! checked on every request. Signature verification is limited to one CPU core, so a flood of new
//! tokens cannot starve authenticated callers.
//!
//! A response can outlast the rules that admitted it. It ends as soon as a reload takes anything
//! away from its caller, and the client's next request is judged by the new rules.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod caller;
pub(crate) mod credential;
pub(crate) mod credentials;
pub mod crypto;
pub(crate) mod fetch;
pub(crate) mod gate;
pub(crate) mod guarded_body;
pub(crate) mod issuer;
pub(crate) mod keys;
pub(crate) mod permission;
pub(crate) mod rate;
pub(crate) mod reach;
pub(crate) mod refusal;
pub(crate) mod revocation;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
pub(crate) mod token;
pub(crate) mod token_cache;
pub(crate) mod view;

pub use self::revocation::RevocationId;

/// The issuer of tokens created by `platbook certs token`. They are verified with the keys of the
/// trusted CAs.
pub const OWN_ISSUER: &str = "platbook";
/// The audience of tokens created by `platbook certs token`.
pub const OWN_AUDIENCE: &str = "platbook";
