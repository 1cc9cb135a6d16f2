//! The stable error codes used in router responses, the quarantine and CLI output. A code is never
//! renamed or reused.

use std::fmt;

use crate::register::Label;

/// The class of an error, which indicates who must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorClass {
    /// The message or listing is invalid. Retrying cannot help, so it is quarantined.
    Message,
    /// The request is invalid, and the caller must change it.
    Request,
    /// The request conflicts with the current state and had no effect.
    State,
    /// The service failed; the request itself is valid.
    Service,
}

macro_rules! codes {
    ($(
        $(#[$doc:meta])*
        $name:ident = $text:literal, $status:literal, $class:ident, $title:literal;
    )*) => {
        /// A stable problem code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $($(#[$doc])* $name,)*
        }

        impl Code {
            /// Every code.
            pub const ALL: &[Code] = &[$(Code::$name,)*];

            /// Returns the code's stable string form.
            pub const fn as_str(self) -> &'static str {
                match self { $(Code::$name => $text,)* }
            }

            /// HTTP status.
            pub const fn status(self) -> u16 {
                match self { $(Code::$name => $status,)* }
            }

            /// Returns the error class.
            pub const fn class(self) -> ErrorClass {
                match self { $(Code::$name => ErrorClass::$class,)* }
            }


            /// Returns a short description that is the same for every occurrence.
            pub const fn title(self) -> &'static str {
                match self { $(Code::$name => $title,)* }
            }
        }
    };
}

