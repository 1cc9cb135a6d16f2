//! Authenticates and authorizes each request before its body is read or the service is called.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, Request};
use http_body::Body;
use tracing::debug;

use super::caller::Caller;
use super::permission::RequiredAccess;
use super::refusal::{Reason, Refusal};
use super::revocation::RevocationId;
use crate::browser;
use crate::connection::Peer;
use crate::drained_body::DrainedBody;
use crate::security::Security;

/// Maps a request's method and path to the access that it requires.
pub(crate) type Needs = fn(&Method, &str) -> RequiredAccess;

/// A callback that receives the source address and the reason of each denied request.
pub(crate) type OnRefused = dyn Fn(IpAddr, &str) + Send + Sync;

/// The default policy: health probes are public, and all other routes require authentication.
pub(crate) fn needs_of_status(method: &Method, path: &str) -> RequiredAccess {
    match (method, path) {
        (&Method::GET, "/healthz" | "/readyz") => RequiredAccess::Nothing,
        (_, _) => RequiredAccess::Identity,
    }
}

/// The access policy of one listener.
pub(crate) struct Gate {
    pub(crate) security: Security,
    pub(crate) address: SocketAddr,
    pub(crate) needs: Needs,
    pub(crate) on_refused: Arc<OnRefused>,
}

impl Gate {
    /// Returns the current time in Unix seconds, or 0 if authentication is not configured.
    pub(crate) fn now(&self) -> u64 {
        self.security.access.as_ref().map_or(0, |access| access.now() as u64)
    }

    /// Completes when the peer's certificate, which `key` identifies, is revoked.
    pub(crate) async fn revoked(&self, peer: &Peer, key: Option<RevocationId>) {
        match (&self.security.access, &peer.certificate) {
            (Some(access), Some(certificate)) => access.revoked(certificate, key).await,
            _ => std::future::pending().await,
        }
    }

    /// Returns whether plaintext requests are served.
    fn serves_plain(&self) -> bool {
        let Security { identity, insecure, .. } = &self.security;
        self.address.ip().is_loopback() || *insecure || identity.is_none()
    }

    /// Returns whether anonymous callers have full access.
    fn is_open(&self) -> bool {
        let Security { insecure, auth, access, .. } = &self.security;
        let has_issuers = || access.as_ref().is_some_and(|access| access.rules().has_issuers());
        !auth && (self.address.ip().is_loopback() || (*insecure && !has_issuers()))
    }

    /// Returns whether the audit log is enabled.
    pub(crate) fn is_audited(&self) -> bool {
        self.security.access.is_some() && !self.is_open()
    }

    /// Returns whether the audit log includes reads.
    pub(crate) fn audits_reads(&self) -> bool {
        self.security.audit_reads
    }

    /// Authorizes a request and adds its peer and caller as extensions. The body of a denied
    /// request is drained, so that the client receives the response.
    pub(crate) async fn admit<B: Body<Data = Bytes> + Unpin + Send + 'static>(
        &self,
        mut request: Request<B>,
        peer: &Peer,
        key: Option<RevocationId>,
    ) -> Result<Request<B>, Refusal> {
        match self.caller(&request, peer, key).await {
            Ok(Some(caller)) => {
                request.extensions_mut().insert(caller);
            }
            Ok(None) => {}
            Err(refusal) => {
                self.security.refusals.count(refusal.reason);
                (self.on_refused)(peer.address.ip(), refusal.detail());
                let (from, reason) = (peer.address, refusal.reason.as_str());
                debug!(%from, reason, detail = refusal.detail(), "request refused");
                drop(DrainedBody::of(request));
                return Err(refusal);
            }
        }
        request.extensions_mut().insert(peer.clone());
        Ok(request)
    }

    async fn caller<B>(
        &self,
        request: &Request<B>,
        peer: &Peer,
        key: Option<RevocationId>,
    ) -> Result<Option<Caller>, Refusal> {
        if self.address.ip().is_loopback()
            && let Some(reason) = browser::refusal(request, self.address.port())
        {
            return Err(Refusal::new(Reason::Page, reason));
        }
        let need = (self.needs)(request.method(), request.uri().path());
        self.authorize(bearer(request.headers()), peer, key, need).await
    }

    /// Checks a token, or else the peer's certificate. An unreadable token matters only if
    /// credentials are needed.
    pub(super) async fn authorize(
        &self,
        token: Result<Option<&str>, Reason>,
        peer: &Peer,
        key: Option<RevocationId>,
        need: RequiredAccess,
    ) -> Result<Option<Caller>, Refusal> {
        if !peer.is_encrypted && !self.serves_plain() {
            return Err(Reason::TlsRequired.into());
        }
        let (Some(access), false) = (&self.security.access, need == RequiredAccess::Nothing) else {
            return Ok(None);
        };
        let caller = match (token?, &peer.certificate) {
            (Some(token), _) => access.authenticate_token(token).await?,
            (None, Some(certificate)) => access.of_certificate(certificate, key)?,
            (None, None) if self.is_open() => return Ok(None),
            (None, None) => {
                // Nodes accept only certificates, so a bearer challenge would be misleading.
                let is_node = matches!(need, RequiredAccess::Role(_));
                return Err(if is_node { Reason::Forbidden } else { Reason::Missing }.into());
            }
        };
        caller.check(need).map_err(|reason| match (reason, need) {
            (Reason::Forbidden, RequiredAccess::Permission(needed)) => Refusal::lacking(needed),
            _ => reason.into(),
        })?;
        Ok(Some(caller))
    }
}

