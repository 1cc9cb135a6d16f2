//! Progress reporting: a progress bar on a terminal, and periodic lines otherwise.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

const BAR_COLUMNS: usize = 32;
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Writes status messages and progress to standard error.
pub struct Screen {
    is_terminal: bool,
    has_bar: bool,
    last_line: Option<Instant>,
    unit: &'static str,
}

impl Default for Screen {
    fn default() -> Screen {
        Screen::new()
    }
}

impl Screen {
    /// Creates a reporter. Standard output stays reserved for results.
    pub fn new() -> Screen {
        Screen {
            is_terminal: io::stderr().is_terminal(),
            has_bar: false,
            last_line: None,
            unit: "listings",
        }
    }

    /// Creates a reporter that counts progress in `unit`, a plural noun, instead of listings.
    pub fn with_unit(unit: &'static str) -> Screen {
        Screen { unit, ..Screen::new() }
    }

    /// Prints a status message, replacing the progress bar.
    pub fn say(&mut self, text: &str) {
        self.print(&format!("{text}\n"), false);
    }

    /// Reports progress. `total` is 0 if the amount of work is unknown.
    pub fn progress(&mut self, done: u64, total: u64, text: &str) {
        let is_due = self.last_line.is_none_or(|at| at.elapsed() >= LINE_INTERVAL);
        if !self.is_terminal && is_due {
            self.last_line = Some(Instant::now());
        }
        let unit = self.unit;
        match (self.is_terminal, total) {
            // A bar cannot be drawn without a total.
            (true, 0) => self.print(text, true),
            (true, _) => self.print(&format!("{} {text}", bar(done, total)), true),
            (false, _) if !is_due => {}
            (false, 0) => self.print(&format!("{text}\n"), false),
            (false, _) => self.print(&format!("{done} of {total} {unit}: {text}\n"), false),
        }
    }

    /// Erases the progress bar.
    pub fn end(&mut self) {
        if self.has_bar {
            self.print("", false);
        }
    }

    fn print(&mut self, text: &str, is_bar: bool) {
        let clear = if self.has_bar { "\r\x1b[2K" } else { "" };
        self.has_bar = is_bar;
        let mut stderr = io::stderr().lock();
        // A failure to report progress must not fail the command.
        let _ = write!(stderr, "{clear}{text}").and_then(|()| stderr.flush());
    }
}

fn bar(done: u64, total: u64) -> String {
    let share = if total == 0 { 1.0 } else { (done as f64 / total as f64).min(1.0) };
    let filled = (share * BAR_COLUMNS as f64) as usize;
    let (full, empty) = ("=".repeat(filled), " ".repeat(BAR_COLUMNS - filled));
    format!("[{full}{empty}] {:3.0}%", share * 100.0)
}

/// Formats a count with the singular or the plural of a phrase.
pub fn counted(count: impl ToString + Copy, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::bar;

    #[test]
    fn the_bar_is_clamped_to_100_percent() {
        assert!(bar(0, 10).starts_with("[   "));
        assert!(bar(20, 10).ends_with("100%"));
        assert!(bar(0, 0).ends_with("100%"));
        assert_eq!(bar(5, 10).matches('=').count(), 16);
    }
}
