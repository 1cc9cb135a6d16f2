//! Operations that the tests propose.

use platbook_protocol::command::{Operation, Submission};
use platbook_protocol::op::Body;
use platbook_protocol::register::{Admission, Message, Upsert, Version};
use platbook_protocol::{Digest, Revision, Slot, TimeMs, Zip};

/// Returns the current time. Messages for unknown IDs are rejected if they are older than the
/// tombstone retention.
#[allow(clippy::disallowed_methods, reason = "a test stands outside the cluster")]
pub(crate) fn now_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("after 1970").as_millis() as u64
}

fn digest_of(id: &str, zip: Zip) -> Digest {
    let mut digest = [0; 16];
    let hash = Slot::of(format!("{id} {zip}").as_bytes()).0;
    digest[..2].copy_from_slice(&hash.to_le_bytes());
    Digest(digest)
}

pub(crate) fn admission(id: &str, zip: Zip, sent: u64) -> Admission {
    let (at, digest) = (TimeMs(sent), digest_of(id, zip));
    let version = Version { modified: at, sent: at, digest, zoneless: false };
    Admission {
        message: Message::Upsert(Upsert { version, zip }),
        queued_at: TimeMs(sent),
        floor: Revision(0),
        if_match: None,
        keep_body: false,
    }
}

pub(crate) fn admit(id: &str, zip: Zip, sent: u64) -> Operation<'_> {
    Operation::Admit(Submission::new(id, admission(id, zip, sent), None))
}

pub(crate) fn write_op<'a>(
    id: &'a str,
    zip: Zip,
    revision: Revision,
    frame: &'a [u8],
) -> Operation<'a> {
    let body = Body { summary: &[], frame };
    Operation::Write { id, zip, revision, digest: digest_of(id, zip), body, cause: None }
}
