//! A process's certificate, key and trusted CAs, with automatic reloading.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tracing::{info, warn};

use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::keys::{Keys, provider};
use crate::role::{PeerCertificate, Role, Roles};
use crate::source::{IdentityUsage, Source};
use crate::stream::Stream;
use crate::verify::CurrentKeys;

/// How often the files are checked for changes. Their contents are compared, because file system
/// events are missed when a symbolic link is swapped, as Kubernetes does.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// A certificate, its key and the trusted CAs. New connections use renewed files if the key,
/// validity period and chain are valid. Otherwise the previous files remain in use.
pub struct Identity {
    source: Source,
    wanted: IdentityUsage,
    roles: Roles,
    keys: ArcSwap<Keys>,
    /// When the files were last read.
    looked: Mutex<Instant>,
    renewals: AtomicU64,
    failures: AtomicU64,
    /// The last failure, which is logged once.
    said: Mutex<String>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.source).finish()
    }
}

impl Identity {
    /// Loads and validates an identity.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or malformed, the key is world-readable or does not match the
    /// certificate, or the certificate is not valid under the trusted CAs.
    pub fn open(source: Source, wanted: IdentityUsage) -> Result<Arc<Identity>, TlsError> {
        let roles = Roles::default();
        let keys = Keys::try_new(source.read(wanted)?, &source, wanted, &roles)?;
        Ok(Arc::new(Identity {
            source,
            wanted,
            roles,
            keys: ArcSwap::from_pointee(keys),
            looked: Mutex::new(Instant::now()),
            renewals: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            said: Mutex::default(),
        }))
    }

    /// Returns the current keys, reloading the files if a check is due.
    pub(crate) fn keys(&self) -> Arc<Keys> {
        // One caller checks the files while the others continue with the current keys.
        if let Ok(mut looked) = self.looked.try_lock()
            && looked.elapsed() >= LOOK_EVERY
        {
            self.look();
            *looked = Instant::now();
        }
        self.keys.load_full()
    }

    fn look(&self) {
        let known = self.keys.load();
        let renewed = match self.source.read(self.wanted) {
            Ok(pem) if pem == known.pem => {
                return self.said.lock().expect("never poisoned").clear();
            }
            Ok(pem) => Keys::try_new(pem, &self.source, self.wanted, &self.roles),
            Err(error) => Err(error),
        };
        let mut said = self.said.lock().expect("never poisoned");
        match renewed {
            Ok(keys) => {
                let ends = keys.own.as_ref().map(|own| own.certificate.ends);
                info!(source = ?self.source, ?ends, "certificates renewed");
                self.keys.store(Arc::new(keys));
                self.renewals.fetch_add(1, Ordering::Relaxed);
                said.clear();
            }
            Err(error) => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                let error = error.to_string();
                if *said != error {
                    warn!(%error, "failed to reload certificates; keeping the previous ones");
                    *said = error;
                }
            }
        }
    }

    /// Sets the roles for SPIFFE IDs that do not contain one.
    pub fn set_roles(&self, roles: HashMap<String, Role>) {
        self.roles.store(Arc::new(roles));
    }

    /// Returns the number of successful reloads.
    pub fn renewals(&self) -> u64 {
        self.keys();
        self.renewals.load(Ordering::Relaxed)
    }

    /// Returns the number of failed reloads.
    pub fn failures(&self) -> u64 {
        self.keys();
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns why the files on disk are not in use, if they are not.
    pub fn rejection(&self) -> Option<String> {
        self.keys();
        Some(self.said.lock().expect("never poisoned").clone()).filter(|error| !error.is_empty())
    }

    /// Returns the trusted CA certificates.
    pub fn authorities(&self) -> Vec<Certificate> {
        self.keys().authorities.clone()
    }

    /// Returns the seconds until the certificate expires, which are negative once it has expired,
    /// or `None` if there is no certificate.
    pub fn ends_in_seconds(&self) -> Option<i64> {
        let keys = self.keys();
        let ends = keys.own.as_ref()?.certificate.ends;
        Some(ends.cast_signed() - UnixTime::now().as_secs().cast_signed())
    }

    /// Performs a server handshake and returns the stream and the client's certificate, if any.
    pub async fn accept<S>(&self, stream: S) -> io::Result<(Stream<S>, Option<PeerCertificate>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.accept_protocol(stream, None).await
    }

    /// Like [`Identity::accept`], but offers the given ALPN protocol, if any, in place of HTTP.
    pub async fn accept_protocol<S>(
        &self,
        stream: S,
        protocol: Option<&str>,
    ) -> io::Result<(Stream<S>, Option<PeerCertificate>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = self.keys().own.as_ref().ok_or_else(no_certificate)?.server.clone();
        if let Some(protocol) = protocol {
            Arc::make_mut(&mut config).alpn_protocols = vec![protocol.into()];
        }
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let read = |shown| PeerCertificate::read(shown).ok_or_else(damaged);
        let shown = shown.map(read).transpose()?;
        Ok((Stream::Tls(Box::new(stream.into())), shown))
    }

    /// Returns a client configuration that verifies host names and picks up renewed files.
    pub fn client_config(self: &Arc<Identity>) -> Result<ClientConfig, rustls::Error> {
        let following = Arc::new(CurrentKeys(self.clone()));
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(following.clone());
        Ok(config.with_client_cert_resolver(following))
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the client's certificate is malformed")
}

pub(crate) fn no_certificate() -> io::Error {
    io::Error::other("this process has no certificate")
}
