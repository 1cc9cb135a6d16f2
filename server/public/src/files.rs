//! A certificate in files that another program renews.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use platbook_server::Clock;

use crate::certificates::{Certificates, Validity};

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
const WARNING_SECONDS: u64 = 10 * 24 * 3_600;

pub(crate) struct Files {
    pub(crate) chain: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) host: String,
}

impl Files {
    pub(crate) async fn load(&self, certificates: &Certificates) -> Result<Validity> {
        certificates
            .install(&read(&self.chain).await?, &read(&self.key).await?, &self.host)
            .with_context(|| format!("cannot use the certificate {}", self.chain.display()))
    }

    /// Keeps presenting the latest usable files.
    pub(crate) async fn run(self, certificates: &Certificates) {
        loop {
            let now = Clock::system().wall().0 / 1_000;
            match self.load(certificates).await.and_then(|validity| check(validity, now)) {
                Ok(()) => certificates.error.clear(),
                Err(error) => {
                    let error = format!("{error:#}");
                    if !certificates.error.is_set() {
                        tracing::warn!(error, "replace the files of --certificate");
                    }
                    certificates.error.set(&error);
                }
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }
}

async fn read(path: &Path) -> Result<Vec<u8>> {
    tokio::fs::read(path).await.with_context(|| format!("cannot read {}", path.display()))
}

fn check(validity: Validity, now: u64) -> Result<()> {
    ensure!(validity.begins <= now, "the certificate is not valid yet");
    ensure!(now < validity.ends, "the certificate has expired");
    // A short-lived certificate is always within days of its end.
    let margin = WARNING_SECONDS.min(validity.seconds() / 6);
    let left = validity.ends - now;
    ensure!(left > margin, "the certificate expires within {} hours", left.div_ceil(3_600));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_reported_once_its_renewal_is_overdue() {
        let is_fine = |days: u64, day: u64| {
            check(Validity { begins: 0, ends: days * 86_400 }, day * 86_400).is_ok()
        };
        assert!(is_fine(90, 79) && !is_fine(90, 80) && !is_fine(90, 91));
        assert!(is_fine(6, 4) && !is_fine(6, 5));
    }
}
