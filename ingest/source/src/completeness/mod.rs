//! Decides whether the files of a copy show that records are missing from it.
//!
//! A listing that a copy lacks has been removed only if the copy is complete. Nothing can prove
//! that, but much can disprove it: [`paging`] checks the links and counts of API pages, [`query`]
//! the filter that produced them, and [`numbering`] the names of the files. No I/O is performed.

mod numbering;
mod paging;
mod query;
#[cfg(test)]
mod tests;

use std::io::Read;
use std::path::Path;

use platbook_input::Shape;
use platbook_input::json::Page;
use platbook_listing::names::same;
use platbook_listing::{Field, Mapping};
use platbook_protocol::TimeMs;

use crate::Records;
use crate::apply::id_name;

/// What is known about the files of a copy, apart from their records.
#[derive(Debug, Default)]
pub struct Completeness {
    files: Vec<CopyFile>,
    pages: Vec<Page>,
}

#[derive(Debug)]
struct CopyFile {
    name: String,
    records: u64,
    is_blank: bool,
    has_fixed_columns: bool,
    is_cut: bool,
}

/// Returns whether a file without records is well-formed. A line of text such as `Busy, try later`
/// also parses as a header, so a table must have a column that means something.
fn is_well_formed<R: Read>(file: &Records<R>) -> bool {
    let Some(Shape::Table { .. }) = file.input().shape() else {
        return file.input().shape().is_some();
    };
    let mapped = file.mapped_columns();
    file.input().column_names().into_iter().any(|name| {
        same(name, &id_name())
            || Mapping::field_of(name).is_some()
            || mapped.iter().any(|(column, _)| same(column, name))
    })
}

/// Returns whether the records of a file have a fixed list of columns, as in a table or with
/// `$select`. A field that they lack has then been left out, and not cleared by the provider.
pub fn has_fixed_columns<R: Read>(file: &Records<R>) -> bool {
    // A workbook has no shape.
    file.input().shape().is_none()
        || file.input().has_columns()
        || file.input().pages().first().is_some_and(query::selects)
}

/// The result of examining a copy.
#[derive(Debug, Default)]
pub struct Findings {
    /// Why the copy is incomplete, as a sentence without a final stop.
    pub gap: Option<String>,
    /// Whether the download has stopped early, before its last page or inside a row.
    pub is_unfinished: bool,
    /// The size of a page or file that could be missing unnoticed, because no total rules it out.
    pub unverified_part: Option<u64>,
    /// The status, type and ZIP fields on which the query filters.
    pub filtered: Vec<Field>,
    /// Whether any file [has fixed columns](has_fixed_columns).
    pub has_fixed_columns: bool,
}

impl Completeness {
    /// Adds a file that has been read to its end.
    pub fn add_file<R: Read>(&mut self, path: &Path, records: u64, file: &Records<R>) {
        self.files.push(CopyFile {
            name: path.display().to_string(),
            records,
            is_blank: records == 0 && !is_well_formed(file),
            has_fixed_columns: records > 0 && has_fixed_columns(file),
            is_cut: file.input().ends_inside_row(),
        });
        self.pages.extend_from_slice(file.input().pages());
    }

    /// Returns whether there are no records, and a file lacks even a header or an empty page. That
    /// is what a failed download leaves, whereas an empty poll is well-formed.
    pub fn is_blank(&self) -> bool {
        self.files.iter().all(|file| file.records == 0)
            && self.files.iter().any(|file| file.is_blank)
    }

    /// Examines a copy of `listings` distinct listings, of which the oldest was modified at
    /// `oldest`.
    pub fn findings(&self, listings: u64, oldest: Option<TimeMs>) -> Findings {
        let query = query::examine(&self.pages, oldest);
        let lacks_last_page = paging::lacks_last_page(&self.pages);
        let largest_file = self.files.iter().map(|file| file.records).max().unwrap_or(0);
        let names: Vec<&str> = self.files.iter().map(|file| file.name.as_str()).collect();
        let cut = self.files.iter().find(|file| file.is_cut);
        let gap = lacks_last_page
            .then(|| "the copy links to further pages that are missing".to_string())
            .or_else(|| cut.map(|file| format!("{} ends in the middle of a row", file.name)))
            .or_else(|| paging::gap(&self.pages, listings))
            .or_else(|| numbering::gap(&names, largest_file))
            .or_else(|| {
                let blank = self.files.iter().find(|file| file.is_blank)?;
                Some(format!("{} has no records, as after a failed download", blank.name))
            })
            .or(query.gap);
        let part = paging::page_size(&self.pages).or((names.len() > 1).then_some(largest_file));
        Findings {
            gap,
            is_unfinished: lacks_last_page || cut.is_some(),
            unverified_part: part.filter(|_| !paging::is_counted(&self.pages)),
            filtered: query.filtered,
            has_fixed_columns: self.files.iter().any(|file| file.has_fixed_columns),
        }
    }
}
