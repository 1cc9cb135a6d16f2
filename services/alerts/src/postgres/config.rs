//! Parses the `--database` URL. Errors never include any part of it.
//!
//! Unlike libpq, this client verifies the server's certificate whenever it uses TLS, and requires
//! TLS for a remote host unless the URL says otherwise.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use percent_encoding::percent_decode_str;
use platbook_tls::Certificate;
use rustls::client::WebPkiServerVerifier;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use super::pinned::Pinned;
use crate::users::address::is_loopback;

/// Marks the sessions that replicas may terminate when they stall.
pub(super) const APPLICATION_NAME: &str = "platbook-alerts";
/// The default limit for connecting to one of the URL's hosts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const EXPECTED: &str = "expected postgres://[USER[:PASSWORD]@]HOST[:PORT]/DATABASE[?PARAMETERS]";

pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) tls: ClientConfig,
}

pub(super) fn parse(url: &str) -> anyhow::Result<Settings> {
    let Some(("postgres" | "postgresql", rest)) = url.split_once("://") else { bail!(EXPECTED) };
    // Generated passwords often contain `@`, `/` or `?`, so the credentials are split off first.
    let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (server, query) = server.split_once('?').unwrap_or((server, ""));
    let mut mode = None;
    let mut root_file = None;
    let mut others = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=') {
            Some(("sslmode", value)) => mode = Some(ssl_mode(value)?),
            Some(("sslrootcert", "system")) => {}
            Some(("sslrootcert", path)) => root_file = Some(decode(path)?),
            _ => others.push(parameter),
        }
    }
    let mut config: Config = format!("postgres://{server}?{}", others.join("&"))
        .parse()
        .map_err(|_| anyhow!("invalid port or unsupported parameter; {EXPECTED}"))?;
    ensure!(!config.get_hosts().is_empty(), "the host is missing; {EXPECTED}");
    let hosts = config.get_hosts().len();
    ensure!(
        [0, 1, hosts].contains(&config.get_ports().len())
            && [0, hosts].contains(&config.get_hostaddrs().len()),
        "the numbers of hosts, ports and addresses differ"
    );
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    if !user.is_empty() {
        config.user(decode(user)?);
    }
    if !password.is_empty() {
        config.password(decode(password)?);
    }
    let may_be_plain = root_file.is_none() && is_local(&config);
    config.ssl_mode(mode.unwrap_or(if may_be_plain { SslMode::Disable } else { SslMode::Require }));
    config.application_name(APPLICATION_NAME);
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(CONNECT_TIMEOUT);
    }
    let tls = tls(root_file.as_deref(), config.get_ssl_mode())?;
    Ok(Settings { config, tls })
}

fn ssl_mode(value: &str) -> anyhow::Result<SslMode> {
    Ok(match value {
        "disable" => SslMode::Disable,
        "prefer" => SslMode::Prefer,
        "require" | "verify-ca" | "verify-full" => SslMode::Require,
        _ => bail!("sslmode: expected `disable`, `prefer`, `require` or `verify-full`"),
    })
}

fn is_local(config: &Config) -> bool {
    let is_local = |host: &Host| match host {
        Host::Tcp(name) => is_loopback(name),
        Host::Unix(_) => true,
    };
    config.get_hosts().iter().all(is_local)
        && config.get_hostaddrs().iter().all(|address| address.is_loopback())
}

fn tls(root_file: Option<&str>, mode: SslMode) -> anyhow::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    #[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?;
    let Some(path) = root_file else {
        return Ok(match mode {
            SslMode::Disable => builder.with_root_certificates(roots).with_no_client_auth(),
            _ => platbook_tls::system_client_config(None),
        });
    };
    let pem = std::fs::read(path).context("cannot read the file named by sslrootcert")?;
    let found = Certificate::read_all(&pem).map_err(|error| anyhow!("sslrootcert: {error}"))?;
    let certificates: Vec<_> = found.into_iter().map(|certificate| certificate.der).collect();
    roots.add_parsable_certificates(certificates.clone());
    ensure!(!roots.is_empty(), "sslrootcert: the file contains no certificate");
    let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build()?;
    let verifier = Arc::new(Pinned { standard, certificates });
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

fn decode(text: &str) -> anyhow::Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| anyhow!("invalid percent-encoding (write `%` as `%25`)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_host_requires_tls_by_default() {
        for (url, mode) in [
            ("postgres://a@db.example/homes", SslMode::Require),
            ("postgres://a@localhost,db.example:5433/homes", SslMode::Require),
            ("postgres://a@localhost/homes?hostaddr=192.0.2.1", SslMode::Require),
            ("postgres://a@localhost/homes?sslmode=verify-full", SslMode::Require),
            ("postgres://a@db.example/homes?sslmode=disable", SslMode::Disable),
            ("postgresql://a@[::1]:5433/homes", SslMode::Disable),
            ("postgres:///homes?host=/run/postgresql", SslMode::Disable),
        ] {
            assert_eq!(parse(url).unwrap().config.get_ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn a_password_may_be_literal_or_encoded_and_is_never_reported() {
        for password in ["a/b?c@d:e", "a%2Fb%3Fc%40d%3Ae"] {
            let config = parse(&format!("postgres://ada:{password}@localhost/x")).unwrap().config;
            assert_eq!(config.get_password(), Some(&b"a/b?c@d:e"[..]));
            assert_eq!((config.get_user(), config.get_dbname()), (Some("ada"), Some("x")));
        }
        for url in [
            "mysql://a:hunter2@localhost",
            "postgres://a:hunter2",
            "postgres://a:hunter2@",
            "postgres://a:hunter2%ff@localhost",
            "postgres://localhost?hunter2=1",
            "postgres://localhost?sslmode=hunter2",
        ] {
            let error = parse(url).err().expect(url);
            assert!(!format!("{error:?}").contains("hunter2"), "{url}");
        }
    }
}
