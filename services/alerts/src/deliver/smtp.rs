//! An SMTP client with a deadline for each email.
//!
//! This client issues the commands one by one, because the stage determines the meaning of a
//! failure: before `RCPT TO` it cannot concern the recipient, and a missing reply to the message
//! leaves the outcome unknown.
//!
//! Nothing buffers reads below the TLS layer, so unencrypted bytes that follow the reply to
//! `STARTTLS` are discarded or fail the handshake. They are never taken for a reply.
//!
//! A connection is reused only after a successful delivery, so a late reply can never be mistaken
//! for the reply to another email.

use mail_send::smtp::AssertReply;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use lettre::Address;
use mail_send::Error as SmtpError;
use rustls::InvalidMessage;
use rustls::pki_types::ServerName;
use smtp_proto::{AUTH_LOGIN, AUTH_PLAIN, EXT_START_TLS};
use tokio::io::{AsyncRead, AsyncWrite, BufWriter};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use super::Failure;
use super::relay::{Encryption, Endpoint};
use crate::deliver::rejection;

/// How long an unused connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the reply to `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum length of a reply in logs and in the database.
const REASON_CHARS_MAX: usize = 500;
/// The reply of a relay that is shutting down or overloaded.
const CLOSING: u16 = 421;

/// A TCP stream, with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// The write buffer joins a message and its terminator into one packet.
type Connection = mail_send::SmtpClient<BufWriter<Box<dyn Stream>>>;

/// A stage of the SMTP dialogue, in protocol order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Connect,
    StartTls,
    Auth,
    Sender,
    Recipient,
    Data,
    Message,
}

const TLS_REMEDY: &str = "; email to another host must be encrypted: give the relay a certificate \
                          that this host trusts (see SSL_CERT_FILE), or add ?tls=none to --smtp if \
                          the network between them is trusted";

impl Stage {
    fn name(self) -> &'static str {
        match self {
            Stage::Connect => "connection",
            Stage::StartTls => "STARTTLS",
            Stage::Auth => "AUTH",
            Stage::Sender => "MAIL FROM",
            Stage::Recipient => "RCPT TO",
            Stage::Data => "DATA",
            Stage::Message => "message transfer",
        }
    }

    /// Runs this stage until the email's deadline.
    async fn run<T>(
        self,
        deadline: Instant,
        work: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<T, Failure> {
        let result = timeout_at(deadline, work).await.map_err(|_| self.timed_out())?;
        result.map_err(|error| self.failed(&error))
    }

    fn timed_out(self) -> Failure {
        let reason = format!("SMTP {} timed out; check the relay and --smtp-timeout", self.name());
        Failure { is_timeout: true, is_in_doubt: self == Stage::Message, ..Failure::new(reason) }
    }

    fn failed(self, error: &SmtpError) -> Failure {
        let reply = match error {
            SmtpError::UnexpectedReply(reply) | SmtpError::AuthenticationFailed(reply) => {
                Some(reply)
            }
            _ => None,
        };
        let mut failure = Failure::new(String::new());
        let text = if let Some(reply) = reply {
            let codes = match reply.esc {
                [0, 0, 0] => reply.code.to_string(),
                [class, subject, detail] => format!("{} {class}.{subject}.{detail}", reply.code),
            };
            let text = format!("{codes} {}", reply.message);
            failure.is_throttled = reply.code / 100 == 4 && rejection::is_throttling(&text);
            failure.affects_all =
                reply.code == CLOSING || self == Stage::Auth || rejection::is_quota(&text);
            if self >= Stage::Recipient && !failure.affects_all {
                failure.cause = rejection::classify(reply.code / 100 == 5, &text);
            }
            // The reply may quote the credentials in any encoding, so keep only its codes.
            if self == Stage::Auth {
                format!("{codes} ({})", rejection::login_remedy(reply.esc))
            } else {
                text
            }
        } else {
            match error {
                SmtpError::MissingStartTls => "STARTTLS is not supported by the relay".to_string(),
                SmtpError::UnparseableReply => {
                    "the connection closed or the reply is invalid".to_string()
                }
                SmtpError::UnsupportedAuthMechanism => {
                    failure.affects_all = true;
                    "the relay offers neither PLAIN nor LOGIN, so it has disabled password logins"
                        .to_string()
                }
                SmtpError::Io(error) if self == Stage::Connect && is_plain_text(error) => {
                    "the relay does not start with TLS on this port; use smtps:// with its TLS \
                     port, usually 465, or smtp:// with ?tls=required for STARTTLS"
                        .to_string()
                }
                other => other.to_string(),
            }
        };
        let text: String = text.chars().take(REASON_CHARS_MAX).collect();
        failure.reason = format!("SMTP {} failed: {text}", self.name());
        if self == Stage::StartTls {
            failure.reason += TLS_REMEDY;
        }
        failure.is_timeout = matches!(error, SmtpError::Io(io) if io.kind() == ErrorKind::TimedOut);
        // Only a rejection proves that the message was not accepted.
        failure.is_in_doubt = self == Stage::Message && reply.is_none_or(|reply| reply.code < 400);
        failure
    }
}