codes! {
    /// The input is not RFC 8259 JSON, or has a string or number that common parsers reject.
    BadJson = "bad_json", 400, Message, "not valid JSON";
    /// The input is not valid UTF-8.
    BadUtf8 = "bad_utf8", 400, Message, "not valid UTF-8";
    /// The configured ID field is missing.
    NoId = "no_id", 400, Message, "missing listing id";
    /// An id that is empty or holds control characters.
    BadId = "bad_id", 400, Message, "invalid listing id";
    /// An id longer than 255 bytes.
    IdTooLong = "id_too_long", 400, Message, "listing id too long";
    /// The id in the path and the id in the body differ.
    IdMismatch = "id_mismatch", 400, Request, "listing id mismatch";
    /// An upsert without a listing.
    NoListing = "no_listing", 400, Message, "no listing";
    /// A listing larger than 1 MiB.
    ListingTooLarge = "listing_too_large", 413, Message, "listing too large";
    /// JSON nested deeper than 128.
    TooDeep = "too_deep", 400, Message, "nesting too deep";
    /// A field of the wrong type.
    BadField = "bad_field", 400, Message, "field of the wrong type";
    /// An `op` that is neither `upsert` nor `delete`.
    UnknownOp = "unknown_op", 400, Message, "unknown operation";
    /// The message lacks the sequence number that `sequenced` ordering requires.
    NoSequence = "no_sequence", 400, Message, "no sequence";
    /// The ID is unknown and the message predates the tombstone retention.
    TooOld = "too_old", 409, Message, "message too old";
    /// The object that a message points to does not exist.
    PointerMissing = "pointer_missing", 422, Message, "referenced object not found";
    /// A `sent` too far ahead of the cluster's time.
    SentInFuture = "sent_in_future", 400, Request, "sent timestamp is in the future";
    /// A ZIP that is not five digits, ZIP+4 or `unknown`.
    BadZip = "bad_zip", 400, Request, "invalid ZIP";
    /// A query parameter that is unknown or has no usable value.
    BadQuery = "bad_query", 400, Request, "invalid query parameter";
    /// A filter that no listing can match.
    ImpossibleFilter = "impossible_filter", 400, Request, "impossible filter";
    /// An unknown change stream mode.
    UnknownMode = "unknown_mode", 400, Request, "unknown mode";
    /// A header without a usable value.
    BadHeader = "bad_header", 400, Request, "bad header";
    /// A paging cursor that this service did not issue.
    BadCursor = "bad_cursor", 400, Request, "bad cursor";
    /// A request body larger than 64 MiB.
    BodyTooLarge = "body_too_large", 413, Request, "request body too large";
    /// Too many IDs for one comparison.
    TooManyIds = "too_many_ids", 400, Request, "too many ids";
    /// A header block larger than 32 KiB.
    HeaderTooLarge = "header_too_large", 431, Request, "request header too large";
    /// A malformed or corrupt resume token.
    BadToken = "bad_token", 400, Request, "invalid resume token";
    /// A token longer than the limit.
    TokenTooLong = "token_too_long", 400, Request, "resume token too long";
    /// A token of a format that this build does not read.
    TokenVersion = "token_version", 400, Request, "unsupported resume token version";
    /// A token of another cluster.
    TokenCluster = "token_cluster", 400, Request, "resume token belongs to another cluster";
    /// A resume token that does not cover the requested data.
    TokenScope = "token_scope", 400, Request, "resume token does not cover this request";
    /// A resume token from an earlier history, for example from before a restore.
    TokenIncarnation = "token_incarnation", 410, State, "token of an earlier incarnation";
    /// A resume token beyond the last change.
    TokenFuture = "token_future", 400, Request, "resume token is ahead of the change stream";
    /// A resume token older than the retained changes.
    TokenTooOld = "token_too_old", 410, State, "resume token expired";
    /// An invalid group name, member name or group setting.
    BadGroup = "bad_group", 400, Request, "invalid consumer group";
    /// The consumer group does not exist.
    GroupNotFound = "group_not_found", 404, State, "no such group";
    /// There is a group of this name with other settings.
    GroupExists = "group_exists", 409, State, "group exists with different settings";
    /// The limit on groups or group members has been reached.
    GroupFull = "group_full", 409, State, "group or member limit reached";
    /// Another member has claimed the shard, or the group was repositioned.
    StaleGeneration = "stale_generation", 409, State, "shard reassigned to another group member";
    /// An acknowledgement of changes that were not delivered to the group.
    AckPastDelivery = "ack_past_delivery", 400, Request, "acknowledged past the delivered changes";
    /// Missing or invalid credentials.
    Unauthorized = "unauthorized", 401, Request, "not authenticated";
    /// The credentials do not permit the request.
    Forbidden = "forbidden", 403, Request, "not allowed";
    /// A plaintext request to a TLS port.
    TlsRequired = "tls_required", 400, Request, "TLS is required";
    /// No such path.
    NotFound = "not_found", 404, Request, "no such resource";
    /// The path does not support the request method.
    MethodNotAllowed = "method_not_allowed", 405, Request, "method not allowed";
    /// None of the formats in `Accept` is offered.
    NotAcceptable = "not_acceptable", 406, Request, "no acceptable format";
    /// An unsupported content type or encoding.
    UnsupportedMediaType = "unsupported_media_type", 415, Request, "unsupported media type";
    /// An HTTP/1.0 request, for which a truncated streaming response would be undetectable.
    HttpVersion = "http_version", 505, Request, "HTTP/1.1 or later is required";
    /// The request did not arrive in time.
    RequestTimeout = "request_timeout", 408, Request, "request timed out";
    /// No such listing.
    ListingNotFound = "listing_not_found", 404, State, "no such listing";
    /// An upgrade cannot be finished while a node runs an earlier release.
    EarlierRelease = "earlier_release", 409, State, "a node runs an earlier release";
    /// `If-Match` does not match the current revision.
    PreconditionFailed = "precondition_failed", 412, State, "precondition failed";
    /// Too many requests are in flight.
    Overloaded = "overloaded", 429, Service, "overloaded";
    /// The process is starting or draining.
    NotReady = "not_ready", 503, Service, "not ready";
    /// The shard had no quorum or no leader before the deadline. The request had no effect.
    ShardUnavailable = "shard_unavailable", 503, Service, "shard unavailable";
    /// The deadline passed and the write may still happen.
    OutcomeUnknown = "outcome_unknown", 504, Service, "outcome unknown";
    /// The shard is read-only because its disks are nearly full.
    DiskFull = "disk_full", 507, Service, "disk full";
    /// The quarantine has reached its cap.
    QuarantineFull = "quarantine_full", 507, Service, "quarantine full";
    /// A bug in Platbook.
    Internal = "internal", 500, Service, "internal error";
}

