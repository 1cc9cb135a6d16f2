//! The integration tests of `platbook-tls`.

mod renewal;
