//! The latest error of a component, which `platbook doctor` shows beside its finding.
//!
//! The error becomes the help text of the metric that signals the failure. A label would create a
//! time series for every message.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::metrics::Page;

/// Marks a help text as an error. `platbook-health` looks for the same words.
const PREFIX: &str = "Last error: ";
const CHARS_MAX: usize = 400;

/// The error of the latest attempt, unless a later one has succeeded.
#[derive(Debug, Default)]
pub struct LastError(Mutex<Option<String>>);

impl LastError {
    /// Records a failed attempt.
    pub fn set(&self, error: &dyn Display) {
        *self.text() = Some(shareable(&error.to_string()));
    }

    /// Records a successful attempt.
    pub fn clear(&self) {
        *self.text() = None;
    }

    /// Returns whether the latest attempt has failed.
    pub fn is_set(&self) -> bool {
        self.text().is_some()
    }

    /// Attaches the error, if there is one, to `metric`.
    pub fn explain(&self, page: &mut Page, metric: &str) {
        if let Some(text) = self.text().as_deref() {
            page.help(metric, &format!("{PREFIX}{text}"));
        }
    }

    /// Adds a gauge that is 1 while there is an error, and attaches the error to it.
    pub fn write(&self, page: &mut Page, metric: &str) {
        page.put(metric, u8::from(self.is_set()));
        self.explain(page, metric);
    }

    fn text(&self) -> MutexGuard<'_, Option<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes one short line without email addresses, or the credentials and query of a URL. More
/// people can read the metrics than the log.
fn shareable(error: &str) -> String {
    let words = error.split_whitespace().map(|word| match word.split_once('?') {
        _ if word.contains('@') => "***".to_string(),
        Some((url, _)) if url.contains("://") => format!("{url}?***"),
        _ => word.to_string(),
    });
    let line = words.collect::<Vec<_>>().join(" ");
    line.chars().filter(|c| !c.is_control()).take(CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_shown_without_addresses_until_it_is_cleared() {
        let last = LastError::default();
        let shown = || {
            let mut page = Page::default();
            last.write(&mut page, "platbook_x");
            page.into_text()
        };
        last.set(&"450 <ada@example.com>\r\n try https://relay/a?key=secret later");
        let help = "# HELP platbook_x Last error: 450 *** try https://relay/a?*** later\n";
        assert!(shown().starts_with(help) && shown().ends_with("platbook_x 1\n"), "{}", shown());
        last.clear();
        assert!(!shown().contains("HELP") && shown().ends_with("platbook_x 0\n"), "{}", shown());
    }
}
