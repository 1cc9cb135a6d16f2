//! Decides whether a mail server's rejection concerns the recipient.
//!
//! The reply code alone is not enough: relays also use 550 for an unverified or blocked sender, and
//! many report sender problems only in reply to `RCPT TO`. A wrong suppression silently ends a
//! subscription, whereas a missed one costs some retries, so suppression requires explicit
//! evidence: an enhanced status code (RFC 3463) for a bad destination, or an unambiguous phrase.

/// The codes for a bad mailbox, a bad domain, bad syntax, a moved mailbox and a null MX record.
const UNKNOWN_RECIPIENT_CODES: [&str; 5] = ["5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"];
/// The codes for a disabled or full mailbox.
const MAILBOX_CODES: [&str; 4] = ["4.2.1", "4.2.2", "5.2.1", "5.2.2"];
/// Permanent failures that do not specify a cause.
const GENERIC_CODES: [&str; 2] = ["5.0.0", "5.1.0"];
const UNKNOWN_RECIPIENT_PHRASES: [&str; 13] = [
    "no such user",
    "no such mailbox",
    "no such recipient",
    "no such address",
    "unknown user",
    "unknown recipient",
    "user unknown",
    "recipient unknown",
    "user not found",
    "mailbox not found",
    "recipient not found",
    "user does not exist",
    "mailbox does not exist",
];
const SENDER_PHRASES: [&str; 4] = ["sender", "from address", "mail from", "authenticat"];
const THROTTLING_PHRASES: [&str; 11] = [
    "throttl",
    "rate limit",
    "ratelimit",
    "rate exceeded",
    "sending rate",
    "sending quota",
    "message quota",
    "too many messages",
    "too many emails",
    "too many connections",
    "concurrent connections",
];
/// How Google and Amazon name the limits of the sending account.
const QUOTA_PHRASES: [&str; 5] =
    ["relay limit", "sending limit", "sending quota", "daily message quota", "daily quota"];

/// The cause of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The address does not exist.
    UnknownRecipient,
    /// The mailbox is full, disabled or denied, but may exist.
    Mailbox,
    /// The sender, the content, the relay, or an unrecognized cause.
    Other,
}

/// Classifies the text of a reply or delivery report. Only a permanent failure can suppress.
pub(crate) fn classify(is_permanent: bool, text: &str) -> Cause {
    let text = prose(text);
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if mentions(&SENDER_PHRASES) || is_quota(&text) {
        return Cause::Other;
    }
    if is_denied(&text) {
        return Cause::Mailbox;
    }
    let is_unknown = match status_codes(&text).find(|code| !GENERIC_CODES.contains(code)) {
        Some(code) if MAILBOX_CODES.contains(&code) => return Cause::Mailbox,
        Some(code) => UNKNOWN_RECIPIENT_CODES.contains(&code),
        None => mentions(&UNKNOWN_RECIPIENT_PHRASES),
    };
    if is_permanent && is_unknown { Cause::UnknownRecipient } else { Cause::Other }
}

/// Returns the text in lowercase, without addresses and URLs, which can contain any word.
fn prose(text: &str) -> String {
    let words = text.split_whitespace().filter(|word| !word.contains('@') && !word.contains("://"));
    words.collect::<Vec<_>>().join(" ").to_ascii_lowercase()
}

/// Returns whether a temporary failure asks to slow down all emails, not those to one recipient.
pub(crate) fn is_throttling(text: &str) -> bool {
    let text = prose(text);
    THROTTLING_PHRASES.iter().any(|phrase| text.contains(phrase))
        && !text.contains("mailbox")
        && !status_codes(&text).any(|code| code.starts_with("4.2."))
}

/// Returns whether the sending account has used up a quota, whatever the status code.
pub(crate) fn is_quota(text: &str) -> bool {
    let text = prose(text);
    // Microsoft 365 stores a submitted email in the sender's mailbox, which can be full too.
    let is_submission = text.contains("storedrv.submission");
    QUOTA_PHRASES.iter().any(|phrase| text.contains(phrase))
        || (is_submission && (text.contains("quota") || text.contains("mailbox full")))
}

