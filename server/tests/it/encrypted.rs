//! Tests of TLS requirements, connection renewal and revocation.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::put;
use platbook_client::Client;
use platbook_server::{Clock, Limits, Security, SecurityFlags, Server};
use platbook_tls::{Dialer, Identity, IdentityUsage, Pem, Source};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const ID: &str = "spiffe://platbook/platbook/node/lost";

/// Returns a certificate for localhost and its CA.
fn pem() -> Pem {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authorities = params.self_signed(&key).unwrap().pem().into_bytes();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_string()]).unwrap();
    params.subject_alt_names.push(SanType::URI(ID.try_into().unwrap()));
    let certificate = params.signed_by(&key, &issuer).unwrap().pem().into_bytes();
    Pem { certificate, key: key.serialize_pem().into_bytes(), authorities }
}

fn security(flags: SecurityFlags) -> Security {
    flags.open(Clock::system()).unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test]
async fn connection_renewal_does_not_fail_requests() {
    let pem = pem();
    let tls = Some(Source::memory(pem.clone()));
    let security = security(SecurityFlags { tls, ..SecurityFlags::default() });
    let limits = Limits { encrypted_age_max: Some(Duration::from_millis(50)), ..Limits::default() };
    let server = Server::bind(([127, 0, 0, 1], 0).into(), security, limits).await.unwrap();
    let (address, stop) = (server.address(), CancellationToken::new());
    let written = r#"{"outcome":"applied","revision":"1"}"#;
    let service = Router::new().route("/v1/listings/{id}", put(async move || written));
    let serving = tokio::spawn(server.serve(service, stop.clone()));
    for is_http1 in [false, true] {
        let builder = Client::builder(format!("https://{address}")).trust(pem.authorities.clone());
        let builder = if is_http1 { builder.http1() } else { builder };
        let client = builder.build().unwrap();
        let until = tokio::time::Instant::now() + Duration::from_millis(600);
        let mut calls = 0;
        while tokio::time::Instant::now() < until {
            // Writes are not retried, so an interrupted one would fail with an unknown outcome.
            let sent = client.put("7", "{}").await;
            assert!(sent.is_ok(), "call {calls}, HTTP/1.1: {is_http1}: {sent:?}");
            calls += 1;
        }
        assert!(calls > 20, "{calls} calls");
    }
    stop.cancel();
    serving.await.unwrap();
}

#[tokio::test]
async fn a_non_loopback_address_requires_tls_or_insecure() {
    // The address is not local, but the TLS requirement is checked before binding.
    let elsewhere: SocketAddr = ([192, 0, 2, 1], 1).into();
    let said = async |security| {
        let bound = Server::bind(elsewhere, security, Limits::default()).await;
        bound.expect_err("the address is not local").to_string()
    };
    assert!(said(Security::default()).await.contains("--tls DIR"));
    let tls = Some(Source::memory(pem()));
    for allowed in [Security::plain(true), security(SecurityFlags { tls, ..Default::default() })] {
        assert!(said(allowed).await.contains("cannot listen"));
    }
    let alone = SecurityFlags { auth: true, ..SecurityFlags::default() }.open(Clock::system());
    assert!(alone.expect_err("no caller can authenticate").to_string().contains("--access"));
}

#[tokio::test]
async fn a_connection_ends_when_its_certificate_is_revoked() {
    let (pem, dir) = (pem(), tempfile::tempdir().unwrap());
    let file = dir.path().join("access.toml");
    std::fs::write(&file, "").unwrap();
    let (tls, access) = (Some(Source::memory(pem.clone())), Some(file.clone()));
    let security = security(SecurityFlags { tls, access, ..SecurityFlags::default() });
    // Keep the connection from timing out.
    let limits = Limits { header_timeout: Duration::from_secs(600), ..Limits::default() };
    let server = Server::bind(([127, 0, 0, 1], 0).into(), security, limits).await.unwrap();
    let (address, stop) = (server.address(), CancellationToken::new());
    let serving = tokio::spawn(server.serve(Router::new(), stop.clone()));
    let identity = Identity::open(Source::memory(pem), IdentityUsage::Server).unwrap();
    let dialer = Dialer::new(Some(identity), false);
    let mut connection = dialer.dial(|| TcpStream::connect(address)).await.unwrap();
    let mut received = Vec::new();
    let early = connection.read_to_end(&mut received);
    let early = tokio::time::timeout(Duration::from_secs(1), early).await;
    assert!(early.is_err(), "the connection stays open");
    std::fs::write(&file, format!("[revoked]\nsubjects = [\"{ID}\"]")).unwrap();
    let ended = connection.read_to_end(&mut received);
    // A read error also means that the connection was closed.
    let _ = tokio::time::timeout(Duration::from_secs(20), ended).await.expect("it ends");
    stop.cancel();
    serving.await.unwrap();
}
