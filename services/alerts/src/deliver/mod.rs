//! Stage 4: delivers the outbox, to an SMTP relay or a maildir.
//!
//! `send` claims emails, brings them up to date (`recheck`) and applies the `retry` policy.
//!
//! Every attempt has a deadline. A failed attempt reports whether the cause was the recipient and
//! whether the email may have been delivered anyway. The caller decides whether to retry.

pub(crate) mod bounce;
pub(crate) mod metrics;
pub(crate) mod pacer;
pub(crate) mod probe;
pub(crate) mod recheck;
pub(crate) mod rejection;
mod relay;
pub(crate) mod retry;
pub(crate) mod send;
pub(crate) mod ses;
mod smtp;
mod stall;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use lettre::Address;
use platbook_server::durable;
use tokio::fs;

use self::smtp::{SmtpClient, Transaction};
use crate::database::outbox::Email;
use crate::deliver::rejection::Cause;

pub(crate) use self::relay::RelayParser;
pub use self::relay::{BadRelay, Relay};

/// A failed delivery attempt.
#[derive(Debug)]
pub(crate) struct Failure {
    /// A description for logs and API responses. It never contains credentials.
    pub(crate) reason: String,
    pub(crate) cause: Cause,
    pub(crate) is_timeout: bool,
    /// Whether the relay asked for a lower sending rate.
    pub(crate) is_throttled: bool,
    /// Whether the relay refuses every email for now, as after a failed login or at a daily quota.
    pub(crate) affects_all: bool,
    /// Tells the recipients of failures apart.
    recipient: Option<blake3::Hash>,
    /// Whether the relay may have accepted the email without confirming it.
    pub(crate) is_in_doubt: bool,
}

impl Failure {
    pub(crate) fn new(reason: String) -> Failure {
        Failure {
            reason,
            cause: Cause::Other,
            is_timeout: false,
            is_throttled: false,
            affects_all: false,
            recipient: None,
            is_in_doubt: false,
        }
    }

    fn of(self, recipient: &str) -> Failure {
        Failure { recipient: Some(blake3::hash(recipient.as_bytes())), ..self }
    }
}

/// An opened [`Relay`].
pub(crate) enum Transport {
    Smtp(Box<SmtpClient>),
    Maildir { path: PathBuf, timeout: Duration },
}

impl Transport {
    /// Prepares the relay without connecting to it. `timeout` limits each attempt.
    pub(crate) async fn open(relay: &Relay, timeout: Duration) -> anyhow::Result<Transport> {
        match relay {
            Relay::Smtp(url) => {
                Ok(Transport::Smtp(Box::new(SmtpClient::new(url.parse()?, timeout)?)))
            }
            Relay::Maildir(path) => {
                for part in ["tmp", "new", "cur"] {
                    fs::create_dir_all(path.join(part))
                        .await
                        .with_context(|| format!("cannot create maildir {}", path.display()))?;
                }
                Ok(Transport::Maildir { path: path.clone(), timeout })
            }
        }
    }

    /// Makes one delivery attempt.
    pub(crate) async fn send(&self, email: &Email, from: &Address) -> Result<(), Failure> {
        self.begin(email, from).await?.send(email).await
    }

    /// Starts an attempt, and returns when the relay is ready for the email's content.
    pub(crate) async fn begin(
        &self,
        email: &Email,
        from: &Address,
    ) -> Result<Attempt<'_>, Failure> {
        match self {
            Transport::Smtp(client) => {
                let to = email.to.parse().map_err(|error| Failure {
                    cause: Cause::UnknownRecipient,
                    ..Failure::new(format!("invalid recipient address: {error}"))
                })?;
                let opened = client.open(from, &to, email.message.as_bytes()).await;
                opened.map(Attempt::Smtp).map_err(|failure| failure.of(&email.to))
            }
            Transport::Maildir { path, timeout } => {
                Ok(Attempt::Maildir { path, timeout: *timeout })
            }
        }
    }

    /// Returns whether emails expire after repeated failures. Local disk errors never expire them.
    pub(crate) fn expires_emails(&self) -> bool {
        matches!(self, Transport::Smtp(_))
    }

    /// Closes connections that have not been used recently.
    pub(crate) fn close_idle(&self) {
        if let Transport::Smtp(client) = self {
            client.close_idle();
        }
    }
}

/// A delivery attempt that has not yet disclosed any content.
pub(crate) enum Attempt<'a> {
    Smtp(Transaction<'a>),
    Maildir { path: &'a Path, timeout: Duration },
}

impl Attempt<'_> {
    /// Sends the email with which the attempt began, or a revision of it.
    pub(crate) async fn send(self, email: &Email) -> Result<(), Failure> {
        match self {
            Attempt::Smtp(transaction) => {
                let sent = transaction.send(email.message.as_bytes()).await;
                sent.map_err(|failure| failure.of(&email.to))
            }
            Attempt::Maildir { path, timeout } => {
                let result = tokio::time::timeout(timeout, write_maildir(path, email)).await;
                result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| Failure {
                    is_timeout: error.kind() == io::ErrorKind::TimedOut,
                    ..Failure::new(format!("cannot write to maildir {}: {error}", path.display()))
                })
            }
        }
    }

    /// Ends the attempt without sending anything.
    pub(crate) async fn abandon(self) {
        if let Attempt::Smtp(transaction) = self {
            transaction.abandon().await;
        }
    }
}

/// Durably writes an email. The file is named after the `Message-ID`, so a retry replaces it.
async fn write_maildir(maildir: &Path, email: &Email) -> io::Result<()> {
    let name: String = email.message_id.chars().filter(char::is_ascii_hexdigit).take(32).collect();
    let [draft, path] = ["tmp", "new"].map(|dir| maildir.join(dir).join(&name));
    let message = email.message.clone();
    let write = move || {
        durable::write_draft(&draft, message.as_bytes(), durable::SHARED)?;
        durable::publish(&draft, &path)
    };
    tokio::task::spawn_blocking(write).await?
}