/// Returns whether a handshake failed because the peer sent something other than TLS.
fn is_plain_text(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

/// A client for one relay. It opens one connection per concurrent [`Transaction`].
pub(crate) struct SmtpClient {
    endpoint: Endpoint,
    /// The connector and the name to verify, unless the relay is used without TLS.
    tls: Option<(TlsConnector, ServerName<'static>)>,
    timeout: Duration,
    /// Reusable connections with the time of their last use, oldest first.
    idle: Mutex<Vec<(Instant, Connection)>>,
}

impl SmtpClient {
    pub(super) fn new(endpoint: Endpoint, timeout: Duration) -> anyhow::Result<SmtpClient> {
        let mut tls = None;
        if endpoint.encryption != Encryption::None {
            let name = ServerName::try_from(endpoint.host.clone());
            let name = name.context("cannot set up TLS for --smtp")?;
            tls = Some((Arc::new(platbook_tls::system_client_config(None)).into(), name));
        }
        Ok(SmtpClient { endpoint, tls, timeout, idle: Mutex::default() })
    }

    /// Names the sender and the recipient of a message that has the same encoding as `draft`.
    ///
    /// A single time limit covers everything from DNS lookup to the final reply.
    pub(super) async fn open(
        &self,
        from: &Address,
        to: &Address,
        draft: &[u8],
    ) -> Result<Transaction<'_>, Failure> {
        let deadline = Instant::now() + self.timeout;
        let mut connection = self.begin(from, &mail_command(from, draft), deadline).await?;
        let recipient = format!("RCPT TO:<{to}>\r\n");
        let result = Stage::Recipient.run(deadline, command(&mut connection, &recipient)).await;
        if let Err(failure) = result {
            return Err(close(connection, failure).await);
        }
        let time_left = deadline.saturating_duration_since(Instant::now());
        Ok(Transaction { client: self, connection, time_left })
    }

    /// Returns a connection on which the relay has accepted `MAIL FROM`.
    async fn begin(
        &self,
        from: &Address,
        mail: &str,
        deadline: Instant,
    ) -> Result<Connection, Failure> {
        let reusable = self.idle().pop();
        if let Some((_, mut connection)) = reusable {
            match Stage::Sender.run(deadline, command(&mut connection, mail)).await {
                Ok(()) => return Ok(connection),
                Err(failure) if failure.is_timeout => return Err(failure),
                // Relays close idle connections and limit the messages per connection.
                Err(_) => {}
            }
        }
        let name = &self.endpoint.client_name(from.domain());
        let mut connection = Stage::Connect.run(deadline, self.connect()).await?;
        let mut features = Stage::Connect.run(deadline, connection.ehlo(name)).await?;
        if self.endpoint.encryption == Encryption::StartTls {
            if !features.has_capability(EXT_START_TLS) {
                return Err(Stage::StartTls.failed(&SmtpError::MissingStartTls));
            }
            Stage::StartTls.run(deadline, command(&mut connection, "STARTTLS\r\n")).await?;
            let upgrade = self.encrypt(connection.stream.into_inner());
            connection = self.wrap(Stage::StartTls.run(deadline, upgrade).await?);
            features = Stage::StartTls.run(deadline, connection.ehlo(name)).await?;
        }
        if let Some(credentials) = &self.endpoint.credentials {
            // One attempt with one mechanism, so that a wrong password does not count twice.
            let has_plain = features.auth_mechanisms & AUTH_PLAIN != 0;
            features.auth_mechanisms &= if has_plain { AUTH_PLAIN } else { AUTH_LOGIN };
            Stage::Auth.run(deadline, connection.authenticate(credentials, &features)).await?;
        }
        Stage::Sender.run(deadline, command(&mut connection, mail)).await?;
        Ok(connection)
    }

    /// Connects and reads the greeting.
    async fn connect(&self) -> Result<Connection, SmtpError> {
        let mut result = Err(io::Error::other("the host name has no address"));
        let server = (self.endpoint.host.as_str(), self.endpoint.port);
        for address in tokio::net::lookup_host(server).await? {
            // An unreachable address must leave time to try the host's other addresses.
            let attempt = timeout(self.timeout / 3, TcpStream::connect(address)).await;
            result = attempt.unwrap_or_else(|elapsed| Err(elapsed.into()));
            if result.is_ok() {
                break;
            }
        }
        let stream = result?;
        stream.set_nodelay(true)?;
        let mut stream: Box<dyn Stream> = Box::new(stream);
        if self.endpoint.encryption == Encryption::Implicit {
            stream = self.encrypt(stream).await?;
        }
        let mut connection = self.wrap(stream);
        connection.read().await?.assert_positive_completion()?;
        Ok(connection)
    }

    async fn encrypt(&self, stream: Box<dyn Stream>) -> Result<Box<dyn Stream>, SmtpError> {
        let (connector, name) = self.tls.as_ref().expect("an encrypted endpoint has a connector");
        Ok(Box::new(connector.connect(name.clone(), stream).await?))
    }

    fn wrap(&self, stream: Box<dyn Stream>) -> Connection {
        // The email's deadline always precedes the library's limit for one command.
        Connection { stream: BufWriter::new(stream), timeout: 2 * self.timeout }
    }

    pub(super) fn close_idle(&self) {
        let mut idle = self.idle();
        let expired = idle.partition_point(|(used, _)| used.elapsed() > IDLE_TIMEOUT);
        for (_, connection) in idle.drain(..expired) {
            tokio::spawn(quit(connection));
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Connection)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection on which the relay has accepted the recipient, and awaits the message.
pub(crate) struct Transaction<'a> {
    client: &'a SmtpClient,
    connection: Connection,
    /// The time that the caller takes to provide the message does not count against the relay.
    time_left: Duration,
}

impl Transaction<'_> {
    pub(super) async fn send(self, message: &[u8]) -> Result<(), Failure> {
        let Transaction { client, mut connection, time_left } = self;
        if let Err(failure) = transfer(&mut connection, message, Instant::now() + time_left).await {
            return Err(close(connection, failure).await);
        }
        client.idle().push((Instant::now(), connection));
        Ok(())
    }

    pub(super) async fn abandon(self) {
        quit(self.connection).await;
    }
}

/// Builds `MAIL FROM`, requesting the extensions that a non-ASCII sender or message needs.
fn mail_command(from: &Address, message: &[u8]) -> String {
    let utf8 = if from.user().is_ascii() && from.domain().is_ascii() { "" } else { " SMTPUTF8" };
    let body = if message.is_ascii() { "" } else { " BODY=8BITMIME" };
    format!("MAIL FROM:<{from}>{utf8}{body}\r\n")
}

async fn command(connection: &mut Connection, line: &str) -> Result<(), SmtpError> {
    connection.cmd(line).await?.assert_positive_completion()
}

async fn transfer(
    connection: &mut Connection,
    message: &[u8],
    deadline: Instant,
) -> Result<(), Failure> {
    Stage::Data.run(deadline, async { connection.cmd("DATA\r\n").await?.assert_code(354) }).await?;
    let send = async {
        connection.write_message(message).await?;
        connection.read().await?.assert_positive_completion()
    };
    Stage::Message.run(deadline, send).await
}

/// Closes a connection after a failure, with `QUIT` unless a reply may still be outstanding.
async fn close(connection: Connection, failure: Failure) -> Failure {
    if !failure.is_timeout && !failure.is_in_doubt {
        quit(connection).await;
    }
    failure
}

async fn quit(mut connection: Connection) {
    // The connection is closed whether or not the relay replies.
    let _ = timeout(QUIT_TIMEOUT, connection.cmd("QUIT\r\n")).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::deliver::rejection::Cause;

    /// The replies of a successful dialogue.
    const REPLIES: [(Stage, &str); 7] = [
        (Stage::Connect, "220 relay"),
        (Stage::Connect, "250-relay\r\n250-STARTTLS\r\n250 AUTH PLAIN"),
        (Stage::Auth, "235 ok"),
        (Stage::Sender, "250 ok"),
        (Stage::Recipient, "250 ok"),
        (Stage::Data, "354 continue"),
        (Stage::Message, "250 ok"),
    ];

    #[derive(Clone, Copy)]
    enum Fault {
        Stall,
        Close,
        Reply(&'static str),
    }

    /// Starts a relay that sends `count` normal replies per connection and then injects `fault`.
    async fn client(count: usize, fault: Fault, query: &str) -> SmtpClient {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("smtp://ada:hunter2@{}{query}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            loop {
                let (read, mut write) = listener.accept().await.unwrap().0.into_split();
                let mut lines = BufReader::new(read).lines();
                for (stage, reply) in &REPLIES[..count] {
                    write.write_all(format!("{reply}\r\n").as_bytes()).await.unwrap();
                    lines.next_line().await.unwrap();
                    if *stage == Stage::Data {
                        assert_eq!(lines.next_line().await.unwrap().unwrap(), ".");
                    }
                }
                match fault {
                    Fault::Stall => {
                        // With the clock paused, Tokio skips ahead to the client's deadline.
                        tokio::time::pause();
                        std::future::pending::<()>().await;
                    }
                    Fault::Close => {}
                    Fault::Reply(reply) => write.write_all(reply.as_bytes()).await.unwrap(),
                }
            }
        });
        SmtpClient::new(url.parse().unwrap(), Duration::from_secs(600)).unwrap()
    }

    async fn send(client: &SmtpClient) -> Result<(), Failure> {
        let address = "ada@example.com".parse().unwrap();
        let attempt = async { client.open(&address, &address, b"text").await?.send(b"text").await };
        timeout(2 * client.timeout, attempt).await.expect("the attempt has a deadline")
    }

    #[tokio::test]
    async fn a_stall_times_out_at_every_stage() {
        let stages = REPLIES.iter().enumerate().map(|(count, (stage, _))| (count, *stage, ""));
        for (count, stage, query) in stages.chain([(2, Stage::StartTls, "?tls=required")]) {
            let client = client(count, Fault::Stall, query).await;
            let failure = send(&client).await.unwrap_err();
            tokio::time::resume();
            assert!(failure.is_timeout && failure.reason.contains(stage.name()), "{failure:?}");
            assert_eq!(failure.is_in_doubt, stage == Stage::Message, "{failure:?}");
            assert!(client.idle().is_empty());
        }
    }

    #[tokio::test]
    async fn a_disconnect_is_in_doubt_only_after_the_message() {
        for (count, (stage, _)) in REPLIES.into_iter().enumerate() {
            let failure = send(&client(count, Fault::Close, "").await).await.unwrap_err();
            assert_eq!(failure.is_in_doubt, stage == Stage::Message, "{failure:?}");
        }
    }

    #[tokio::test]
    async fn a_rejection_cannot_concern_a_recipient_that_was_not_yet_named() {
        for (count, (stage, _)) in REPLIES.into_iter().enumerate() {
            let client = client(count, Fault::Reply("550 5.1.1 no such user\r\n"), "").await;
            let failure = send(&client).await.unwrap_err();
            assert_eq!(failure.cause == Cause::UnknownRecipient, stage >= Stage::Recipient);
            assert!(!failure.is_in_doubt);
        }
    }

    #[tokio::test]
    async fn a_reply_that_quotes_the_password_is_not_reported() {
        for reply in ["535 5.7.8 hunter2 is wrong\r\n", "hunter2?\r\n"] {
            let failure = send(&client(2, Fault::Reply(reply), "").await).await.unwrap_err();
            assert!(failure.reason.contains("AUTH") && !failure.reason.contains("hunter2"));
        }
    }

    #[tokio::test]
    async fn unencrypted_replies_after_starttls_are_not_accepted() {
        let replies = "220 ready\r\n250 AUTH PLAIN\r\n235 ok\r\n250 ok\r\n250 ok\r\n";
        let failure = send(&client(2, Fault::Reply(replies), "?tls=required").await).await;
        assert!(failure.unwrap_err().reason.starts_with("SMTP STARTTLS failed"));
    }

    #[tokio::test]
    async fn smtps_to_a_plain_relay_suggests_the_other_scheme() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("smtps://{}", listener.local_addr().unwrap());
        let client = SmtpClient::new(url.parse().unwrap(), Duration::from_secs(600)).unwrap();
        let greet = async {
            let mut stream = listener.accept().await.unwrap().0;
            stream.write_all(b"220 relay\r\n").await.unwrap();
            stream
        };
        let (sent, _open) = tokio::join!(send(&client), greet);
        assert!(sent.unwrap_err().reason.contains("smtp:// with ?tls=required"));
    }

    #[tokio::test]
    async fn throttling_is_recognized_at_every_stage() {
        for count in 0..REPLIES.len() {
            let reply = "454 Throttling failure: Maximum sending rate exceeded.\r\n";
            let failure = send(&client(count, Fault::Reply(reply), "").await).await.unwrap_err();
            assert!(failure.is_throttled && !failure.is_in_doubt, "{count}: {failure:?}");
        }
    }

    #[tokio::test]
    async fn a_closed_idle_connection_is_replaced_within_the_attempt() {
        let client = client(REPLIES.len(), Fault::Close, "").await;
        for _ in 0..2 {
            send(&client).await.unwrap();
            assert_eq!(client.idle().len(), 1);
        }
    }

    #[tokio::test]
    async fn quotas_overload_and_failed_logins_affect_all_emails() {
        for (count, reply, affects_all) in [
            (0, "421 4.7.0 Try again later\r\n", true),
            (2, "535 5.7.8 Wrong password\r\n", true),
            (3, "550 5.4.5 Daily user sending limit exceeded\r\n", true),
            (4, "450 4.2.1 Peak SMTP relay limit exceeded for customer\r\n", true),
            (6, "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceeded\r\n", true),
            (6, "554 5.2.2 mailbox full; STOREDRV.Submission\r\n", true),
            (4, "552 5.2.2 The mailbox is over quota\r\n", false),
            (4, "550 5.4.1 Recipient address rejected: Access denied\r\n", false),
        ] {
            let failure = send(&client(count, Fault::Reply(reply), "").await).await.unwrap_err();
            assert_eq!(failure.affects_all, affects_all, "{reply}");
            assert_eq!(failure.cause == Cause::Mailbox, !affects_all, "{reply}");
        }
    }

    #[tokio::test]
    async fn disabled_password_logins_are_named() {
        for (count, reply) in [
            (1, "250-relay\r\n250 AUTH XOAUTH2\r\n"),
            (2, "535 5.7.139 Authentication unsuccessful\r\n"),
            (2, "550 5.7.30 Basic authentication is not supported\r\n"),
        ] {
            let failure = send(&client(count, Fault::Reply(reply), "").await).await.unwrap_err();
            assert!(failure.reason.contains("disabled password logins"), "{failure:?}");
        }
    }
}
