//! Classifies S3 error responses. Performs no I/O.

use super::objects::FetchError;
use super::redact::redact;

/// Maximum length of the retained error text, in bytes.
const REASON_BYTES_MAX: usize = 300;
/// Longest name of a region.
const REGION_BYTES_MAX: usize = 32;
/// Error codes caused by this machine's clock or credentials rather than by the object.
const OURS: [&str; 6] = [
    "RequestTimeTooSkewed",
    "ExpiredToken",
    "InvalidToken",
    "TokenRefreshRequired",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
];

/// A response that does not contain the object.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The bucket is in this region, whose name has been validated.
    Elsewhere(String),
    /// The clock or the credentials are wrong. Refreshing the credentials may help.
    Keys(FetchError),
    /// Any other failure, which ends this fetch.
    Final(FetchError),
}

/// Classifies a non-200 response to a request signed for `region`. `bucket_region` is the
/// `x-amz-bucket-region` header.
pub(super) fn read(status: u16, bucket_region: Option<&str>, body: &[u8], region: &str) -> Refusal {
    let text = String::from_utf8_lossy(body);
    let code = element(&text, "Code").unwrap_or_default();
    // Take only a region name from the response, never a host. Otherwise a response could direct
    // signed requests to an arbitrary server.
    let bucket_region = bucket_region.filter(|name| is_region(name));
    let named = match (status, code) {
        (301 | 307 | 400, _) if bucket_region.is_some() => bucket_region,
        (400, "AuthorizationHeaderMalformed") => element(&text, "Region"),
        (_, _) => None,
    };
    if let Some(there) = named.filter(|there| *there != region && is_region(there)) {
        return Refusal::Elsewhere(there.to_string());
    }
    let end = text.floor_char_boundary(REASON_BYTES_MAX);
    let reason = redact(&text[..end]);
    let unavailable = |advice: &str| {
        let reason = format!("status {status} {code}{advice}");
        FetchError::Unavailable { reason }
    };
    match (status, code) {
        (_, "RequestTimeTooSkewed") => {
            Refusal::Keys(unavailable(": this machine's clock is wrong; check NTP"))
        }
        (_, code) if OURS.contains(&code) => {
            Refusal::Keys(unavailable(": renew or correct the AWS credentials of the ingester"))
        }
        (404, _) => Refusal::Final(FetchError::Missing),
        // S3 returns 307 for a new bucket until its DNS name has propagated.
        (307 | 429 | 500.., _) => Refusal::Final(unavailable("")),
        (_, _) => Refusal::Final(FetchError::Refused { status, reason }),
    }
}

/// The text of the first element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}

/// Returns whether `name` has the form of an AWS region and is safe to use in a host name.
pub(super) fn is_region(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=REGION_BYTES_MAX).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.chars().all(fits)
}

/// Scheme and host of S3 in a region.
pub(super) fn aws_endpoint(region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://s3.{region}.amazonaws.com{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: &str, more: &str) -> Vec<u8> {
        format!("<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code>{more}</Error>").into_bytes()
    }

    #[test]
    fn a_region_comes_from_the_header_or_from_a_malformed_authorization() {
        let there = |status, header, body: &[u8]| match read(status, header, body, "us-east-1") {
            Refusal::Elsewhere(region) => Some(region),
            Refusal::Keys(_) | Refusal::Final(_) => None,
        };
        let eu = Some("eu-west-1".to_string());
        let moved = error("PermanentRedirect", "<Endpoint>evil.example.com</Endpoint>");
        for status in [301, 307, 400] {
            assert_eq!(there(status, Some("eu-west-1"), &moved), eu, "{status}");
        }
        let malformed = error("AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>");
        assert_eq!(there(400, None, &malformed), eu);
        assert_eq!(there(301, None, &moved), None, "no region is named");
        assert_eq!(there(400, None, &error("InvalidRequest", "<Region>eu-west-1</Region>")), None);
        assert_eq!(there(301, Some("us-east-1"), &moved), None, "the region is unchanged");
        assert_eq!(there(403, Some("eu-west-1"), &error("AccessDenied", "")), None);
    }

    #[test]
    fn an_invalid_region_is_not_followed() {
        let long = "a".repeat(REGION_BYTES_MAX + 1);
        for name in ["", "evil.example.com", "a/b", "a@b", "a:1", "EU", "-a", "a-", "é", &long] {
            let read = read(301, Some(name), b"", "us-east-1");
            assert!(matches!(read, Refusal::Final(FetchError::Refused { .. })), "{name}");
        }
    }

    #[test]
    fn clock_skew_and_expired_credentials_are_retryable() {
        for code in OURS {
            let Refusal::Keys(error) = read(403, None, &error(code, ""), "us-east-1") else {
                panic!("{code} is about an object");
            };
            assert!(error.retryable(), "{code}");
            assert!(error.to_string().contains(code), "{error}");
        }
    }

    #[test]
    fn other_responses_are_missing_transient_or_rejected() {
        let read = |status, body: &[u8]| match read(status, None, body, "us-east-1") {
            Refusal::Final(error) => error,
            other => panic!("{other:?}"),
        };
        assert_eq!(read(404, &error("NoSuchKey", "")), FetchError::Missing);
        assert!(read(307, b"").retryable());
        assert!(read(503, &error("SlowDown", "")).retryable());
        let refused = read(403, &error("AccessDenied", &"é".repeat(REASON_BYTES_MAX)));
        assert!(matches!(&refused, FetchError::Refused { status: 403, .. }));
        assert!(refused.to_string().contains("s3:GetObject"), "{refused}");
    }

    #[test]
    fn every_region_has_its_host_at_aws() {
        assert_eq!(aws_endpoint("eu-west-1"), "https://s3.eu-west-1.amazonaws.com");
        assert_eq!(aws_endpoint("cn-north-1"), "https://s3.cn-north-1.amazonaws.com.cn");
    }
}
