//! How the ingester and the router tell each other that a source's mapping has been applied.

/// The attribute of a quarantined message to whose body its source's mapping has been applied. Its
/// value is the mapping's `id_prefix`.
pub const MAPPED_ATTRIBUTE: &str = "platbook.mapped";
/// Like [`MAPPED_ATTRIBUTE`], if the mapping has not been applied.
pub const UNMAPPED_ATTRIBUTE: &str = "platbook.unmapped";
/// The value of the `Prefer` header that says that the body of a retry has been mapped.
pub const MAPPED_PREFERENCE: &str = "mapped";
