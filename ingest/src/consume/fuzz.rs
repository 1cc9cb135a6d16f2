//! The fuzz target of the ingester: a queue response, or the body of a message.

use platbook_parser::Parser;
use platbook_protocol::TimeMs;

use super::message::{self, Content};
use crate::queue::{Received, check_against_serde};

/// Checks that a body is either converted to one line of valid JSON or rejected with a reason.
pub fn body(input: &[u8]) {
    check_against_serde(input);
    let Ok(text) = std::str::from_utf8(input) else { return };
    let mut received = Received {
        message_id: "m".to_string(),
        receipt_handle: "h".to_string(),
        body: text.to_string(),
        sent: TimeMs(7),
        receive_count: 1,
        attributes: Vec::new(),
    };
    match message::read(&Parser::default(), &mut received, None, None) {
        Ok(Content::Line(line)) => {
            let newlines = line.iter().filter(|byte| **byte == b'\n').count();
            assert_eq!(newlines, 1, "a message is one line");
            serde_json::from_slice::<&serde_json::value::RawValue>(&line).expect("a line is JSON");
        }
        Ok(Content::Pointer(_)) => {}
        Err(error) => assert!(!error.detail().is_empty(), "a rejection has a reason"),
    }
}
