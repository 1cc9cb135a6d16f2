//! Signs HTTP requests with AWS Signature Version 4.

use std::time::{Duration, SystemTime};

use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SignatureLocation,
    SigningSettings, UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4;
use http::Request;

use crate::identity::{Credentials, Error, Identity, now};

/// The service and region for which a signature is valid.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The signing name of the service, such as `es`, `aoss` or `kafka-cluster`.
    pub service: &'a str,
    /// The region, such as `us-west-2`.
    pub region: &'a str,
}

impl Identity {
    /// Adds signature headers to `request`, which must have an absolute URI and will be sent with
    /// `body`.
    ///
    /// # Errors
    ///
    /// Fails if there are no credentials, or if a header value is not text.
    pub async fn sign<B>(
        &self,
        scope: Scope<'_>,
        request: &mut Request<B>,
        body: &[u8],
    ) -> Result<(), Error> {
        let mut settings = SigningSettings::default();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        apply(self.credentials().await?, scope, settings, now(), request, body)
    }

    /// Like [`Identity::sign`], for an S3 request without a body that is sent at `time`.
    ///
    /// # Errors
    ///
    /// Fails if there are no credentials, or if a header value is not text.
    pub async fn sign_s3(
        &self,
        region: &str,
        request: &mut Request<()>,
        time: SystemTime,
    ) -> Result<(), Error> {
        let mut settings = SigningSettings::default();
        // S3 signs paths without normalization or double encoding.
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let scope = Scope { service: "s3", region };
        apply(self.credentials().await?, scope, settings, time, request, b"")
    }

    /// Returns `url` with a query signature that authorizes a `GET` request for `validity`.
    ///
    /// # Errors
    ///
    /// Fails if there are no credentials, or if `url` is invalid.
    pub async fn presign(
        &self,
        scope: Scope<'_>,
        url: &str,
        validity: Duration,
    ) -> Result<String, Error> {
        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(validity);
        let mut request = Request::get(url).body(()).map_err(signing)?;
        apply(self.credentials().await?, scope, settings, now(), &mut request, b"")?;
        Ok(request.uri().to_string())
    }
}

fn apply<B>(
    credentials: Credentials,
    scope: Scope<'_>,
    settings: SigningSettings,
    time: SystemTime,
    request: &mut Request<B>,
    body: &[u8],
) -> Result<(), Error> {
    let identity = credentials.into();
    let parameters = v4::SigningParams::builder()
        .identity(&identity)
        .region(scope.region)
        .name(scope.service)
        .time(time)
        .settings(settings)
        .build()
        .map_err(signing)?;
    let mut headers = Vec::new();
    for (name, value) in request.headers() {
        headers.push((name.as_str(), value.to_str().map_err(signing)?));
    }
    let uri = request.uri().to_string();
    let body = SignableBody::Bytes(body);
    let signable = SignableRequest::new(request.method().as_str(), uri, headers.into_iter(), body);
    let signed = sign(signable.map_err(signing)?, &parameters.into()).map_err(signing)?;
    signed.into_parts().0.apply_to_request_http1x(request);
    Ok(())
}

fn signing(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Signing(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The case `get-vanilla` of the AWS Signature Version 4 test suite.
    #[test]
    fn the_signature_matches_the_published_example() {
        let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        let credentials = Credentials::new("AKIDEXAMPLE", secret, None, None, "test");
        let scope = Scope { service: "service", region: "us-east-1" };
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_440_938_160);
        let mut request = Request::get("https://example.amazonaws.com/").body(()).unwrap();
        apply(credentials, scope, SigningSettings::default(), time, &mut request, b"").unwrap();
        let signature = "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31";
        assert!(request.headers()["authorization"].to_str().unwrap().ends_with(signature));
    }
}
