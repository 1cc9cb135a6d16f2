//! Prepares and runs installations: their certificates, configuration files and services.
//!
//! [`setup`] writes the files of a cluster, and [`serve`] runs one server from the same files.
//! [`services`] starts the services of `dev` and the demo. Both use a [`supervisor`] for the
//! [`siblings`] of the `platbook` program. [`certs`] issues the credentials, and [`probe`] asks a
//! process for its state. Commands find a running installation by [`serve::discovery`].

mod announcement;
pub mod certs;
pub mod probe;
pub mod serve;
pub mod services;
pub mod setup;
pub mod siblings;
pub mod supervisor;
