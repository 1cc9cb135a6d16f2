//! Copies of the provider's photos.
//!
//! [`links`] replaces the provider's URLs in a listing with the paths of its copies, and its
//! [`gallery`] tells which of them exist. [`download`] fetches the others, during a poll or from
//! the [`backlog`] of outstanding [`work`]. [`crate::photo_files`] keeps and removes them. The
//! console serves a copy only while the stored listing shows it.

mod backlog;
mod download;
mod gallery;
mod links;
mod work;

pub(crate) use download::Slice;
pub(crate) use gallery::Gallery;
pub(crate) use links::{Link, differs_only_in_signatures, retain_links, rewrite};
pub(crate) use work::{PhotoWork, Scope};
