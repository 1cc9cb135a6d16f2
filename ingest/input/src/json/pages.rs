//! Records what the pages of an API response say about the download to which they belong.

use super::outer::{Members, next_link};

/// The number of pages of one input that are recorded. The last page of a longer input then seems
/// to be missing, which errs on the safe side.
pub(crate) const PAGES_MAX: usize = 1 << 20;
/// The length at which a URL is cut.
const URL_CHARS_MAX: usize = 2 << 10;
/// The nesting depth to which groups of paging fields are searched.
const DEPTH_MAX: usize = 3;

/// Lowercase names of the fields that count the records of all pages.
const TOTALS: &str = "@odata.count odata.count __count count total totalcount total_count \
    totalrows totalresults total_results totalrecords total_records numbermatched";
/// Lowercase names of the flags that announce another page without linking to it.
const MORE: &str = "has_more hasmore hasnextpage has_next exceededtransferlimit";
/// Lowercase names of the objects that hold such fields.
const GROUPS: &str = "d result data meta pagination paging links properties";

/// One page of an API response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The number of records on this page.
    pub records: u64,
    /// The number of records on all pages, if the page states it.
    pub total: Option<u64>,
    /// The URL in `@odata.context`, which may repeat the query.
    pub context: Option<String>,
    /// The URL of the next page.
    pub next: Option<String>,
    /// Whether a flag announces another page.
    pub has_more: bool,
}

impl Page {
    /// Reads the fields that start at `at`. The text may end inside one of them.
    fn read(&mut self, text: &[u8], at: usize, depth_max: usize) {
        for member in Members::new(text, at) {
            let name = member.name.to_ascii_lowercase();
            let is_in = |names: &str| names.split(' ').any(|known| known == name);
            let value = &text[member.value.clone()];
            let plain = || String::from_utf8_lossy(value).trim().trim_matches('"').to_string();
            if value.starts_with(b"{") {
                if depth_max > 1 && is_in(GROUPS) {
                    self.read(&text[..member.value.end], member.value.start + 1, depth_max - 1);
                }
            } else if is_in(TOTALS) {
                // `count` can also be the size of this page, so the largest figure is the total.
                self.total = self.total.max(plain().parse().ok());
            } else if is_in(MORE) {
                self.has_more |= plain() == "true";
            } else if name.ends_with("odata.context") {
                self.context = Some(url(&plain()));
            } else if let Some(link) = next_link(text, &name, &member) {
                self.next = Some(url(&link));
            }
        }
    }
}

/// Undoes the escapes that JSON encoders apply to URLs.
fn url(text: &str) -> String {
    let text: String = text.chars().take(URL_CHARS_MAX).collect();
    text.replace("\\/", "/").replace("\\u0026", "&").replace("\\u0027", "'").replace("\\u003d", "=")
}

/// The pages of one input. Nothing is recorded by default, because a server has no use for them.
#[derive(Debug, Default)]
pub(crate) struct PageLog {
    pub(crate) is_enabled: bool,
    pub(crate) pages: Vec<Page>,
}

impl PageLog {
    /// Starts a page, given its text before the records.
    pub(super) fn open(&mut self, head: &[u8]) {
        self.is_enabled &= self.pages.len() < PAGES_MAX;
        if self.is_enabled {
            let mut page = Page::default();
            page.read(head, 1, DEPTH_MAX);
            self.pages.push(page);
        }
    }

    /// Counts a record of the current page.
    pub(super) fn count(&mut self) {
        if let Some(page) = self.pages.last_mut().filter(|_| self.is_enabled) {
            page.records += 1;
        }
    }

    /// Ends the current page, given its text after the records.
    pub(super) fn close(&mut self, tail: &[u8]) {
        if let Some(page) = self.pages.last_mut().filter(|_| self.is_enabled) {
            page.read(tail, 0, DEPTH_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Reader};

    fn pages(text: &str) -> Vec<Page> {
        let mut reader = Reader::new(text.as_bytes(), Options::default());
        while reader.try_next().unwrap().is_some() {}
        reader.input().pages().to_vec()
    }

    #[test]
    fn every_page_of_a_file_is_recorded_with_the_fields_around_its_records() {
        let text = r#"{"@odata.context":"https:\/\/a\/$metadata#Property","@odata.count":3,
            "value":[{"ListingKey":"a"},{"ListingKey":"b"}],"@odata.nextLink":"p?a=1\u0026b=2"}
            {"value":[],"has_more":true}
            {"D":{"Results":[{"Id":"c"}],"Pagination":{"TotalRows":7,"CurrentPage":3}}}"#;
        let first = Page {
            records: 2,
            total: Some(3),
            context: Some("https://a/$metadata#Property".into()),
            next: Some("p?a=1&b=2".into()),
            has_more: false,
        };
        let second = Page { has_more: true, ..Page::default() };
        let third = Page { records: 1, total: Some(7), ..Page::default() };
        assert_eq!(pages(text), [first, second, third]);
        assert_eq!(pages(r#"[{"ListingKey":"a","total":5}]"#), []);
    }
}
