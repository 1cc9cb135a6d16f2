//! Extracts nonexistent addresses from delivery status notifications (RFC 3464).

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use blake3::Hash;

use crate::database::suppressions::Suppression;
use crate::deliver::rejection::{self, Cause};

/// The maximum size of a report.
pub(crate) const BYTES_MAX: usize = 1 << 20;
const MEDIA_TYPES: [&str; 2] = ["message/delivery-status", "message/global-delivery-status"];
/// This many different reports of a denied address within the window suppress it.
const DENIALS_NEEDED: usize = 3;
const DENIALS_WINDOW_MS: u64 = 30 * 24 * 3_600_000;
const DENIALS_PER_REPORT_MAX: usize = 100;
const DENIALS_MAX: usize = 10_000;

struct Denial {
    at: u64,
    address: Hash,
    report: Hash,
}

/// The recent reports of [denied](rejection::is_denied) addresses, oldest first. They are kept in
/// memory, because losing them only delays a suppression.
#[derive(Default)]
pub(crate) struct Denials(Mutex<VecDeque<Denial>>);

impl Denials {
    /// Records a report, and returns those of its recipients that were denied repeatedly.
    pub(crate) fn repeated(&self, report: &str, now: u64) -> Vec<Suppression> {
        let mut denied = recipients(report, rejection::is_denied);
        // An email has one recipient. A report with thousands must not hold the lock for long.
        denied.truncate(DENIALS_PER_REPORT_MAX);
        let report = blake3::hash(report.as_bytes());
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|denial| now.saturating_sub(denial.at) < DENIALS_WINDOW_MS);
        denied.retain(|entry| {
            let address = blake3::hash(entry.address.to_lowercase().as_bytes());
            // A report that is submitted twice counts once.
            recent.retain(|denial| denial.address != address || denial.report != report);
            if recent.len() == DENIALS_MAX {
                recent.pop_front();
            }
            recent.push_back(Denial { at: now, address, report });
            recent.iter().filter(|denial| denial.address == address).count() >= DENIALS_NEEDED
        });
        denied
    }
}

/// Returns the recipients that do not exist according to `report`.
pub(crate) fn unknown_recipients(report: &str) -> Vec<Suppression> {
    recipients(report, |text| rejection::classify(true, text) == Cause::UnknownRecipient)
}

/// Returns the recipients that failed permanently, with a status and diagnostic that `matches`.
///
/// Only the delivery status part is read. The other parts quote the original email, which contains
/// text from users and listings.
fn recipients(report: &str, matches: fn(&str) -> bool) -> Vec<Suppression> {
    let unfolded = report.replace("\r\n", "\n").replace("\n ", " ").replace("\n\t", " ");
    let is_status_header = |line: &str| {
        let value = field(&[line], "Content-Type").unwrap_or_default().to_ascii_lowercase();
        MEDIA_TYPES.iter().any(|media_type| value.starts_with(media_type))
    };
    let lines: Vec<&str> = unfolded
        .lines()
        .skip_while(|line| !is_status_header(line))
        .take_while(|line| !line.starts_with("--"))
        .collect();
    lines.split(|line| line.is_empty()).filter_map(|group| recipient(group, matches)).collect()
}

/// Interprets the group of fields that describes one recipient.
fn recipient(group: &[&str], matches: fn(&str) -> bool) -> Option<Suppression> {
    let status = field(group, "Status")?;
    let diagnostic = field(group, "Diagnostic-Code").unwrap_or(status);
    let is_permanent =
        field(group, "Action")?.eq_ignore_ascii_case("failed") && status.starts_with('5');
    let is_match = is_permanent && matches(&format!("{status} {diagnostic}"));
    let recipient = field(group, "Original-Recipient").or_else(|| field(group, "Final-Recipient"));
    let address = recipient?.split_once(';')?.1.trim().trim_matches(['<', '>']);
    (is_match && address.contains('@'))
        .then(|| Suppression { address: address.to_string(), reason: diagnostic.to_string() })
}

fn field<'a>(lines: &[&'a str], name: &str) -> Option<&'a str> {
    lines.iter().find_map(|line| {
        let (field, value) = line.split_once(':')?;
        field.trim().eq_ignore_ascii_case(name).then(|| value.trim())
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PARTS: [&str; 8] = [
        "Content-Type: message/delivery-status",
        "\r\n\r\n",
        "\n",
        "Action: failed",
        "Status: 5.1.1",
        "Final-Recipient: rfc822;",
        "<ada@example.com>",
        ";:",
    ];

    proptest! {
        #[test]
        fn never_panics(parts in proptest::collection::vec((0..PARTS.len(), ".{0,3}"), 0..20)) {
            let text: String =
                parts.iter().flat_map(|(part, any)| [PARTS[*part], any.as_str()]).collect();
            prop_assert!(unknown_recipients(&text).iter().all(|it| text.contains(&it.address)));
        }
    }

    #[test]
    fn other_failures_and_quoted_text_suppress_nothing() {
        let group = "Final-Recipient: rfc822; ada@example.com\nAction: failed\nStatus:";
        let count = |rest: &str| {
            let report = format!("Content-Type: message/delivery-status\n\n{group} {rest}");
            unknown_recipients(&report).len()
        };
        for status in ["5.0.0", "5.1.7", "5.1.8", "5.2.2", "5.3.4", "5.4.7", "5.7.1", "5.7.26"] {
            assert_eq!(count(status), 0, "{status}");
        }
        assert_eq!(count(&format!("5.2.2\n\n--boundary\n\n{group} 5.1.1")), 0);
        assert_eq!(count("5.0.0\nDiagnostic-Code: smtp; 550 no such\n user"), 1);
    }

    #[test]
    fn a_report_names_the_addresses_that_do_not_exist() {
        let report = "Content-Type: multipart/report; report-type=delivery-status\r\n\r\n--x\r\n\
            Content-Type: message/delivery-status\r\n\r\nReporting-MTA: dns; mx.example.com\r\n\r\n\
            Final-Recipient: rfc822; ada@example.com\r\nAction: failed\r\nStatus: 5.1.1\r\n\
            Diagnostic-Code: smtp; 550 no such user\r\n\r\n\
            Final-Recipient: rfc822; bob@example.com\r\nAction: delayed\r\n\
            Status: 4.4.1\r\n\r\n--x--";
        let expected = Suppression {
            address: "ada@example.com".to_string(),
            reason: "smtp; 550 no such user".to_string(),
        };
        assert_eq!(unknown_recipients(report), [expected]);
        for other in
            ["", "Action: failed\n", "message/delivery-status", "\u{130}message/delivery-status"]
        {
            assert_eq!(unknown_recipients(other), [], "{other}");
        }
    }

    #[test]
    fn a_denied_address_is_suppressed_by_the_third_recent_report() {
        let denials = Denials::default();
        let suppresses = |id: u32, name: &str, now: u64| {
            let report = format!(
                "Message-ID: {id}\nContent-Type: message/delivery-status\n\nAction: failed\n\
                 Final-Recipient: rfc822; {name}@example.com\nStatus: 5.4.1\n\
                 Diagnostic-Code: smtp; 550 5.4.1 Recipient address rejected: Access denied"
            );
            assert_eq!(unknown_recipients(&report), []);
            !denials.repeated(&report, now).is_empty()
        };
        for (id, name) in [(1, "a"), (1, "a"), (2, "b"), (3, "a")] {
            assert!(!suppresses(id, name, 0));
        }
        assert!(suppresses(4, "A", 0));
        assert!(!suppresses(5, "a", DENIALS_WINDOW_MS));
    }
}
