//! Message builders and a seeded random number generator.

use platbook_protocol::register::{
    Admission, Admitted, Context, Message, Recreate, Register, Upsert, Version,
};
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

/// Returns a context with a fixed clock and the given skew.
pub(crate) fn context(skew_ms: u64, recreate: Recreate) -> Context {
    Context {
        clock: TimeMs(1_000_000_000),
        skew_ms,
        recreate,
        shard_floor: Revision(0),
        register_horizon: TimeMs(0),
    }
}

/// An upsert; as in production its digest covers ZIP, raw `modified` and body.
pub(crate) fn upsert(modified: u64, sent: u64, zip: u8, body: u8) -> Message {
    let mut digest = [0; 16];
    digest[0] = body;
    digest[1] = zip;
    digest[2..10].copy_from_slice(&modified.to_be_bytes());
    let (modified, sent, digest) = (TimeMs(modified), TimeMs(sent), Digest(digest));
    Message::Upsert(Upsert {
        version: Version { modified, sent, digest, zoneless: false },
        zip: numbered(zip),
    })
}

/// Marks an upsert's `modified` as having no time zone.
pub(crate) fn without_zone(message: Message) -> Message {
    let Message::Upsert(mut upsert) = message else { return message };
    upsert.version.zoneless = true;
    Message::Upsert(upsert)
}

/// A delete.
pub(crate) fn delete(sent: u64) -> Message {
    Message::Delete { sent: TimeMs(sent) }
}

/// The ZIP `0000n`.
pub(crate) fn numbered(zip: u8) -> Zip {
    Zip::Code([b'0', b'0', b'0', b'0', b'0' + zip])
}

/// Builds an unconditional admission, as the feed sends it.
pub(crate) fn admission(message: Message) -> Admission {
    let queued_at = message.sent();
    Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body: false }
}

/// Admits a message unconditionally.
pub(crate) fn admit(register: &mut Register, message: Message, context: &Context) -> Admitted {
    register.admit(admission(message), None, context)
}

/// A small, portable SplitMix64 generator.
pub(crate) struct Seeded(pub(crate) u64);

impl Seeded {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            items.swap(i, self.below(i + 1));
        }
    }
}
