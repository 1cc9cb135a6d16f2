//! Items that other Platbook crates need. They are not a stable API.

use std::sync::Arc;

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

/// Returns the cryptography for a rustls configuration.
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "ring compiles much faster than aws-lc")]
    let mut provider = rustls::crypto::ring::default_provider();
    // rustls prefers P-384, which ring computes many times as slowly, on a thread of the runtime.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    Arc::new(provider)
}