/// Extracts the bearer token from the `Authorization` header.
fn bearer(headers: &HeaderMap) -> Result<Option<&str>, Reason> {
    let mut all = headers.get_all(AUTHORIZATION).iter();
    let Some(first) = all.next() else { return Ok(None) };
    if all.next().is_some() {
        return Err(Reason::Malformed);
    }
    let text = first.to_str().map_err(|_| Reason::Malformed)?;
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
        Some(_) | None => Err(Reason::Missing),
    }
}

#[cfg(test)]
mod tests {
    use platbook_tls::{PeerCertificate, Pem, Role, Source};
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;
    use crate::access::permission::Permission;
    use crate::clock::Clock;
    use crate::security::SecurityFlags;

    /// Returns a self-signed certificate that is also its own CA.
    fn tls() -> Source {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authorities = params.self_signed(&key).unwrap().pem().into_bytes();
        let issuer = rcgen::Issuer::new(params, key);
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::default().signed_by(&key, &issuer).unwrap();
        let key = key.serialize_pem().into_bytes();
        Source::memory(Pem { certificate: certificate.pem().into_bytes(), key, authorities })
    }

    /// Returns the denial reasons for an anonymous request in plaintext and over TLS.
    async fn anonymous(address: &str, flags: SecurityFlags) -> [Option<Reason>; 2] {
        let security = flags.open(Clock::system()).unwrap_or_else(|error| panic!("{error}"));
        let gate = Gate {
            security,
            address: address.parse().unwrap(),
            needs: |_, _| RequiredAccess::Permission(Permission::Read),
            on_refused: Arc::new(|_, _| {}),
        };
        let mut found = [None; 2];
        for (at, is_encrypted) in [false, true].into_iter().enumerate() {
            let peer =
                Peer { address: "127.0.0.1:9".parse().unwrap(), is_encrypted, certificate: None };
            let request = Request::get("/v1/listings/7").body(String::new()).unwrap();
            found[at] = gate.admit(request, &peer, None).await.err().map(|refusal| refusal.reason);
        }
        found
    }

    #[tokio::test]
    async fn anonymous_access_matches_the_documentation() {
        let (missing, plain) = (Some(Reason::Missing), Some(Reason::TlsRequired));
        let (here, there) = ("127.0.0.1:8080", "10.0.0.1:8080");
        // Columns: address, --tls, --insecure, --auth, and the results for anonymous requests.
        let rows = [
            (here, false, false, false, [None, None]),
            (here, true, false, false, [None, None]),
            (here, true, false, true, [missing, missing]),
            (there, false, true, false, [None, None]),
            (there, true, false, false, [plain, missing]),
            (there, true, true, false, [None, None]),
            (there, true, true, true, [missing, missing]),
        ];
        for (address, with_tls, insecure, auth, wanted) in rows {
            let tls = with_tls.then(tls);
            let flags = SecurityFlags { tls, insecure, auth, ..SecurityFlags::default() };
            let shown = format!("{address} {flags:?}");
            assert_eq!(anonymous(address, flags).await, wanted, "{shown}");
        }
        let dir = tempfile::tempdir().unwrap();
        let access = dir.path().join("access.toml");
        std::fs::write(&access, "[issuers.\"https://a\"]\naudience = \"b\"").unwrap();
        let flags =
            SecurityFlags { access: Some(access), insecure: true, ..SecurityFlags::default() };
        assert_eq!(anonymous(there, flags).await, [missing, missing], "an issuer is configured");
    }

    #[tokio::test]
    async fn a_presented_certificate_is_also_checked_on_loopback() {
        let flags = SecurityFlags { tls: Some(tls()), ..SecurityFlags::default() };
        let gate = Gate {
            security: flags.open(Clock::system()).unwrap(),
            address: "127.0.0.1:1".parse().unwrap(),
            needs: |_, _| RequiredAccess::Role(&[Role::Node]),
            on_refused: Arc::new(|_, _| {}),
        };
        for (role, is_admitted) in [(Role::Node, true), (Role::Client, false)] {
            let id = format!("spiffe://a/platbook/{role}/b").into();
            let shown = PeerCertificate { id, role: Some(role), scope: None, ends: u64::MAX };
            let address = "127.0.0.1:9".parse().unwrap();
            let certificate = Some(Arc::new(shown));
            let peer = Peer { address, is_encrypted: true, certificate };
            let request = Request::post("/raft/link").body(String::new()).unwrap();
            assert_eq!(gate.admit(request, &peer, None).await.is_ok(), is_admitted, "{role}");
        }
    }
}