/// Recognises Microsoft 365's reply for an address that is not in its directory. It gives the same
/// reply for a new mailbox and for a misconfigured domain, so one of them proves nothing.
pub(crate) fn is_denied(text: &str) -> bool {
    let text = prose(text);
    status_codes(&text).any(|code| code == "5.4.1") && text.contains("recipient address rejected")
}

/// Returns what to do about a failed login with this enhanced status code.
pub(crate) fn login_remedy(status: [u8; 3]) -> &'static str {
    match status {
        [5, 7, 30] => "Microsoft 365 has disabled password logins: send through a connector",
        [5, 7, 139] => {
            "Microsoft 365 has disabled password logins, or the password is wrong: \
             check it, or send through a connector"
        }
        [5, 7, 9] => "the relay requires an app password in --smtp",
        _ => "check the credentials in --smtp",
    }
}

/// Returns whether a status code blames a policy, the sender or a full mailbox.
pub(crate) fn has_other_cause(text: &str) -> bool {
    status_codes(&prose(text))
        .any(|code| code.starts_with("5.7.") || ["5.1.7", "5.1.8", "5.2.2"].contains(&code))
}

/// Returns the enhanced status codes of failures in `text`, such as `5.1.1`.
pub(crate) fn status_codes(text: &str) -> impl Iterator<Item = &str> {
    let is_number = |part: &str| part.len() <= 3 && part.parse::<u16>().is_ok();
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '.').filter(move |word| {
        let rest = word.strip_prefix("4.").or_else(|| word.strip_prefix("5."));
        let parts = rest.and_then(|rest| rest.split_once('.'));
        parts.is_some_and(|(subject, detail)| is_number(subject) && is_number(detail))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_recipient_is_recognized_only_in_a_permanent_failure() {
        for text in [
            "No such user here",
            "5.1.1 unknown",
            "5.1.1 <sender@example.com>: Recipient address rejected",
            "5.1.10 RESOLVER.ADR.RecipientNotFound; see https://senders.example.com",
            "sorry, no mailbox here by that name (#5.1.1)",
            "5.0.0 smtp; 550-5.1.1 The account does not exist",
        ] {
            assert_eq!(classify(true, text), Cause::UnknownRecipient, "{text}");
            assert_eq!(classify(false, text), Cause::Other, "{text}");
        }
    }

    #[test]
    fn throttling_of_the_account_is_distinguished_from_that_of_a_recipient() {
        for (text, expected) in [
            ("454 Throttling failure: Maximum sending rate exceeded.", true),
            ("454 Throttling failure: Daily message quota exceeded.", true),
            ("432 4.3.2 Concurrent connections limit exceeded", true),
            ("454 4.7.0 Temporary authentication failure", false),
            ("450 4.2.1 The user is receiving too many messages", false),
            ("451 <throttle@example.com> greylisted", false),
        ] {
            assert_eq!(is_throttling(text), expected, "{text}");
        }
    }

    #[test]
    fn sender_policy_and_ambiguous_failures_do_not_concern_the_recipient() {
        for text in [
            "",
            "The from address does not match a verified Sender Identity.",
            "5.1.8 Access denied",
            "5.1.7 Invalid address",
            "5.1.0 <homes@example.com>: Sender address rejected: User unknown",
            "5.1.1 Sender unknown",
            "No such user here\nSender verify failed",
            "5.7.1 Relaying denied: unknown user",
            "5.7.26 Rejected by DMARC policy",
            "5.1.11 Unassigned",
            "Host 5.1.1.9 is blocked, as is 10.5.1.1",
            "<5.1.1@example.com> relay not permitted",
            "Requested action not taken: mailbox unavailable",
        ] {
            assert_eq!(classify(true, text), Cause::Other, "{text}");
        }
        assert_eq!(classify(true, "5.2.2 Mailbox full"), Cause::Mailbox);
    }
}
