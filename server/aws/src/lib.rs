//! AWS credentials and request signing for services that have no SDK client in Platbook: S3,
//! Amazon OpenSearch Service and Amazon MSK.
//!
//! Credentials come from the AWS SDK's default provider chain, as in the ingester: environment
//! variables, profiles (including SSO and `credential_process`), web identity tokens, container
//! credentials and instance metadata. `AWS_EC2_METADATA_DISABLED=true` disables the last.

mod connector;
mod identity;
mod signing;

pub use connector::config_loader;

pub use identity::{Credentials, Error, Identity, Settings};
pub use signing::Scope;
