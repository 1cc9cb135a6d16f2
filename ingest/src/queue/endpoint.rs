//! Chooses a service's endpoint, its region and the source of its credentials. Performs no I/O.

use http::Uri;
use platbook_protocol::loopback::is_loopback;

use super::s3_response::is_region;
use crate::config::QueueConfig;

/// The source of the credentials that sign requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signer {
    /// Dummy credentials, selected by `--no-sign-request`.
    Dummy,
    /// Static credentials from the environment or profile, or else dummy ones. None are fetched.
    Local,
    /// The default AWS credential chain.
    Found,
}

/// Chooses the credential source for `endpoint`, where `None` means AWS.
///
/// A loopback endpoint is a local queue or object store. Most of those do not verify signatures, so
/// there is no reason to wait for an instance metadata service that may not exist.
pub(super) fn signer(no_sign_request: bool, endpoint: Option<&str>) -> Signer {
    match (no_sign_request, endpoint) {
        (true, _) => Signer::Dummy,
        (false, Some(endpoint)) if is_local(endpoint) => Signer::Local,
        (false, _) => Signer::Found,
    }
}

fn is_local(endpoint: &str) -> bool {
    endpoint.trim().parse::<Uri>().is_ok_and(|uri| uri.host().is_some_and(is_loopback))
}

/// Returns the configured endpoint, or the origin of a non-AWS queue URL. The SDK does not derive
/// the endpoint from the queue URL by itself.
pub(super) fn of_queue(config: &QueueConfig) -> Option<String> {
    if config.endpoint_url.is_some() {
        return config.endpoint_url.clone();
    }
    let (scheme, rest) = config.queue_url.split_once("://")?;
    let authority = rest.split('/').next()?;
    let host = authority.split(':').next()?;
    let is_aws = host.ends_with(".amazonaws.com") || host.ends_with(".amazonaws.com.cn");
    (!is_aws).then(|| format!("{scheme}://{authority}"))
}

/// Returns the region that the URL of an AWS queue names. The SDK ignores it, and would look for
/// the queue in the machine's region.
pub(super) fn region_of(queue_url: &str) -> Option<String> {
    let host = queue_url.trim().parse::<Uri>().ok()?.host()?.to_ascii_lowercase();
    let mut domains = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws"].into_iter();
    let labels: Vec<&str> =
        domains.find_map(|domain| host.strip_suffix(domain))?.split('.').collect();
    let region = match labels[..] {
        ["sqs" | "sqs-fips", region] | [.., "sqs" | "sqs-fips", region, "vpce"] => region,
        // The legacy endpoints, which older queues still have in their URLs.
        [region, "queue"] => region,
        ["queue"] => "us-east-1",
        _ => return None,
    };
    is_region(region).then(|| region.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_an_aws_queue_url_names_its_region() {
        for (host, region) in [
            ("sqs.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("SQS.EU-WEST-1.amazonaws.com:443", Some("eu-west-1")),
            ("sqs-fips.us-west-2.amazonaws.com", Some("us-west-2")),
            ("sqs.cn-north-1.amazonaws.com.cn", Some("cn-north-1")),
            ("sqs.us-east-2.api.aws", Some("us-east-2")),
            ("vpce-0a-b1.sqs.us-east-2.vpce.amazonaws.com", Some("us-east-2")),
            ("ap-south-1.queue.amazonaws.com", Some("ap-south-1")),
            ("queue.amazonaws.com", Some("us-east-1")),
            ("sqs.amazonaws.com", None),
            ("sqs.eu-west-1.amazonaws.com.example.com", None),
            ("127.0.0.1:9324", None),
        ] {
            assert_eq!(region_of(&format!("https://{host}/1/q")).as_deref(), region, "{host}");
        }
    }

    #[test]
    fn a_non_aws_queue_url_determines_the_endpoint() {
        let endpoint = |queue_url: &str, endpoint_url: Option<&str>| {
            of_queue(&QueueConfig {
                queue_url: queue_url.to_string(),
                endpoint_url: endpoint_url.map(ToString::to_string),
                no_sign_request: false,
            })
        };
        let local = "http://127.0.0.1:9324/000000000000/listings";
        assert_eq!(endpoint(local, None).as_deref(), Some("http://127.0.0.1:9324"));
        assert_eq!(endpoint(local, Some("http://x")).as_deref(), Some("http://x"));
        assert_eq!(endpoint("https://sqs.eu-west-1.amazonaws.com/1/q", None), None);
    }

    #[test]
    fn a_loopback_service_needs_no_credentials() {
        let local = [
            "http://127.0.0.1:9324",
            "http://127.8.9.10",
            "https://127.0.0.1:9000/",
            "http://[::1]:9324",
            "http://[::ffff:127.0.0.1]:9324",
            "http://localhost:4566",
            "HTTP://LocalHost",
        ];
        for endpoint in local {
            assert_eq!(signer(false, Some(endpoint)), Signer::Local, "{endpoint}");
            assert_eq!(signer(true, Some(endpoint)), Signer::Dummy, "{endpoint}");
        }
    }

    #[test]
    fn non_loopback_hosts_use_the_default_credential_chain() {
        let others = [
            "http://10.0.0.1:9324",
            "http://[fe80::1]",
            "http://localhost.example.com",
            "http://127.0.0.1.example.com",
            "http://localhost@example.com",
            "https://sqs.eu-west-1.amazonaws.com",
            "",
            "http://",
        ];
        for endpoint in others {
            assert_eq!(signer(false, Some(endpoint)), Signer::Found, "{endpoint}");
        }
        assert_eq!(signer(false, None), Signer::Found);
        assert_eq!(signer(true, None), Signer::Dummy);
    }
}
