//! Tests of server verification and client authentication.

#![cfg(feature = "tls")]

use std::sync::Arc;
use std::time::Duration;

use crate::scripted::{Call, Duplex, Handshakes, Reply, Scripted, json, problem};
use platbook_client::{ArgumentError, Client, Error, WriteError, error};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::json as value;
use tokio_rustls::TlsAcceptor;

/// A certificate authority; each test makes one.
struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key.
struct Identity {
    certificate: rcgen::Certificate,
    key: KeyPair,
}

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Authority(CertifiedIssuer::self_signed(params, key).expect("an authority"))
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    fn issue(&self, name: &str) -> Identity {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new([name.to_string()]).expect("a name");
        Identity { certificate: params.signed_by(&key, &self.0).expect("is signed"), key }
    }

    /// Configures an HTTP/2 server for `localhost` that requires certificates issued by `clients`.
    fn server(&self, clients: Option<&Authority>) -> Handshakes {
        let identity = self.issue("localhost");
        #[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("versions");
        let builder = match clients {
            None => builder.with_no_client_auth(),
            Some(authority) => {
                let mut roots = RootCertStore::empty();
                roots.add(authority.0.der().clone()).expect("a root");
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                builder.with_client_cert_verifier(verifier.build().expect("a verifier"))
            }
        };
        let key = PrivateKeyDer::try_from(identity.key.serialize_der()).expect("a key");
        let chain = vec![identity.certificate.der().clone()];
        let mut config = builder.with_single_cert(chain, key).expect("they match");
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        Arc::new(move |stream| {
            let accepted = acceptor.accept(stream);
            Box::pin(async move { Ok(Box::new(accepted.await?) as Box<dyn Duplex>) })
        })
    }
}

async fn applied(_: Call) -> Reply {
    json(200, value!({"outcome": "applied"}))
}

const SHORT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_trusted_router_receives_the_token_over_http2_and_tls() {
    let authority = Authority::new();
    let router = Scripted::start_over("https", authority.server(None), applied).await;
    let client = Client::builder(&router.url).trust(authority.pem()).bearer_token("e30.e30.x");
    client.build().expect("valid").delete("a").await.expect("the call succeeds");
    let call = &router.calls()[0];
    assert_eq!(call.version, http::Version::HTTP_2);
    assert_eq!(call.headers["authorization"], "Bearer e30.e30.x");
}

#[tokio::test]
async fn a_router_without_a_trusted_certificate_gets_no_request() {
    let authority = Authority::new();
    let router = Scripted::start_over("https", authority.server(None), applied).await;
    let client = Client::builder(&router.url).trust(Authority::new().pem()).deadline(SHORT);
    let error = client.build().expect("valid").delete("a").await.expect_err("no trust");
    assert!(matches!(&error, WriteError::NotDone(Error::Unavailable { .. })), "{error:?}");
    assert!(error::chain(&error).contains("certificate"), "{}", error::chain(&error));
    assert!(router.calls().is_empty());
}

#[tokio::test]
async fn the_client_presents_its_certificate_for_mutual_tls() {
    let authority = Authority::new();
    let router = Scripted::start_over("https", authority.server(Some(&authority)), applied).await;
    let builder = || Client::builder(&router.url).trust(authority.pem()).deadline(SHORT);
    let client = builder().build().expect("valid");
    assert!(client.delete("a").await.is_err(), "no client certificate");
    let Identity { certificate, key } = authority.issue("service");
    let client = builder().identity(certificate.pem(), key.serialize_pem()).build();
    client.expect("valid").delete("a").await.expect("the call succeeds");
    assert_eq!(router.calls().len(), 1);
}

#[tokio::test]
async fn a_token_never_leaves_the_machine_in_the_clear() {
    let build = |url: &str| Client::builder(url).bearer_token("e30.e30.x").build();
    let refused = build("http://router.example:8080").expect_err("it would be readable");
    assert!(matches!(refused, ArgumentError::TokenInTheClear { .. }), "{refused}");
    assert!(build("https://router.example:8443").is_ok());
    assert!(build("http://127.0.0.1:8080").is_ok());
    let client = Client::builder("https://a").bearer_token("two words").build();
    assert!(matches!(client, Err(ArgumentError::Token)));
    let shown = format!("{:?}", build("http://127.0.0.1:8080").expect("valid"));
    assert!(!shown.contains("e30"), "{shown}");
}

#[tokio::test]
async fn a_rejected_token_is_reloaded_from_its_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token");
    std::fs::write(&file, "first\n").expect("written");
    let router = Scripted::start(|call| async move {
        match call.headers["authorization"].to_str() {
            Ok("Bearer second") => applied(call).await,
            _ => problem(401, "unauthorized"),
        }
    })
    .await;
    let client = Client::builder(&router.url).bearer_token_file(&file).build().expect("valid");
    let error = client.delete("a").await.expect_err("the first token is rejected");
    assert!(error.problem().is_some_and(|problem| problem.status == 401), "{error}");
    std::fs::write(&file, "second\n").expect("written");
    client.delete("a").await.expect("the second token is accepted");
    let tokens: Vec<_> =
        router.calls().iter().map(|c| c.headers["authorization"].clone()).collect();
    assert_eq!(tokens, ["Bearer first", "Bearer first", "Bearer second"]);
}