impl Code {
    /// Parses a code from its string form.
    pub fn try_parse(text: &str) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.as_str() == text)
    }

    /// Returns whether a retry may succeed. A retryable request is known to have had no effect.
    pub const fn retryable(self) -> bool {
        matches!(self, Code::Overloaded | Code::NotReady | Code::ShardUnavailable)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The outcome of one message, as reported to users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The message was applied.
    Applied,
    /// The body is identical and only `sent` is newer, so there is no new revision or change.
    Unchanged,
    /// The message was already received.
    Duplicate,
    /// A newer message supersedes this one.
    Stale,
    /// Recorded, but the two clocks disagree about it.
    Suspect,
    /// Not applied, for this reason.
    Rejected(Code),
}

impl Outcome {
    /// Returns the outcome's stable name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Outcome::Applied => "applied",
            Outcome::Unchanged => "unchanged",
            Outcome::Duplicate => "duplicate",
            Outcome::Stale => "stale",
            Outcome::Suspect => "suspect",
            Outcome::Rejected(_) => "rejected",
        }
    }
}

impl From<Label> for Outcome {
    fn from(label: Label) -> Outcome {
        match label {
            Label::Applied => Outcome::Applied,
            Label::Unchanged => Outcome::Unchanged,
            Label::Duplicate => Outcome::Duplicate,
            Label::Stale => Outcome::Stale,
            Label::Suspect => Outcome::Suspect,
        }
    }
}

/// An `application/problem+json` (RFC 9457) error response with an additional `code` field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The error code.
    pub code: Code,
    /// A human-readable description of this occurrence.
    pub detail: String,
}

impl Problem {
    /// Media type of [`Problem::to_json`].
    pub const MEDIA_TYPE: &str = "application/problem+json";

    /// Creates a problem from a code and a description.
    pub fn new(code: Code, detail: impl Into<String>) -> Problem {
        Problem { code, detail: detail.into() }
    }

    /// Serialises the response body.
    pub fn to_json(&self) -> String {
        self.to_value().to_string()
    }

    /// Returns the body as a JSON object, to which callers can add fields.
    pub fn to_value(&self) -> serde_json::Value {
        serde_json::json!({
            "type": "about:blank",
            "title": self.code.title(),
            "status": self.code.status(),
            "code": self.code.as_str(),
            "detail": self.detail,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_code_has_its_own_text_and_is_found_by_it() {
        let texts: BTreeSet<&str> = Code::ALL.iter().map(|code| code.as_str()).collect();
        assert_eq!(texts.len(), Code::ALL.len());
        for &code in Code::ALL {
            assert_eq!(Code::try_parse(code.as_str()), Some(code));
            assert!((400..600).contains(&code.status()), "{code}");
            let is_word = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_';
            assert!(code.as_str().bytes().all(is_word), "{code}");
        }
        assert_eq!(Code::try_parse("no such code"), None);
    }

    #[test]
    fn message_errors_are_not_retryable() {
        for &code in Code::ALL {
            assert!(!(code.retryable() && code.class() != ErrorClass::Service), "{code}");
        }
        assert!(!Code::OutcomeUnknown.retryable(), "unknown is not refused");
    }

    #[test]
    fn a_problem_serializes_with_its_code() {
        let problem = Problem::new(Code::BadZip, "`9411\"` is no ZIP");
        let json: serde_json::Value = serde_json::from_str(&problem.to_json()).expect("JSON");
        assert_eq!(json["code"], "bad_zip");
        assert_eq!(json["status"], 400);
        assert_eq!(json["detail"], "`9411\"` is no ZIP");
    }
}
