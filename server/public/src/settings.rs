//! The flags of the public port and their validation.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use http::Uri;
use tokio::net::TcpListener;

use crate::acme::{Acme, Authority};
use crate::certificates::Certificates;
use crate::files::Files;
use crate::port::{PublicPort, Source};

/// The flags of the public port.
#[derive(Clone, Debug, clap::Args)]
pub struct PublicArgs {
    /// Also listen on this address, for browsers, programs and SQL clients on the internet
    #[arg(long, value_name = "ADDR", env = "PLATBOOK_CONSOLE_PUBLIC_LISTEN")]
    public_listen: Option<SocketAddr>,
    /// Obtain a certificate for --public-url and keep it here; this accepts the authority's terms
    #[arg(long, value_name = "DIR", env = "PLATBOOK_CONSOLE_ACME_DATA")]
    acme_data: Option<PathBuf>,
    #[command(flatten)]
    authority: Authority,
    /// PEM file with the certificate chain of --public-listen; reloaded when it changes
    #[arg(long, value_name = "FILE", env = "PLATBOOK_CONSOLE_CERTIFICATE")]
    certificate: Option<PathBuf>,
    /// PEM file with the private key of --certificate [default: the same file]
    #[arg(long, value_name = "FILE", env = "PLATBOOK_CONSOLE_CERTIFICATE_KEY")]
    certificate_key: Option<PathBuf>,
    /// Loopback address of the SQL server that clients reach through --public-listen
    #[arg(long, value_name = "ADDR", env = "PLATBOOK_CONSOLE_SQL_SERVER")]
    sql_server: Option<SocketAddr>,
}

/// A public port whose settings are valid.
struct Checked {
    address: SocketAddr,
    origin: String,
    source: Option<Source>,
}

impl PublicArgs {
    /// Binds the port, if there is one. `site` has the origin of a console with sign-in, and
    /// whether it is behind a proxy.
    pub async fn bind(
        self,
        site: Option<(&str, bool)>,
        certificates: Arc<Certificates>,
    ) -> Result<Option<PublicPort>> {
        let sql_server = self.sql_server;
        let Some(Checked { address, origin, source }) = self.open(site, &certificates).await?
        else {
            return Ok(None);
        };
        let listener = listen(address).await?;
        tracing::info!(address = %listener.local_addr()?, "public port listens");
        Ok(Some(PublicPort { listener, origin, source, certificates, sql_server }))
    }

    /// Checks the settings and reads the certificate, without binding the port.
    pub async fn probe(self, site: Option<(&str, bool)>) -> Result<()> {
        self.open(site, &Certificates::default()).await.map(drop)
    }

    async fn open(
        self,
        site: Option<(&str, bool)>,
        certificates: &Certificates,
    ) -> Result<Option<Checked>> {
        let Some(address) = self.public_listen else {
            ensure!(
                !self.is_encrypted() && self.sql_server.is_none(),
                "--acme-data, --certificate and --sql-server require --public-listen"
            );
            return Ok(None);
        };
        let (origin, is_behind_proxy) =
            site.context("--public-listen requires --members or --sign-in")?;
        let host = self.check(address, origin, is_behind_proxy)?;
        let source = if let Some(data) = &self.acme_data {
            Some(Source::Acme(Box::new(Acme::open(self.authority, data, host, certificates)?)))
        } else if let Some(chain) = self.certificate {
            let key = self.certificate_key.unwrap_or_else(|| chain.clone());
            let files = Files { chain, key, host };
            files.load(certificates).await?;
            Some(Source::Files(files))
        } else {
            None
        };
        Ok(Some(Checked { address, origin: origin.to_string(), source }))
    }

    fn is_encrypted(&self) -> bool {
        self.acme_data.is_some() || self.certificate.is_some()
    }

    /// Returns the host for which the certificate must be valid.
    fn check(&self, address: SocketAddr, origin: &str, is_behind_proxy: bool) -> Result<String> {
        let origin: Uri = origin.parse()?;
        let host = origin.host().unwrap_or_default().trim_matches(['[', ']']);
        ensure!(
            self.acme_data.is_none() || self.certificate.is_none(),
            "--acme-data cannot be combined with --certificate"
        );
        ensure!(
            self.certificate.is_some() || self.certificate_key.is_none(),
            "--certificate-key requires --certificate"
        );
        ensure!(
            self.is_encrypted() || is_behind_proxy || address.ip().is_loopback(),
            "{address} would be unencrypted: add --acme-data, --certificate or --behind-proxy"
        );
        ensure!(
            !self.is_encrypted() || origin.scheme_str() == Some("https"),
            "a certificate requires a --public-url that starts with https://"
        );
        ensure!(
            self.acme_data.is_none() || (host.contains('.') && host.parse::<IpAddr>().is_err()),
            "cannot obtain a certificate for `{host}`: use a domain name, or --certificate"
        );
        ensure!(
            self.sql_server.is_none_or(|server| server.ip().is_loopback()),
            "--sql-server must be a loopback address, because sessions reach it unencrypted"
        );
        Ok(host.to_string())
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener> {
    let bound = match TcpListener::bind(address).await {
        // The host may have no IPv6.
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse =>
        {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    };
    bound.map_err(|error| {
        let is_denied = error.kind() == ErrorKind::PermissionDenied;
        let remedy = if is_denied { "; a port below 1024 needs CAP_NET_BIND_SERVICE" } else { "" };
        anyhow!("cannot listen on {address}: {error}{remedy}")
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn settings_that_would_expose_traffic_or_cannot_work_are_refused() {
        let check = |flags: &str, origin, is_behind_proxy| {
            let command = PublicArgs::augment_args(Command::new("console").no_binary_name(true));
            let matches = command.get_matches_from(flags.split_whitespace());
            let args = PublicArgs::from_arg_matches(&matches).unwrap();
            args.check("[::]:443".parse().unwrap(), origin, is_behind_proxy)
        };
        let site = "https://homes.example:8443";
        for (flags, origin, cause) in [
            ("", site, "unencrypted"),
            ("--acme-data=a --certificate=b", site, "combined"),
            ("--certificate-key=a", site, "requires --certificate"),
            ("--certificate=a", "http://localhost", "https://"),
            ("--acme-data=a", "https://192.0.2.1", "domain name"),
            ("--certificate=a --sql-server=192.0.2.1:5433", site, "loopback"),
        ] {
            assert!(
                check(flags, origin, false).unwrap_err().to_string().contains(cause),
                "{flags}"
            );
        }
        assert_eq!(check("", site, true).unwrap(), "homes.example");
    }
}
