//! Extracts the addresses to suppress from Amazon SES bounce and complaint notifications.
//!
//! A notification arrives in an SNS envelope, or bare with raw message delivery. Identity
//! notifications and configuration set events differ only in fields that are not read here.

use serde_json::Value;

use crate::database::suppressions::Suppression;
use crate::deliver::rejection;

/// Returns the recipients that bounced permanently or complained. Other events have none.
pub(crate) fn recipients(body: &Value) -> Vec<Suppression> {
    let inner = body["Message"].as_str().and_then(|json| serde_json::from_str::<Value>(json).ok());
    let event = inner.as_ref().unwrap_or(body);
    let mut found = Vec::new();
    let bounce = &event["bounce"];
    if bounce["bounceType"] == "Permanent" {
        for recipient in bounce["bouncedRecipients"].as_array().into_iter().flatten() {
            let parts =
                [&bounce["bounceSubType"], &recipient["status"], &recipient["diagnosticCode"]];
            let detail = parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ");
            if !rejection::has_other_cause(&detail) {
                found.extend(entry(recipient, format!("SES bounce: {detail}")));
            }
        }
    }
    let complaint = &event["complaint"];
    let feedback = complaint["complaintFeedbackType"].as_str().unwrap_or("unspecified");
    // These two report a corrected classification and a failed DKIM or SPF check.
    if !matches!(feedback, "not-spam" | "auth-failure") {
        for recipient in complaint["complainedRecipients"].as_array().into_iter().flatten() {
            found.extend(entry(recipient, format!("SES complaint: {feedback}")));
        }
    }
    found
}

fn entry(recipient: &Value, reason: String) -> Option<Suppression> {
    let text = recipient["emailAddress"].as_str()?;
    let address = text.rsplit('<').next()?.trim().trim_end_matches('>');
    address.contains('@').then(|| Suppression { address: address.to_string(), reason })
}

/// Returns the URL that confirms a new SNS subscription. The service never requests it, because
/// the sender of the body chooses it.
pub(crate) fn confirmation_url(body: &Value) -> Option<url::Url> {
    let url = url::Url::parse(body["SubscribeURL"].as_str()?).ok()?;
    (body["Type"] == "SubscriptionConfirmation" && url.scheme() == "https").then_some(url)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn addresses(event: Value) -> Vec<String> {
        let envelope = json!({"Type": "Notification", "Message": event.to_string()});
        assert_eq!(recipients(&envelope), recipients(&event));
        recipients(&event).into_iter().map(|entry| entry.address).collect()
    }

    #[test]
    fn only_permanent_bounces_that_concern_the_recipient_suppress() {
        let recipients = json!([
            {"emailAddress": "a@b.c", "status": "5.1.1", "diagnosticCode": "smtp; 550 5.1.1"},
            {"emailAddress": "\"B <b>\" <b@b.c>"},
            {"emailAddress": "c@b.c", "status": "5.3.0", "diagnosticCode": "550 no such user"},
            {"emailAddress": "dmarc@b.c", "status": "5.7.26"},
            {"emailAddress": "full@b.c", "status": "5.0.0", "diagnosticCode": "552 5.2.2 full"},
            {"emailAddress": 7},
        ]);
        let bounce =
            |kind| json!({"bounce": {"bounceType": kind, "bouncedRecipients": recipients}});
        assert_eq!(addresses(bounce("Permanent")), ["a@b.c", "b@b.c", "c@b.c"]);
        assert!(addresses(bounce("Transient")).is_empty());
        assert!(addresses(bounce("Undetermined")).is_empty());
    }

    #[test]
    fn complaints_suppress_and_other_events_do_not() {
        let complaint = |kind: Option<&str>| {
            let recipients = json!([{"emailAddress": "a@b.c"}]);
            let inner = json!({"complaintFeedbackType": kind, "complainedRecipients": recipients});
            json!({"complaint": inner})
        };
        assert_eq!(addresses(complaint(Some("abuse"))), ["a@b.c"]);
        assert_eq!(addresses(complaint(None)), ["a@b.c"]);
        let delivery = json!({"eventType": "Delivery", "delivery": {"recipients": ["a@b.c"]}});
        for event in [complaint(Some("not-spam")), delivery, json!([]), json!({"bounce": 1})] {
            assert!(addresses(event).is_empty());
        }
    }
}
