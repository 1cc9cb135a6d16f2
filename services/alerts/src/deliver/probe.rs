//! Tries the relay as far as that is possible without sending an email.

use std::time::Duration;

use anyhow::{Result, anyhow};
use lettre::message::Mailbox;
use platbook_program::output;

use super::{Relay, RelayParser, Transport};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The flags of `platbook alerts probe`.
#[derive(Debug, clap::Args)]
pub(crate) struct ProbeArgs {
    /// Email relay to try
    #[arg(long, value_name = "URL", env = "PLATBOOK_SMTP", value_parser = RelayParser)]
    #[arg(hide_env_values = true, hide_default_value = true)]
    smtp: Relay,
    /// Sender address of the emails
    #[arg(long, value_name = "ADDRESS", env = "PLATBOOK_ALERTS_FROM")]
    #[arg(default_value = "Platbook <platbook@localhost>")]
    from: Mailbox,
    /// Recipient that the relay must accept [default: the sender]
    #[arg(long, value_name = "ADDRESS")]
    recipient: Option<Mailbox>,
}

/// Connects, logs in, and names the sender and a recipient.
///
/// # Errors
///
/// Names the step that failed, with the relay's reply.
pub(crate) async fn probe(ProbeArgs { smtp, from, recipient }: ProbeArgs) -> Result<()> {
    let Transport::Smtp(client) = Transport::open(&smtp, TIMEOUT).await? else {
        return output::line("Emails are written to the maildir.");
    };
    let to = &recipient.as_ref().unwrap_or(&from).email;
    match client.open(&from.email, to, b"").await {
        Ok(transaction) => transaction.abandon().await,
        // The sender need not have a mailbox.
        Err(failure) if recipient.is_none() && failure.cause != super::Cause::Other => {}
        Err(failure) => return Err(anyhow!("cannot send as {}: {}", from.email, failure.reason)),
    }
    output::line(&format!("The relay accepts the sender {}. No email was sent.", from.email))
}
