//! Encrypts and authenticates a connection. A client presents a certificate, or a token or key as
//! its password. User and database names are ignored.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use pgwire::api::auth::{self, DefaultServerParameterProvider};
use pgwire::api::{ClientInfo, DefaultClient, PgWireConnectionState as State};
use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{Authentication, SecretKey};
use pgwire::messages::{
    PgWireBackendMessage as Out, PgWireFrontendMessage as In, SslNegotiationMetaMessage as Request,
};
use pgwire::tokio::server::PgWireMessageServerCodec;
use platbook_server::access::RevocationId;
use platbook_server::{Caller, Clock, Denial, Peer, Permission, View};
use platbook_tls::Stream;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, Join, ReadHalf, Take, WriteHalf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::codec::Framed;

use super::connection::Connection;
use super::keys::{Key, is_key};
use super::system::VERSION;
use super::{Failure, Server, code};

/// The size of a message in bytes, and the error about a larger one.
type Limit = (u64, &'static str);
const SESSION_LIMIT: Limit = (1 << 20, "a query or its parameters exceed 1 MiB");
const STARTUP_LIMIT: Limit = (64 << 10, "a startup message or a password exceeds 64 KiB");
/// Either of these permissions admits a session.
const PERMISSIONS: [Permission; 2] = [Permission::Browse, Permission::Follow];
/// The time allowed for each stage of the startup, and for sending an error.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(10);

type Tcp = Stream<TcpStream>;
pub(super) type Socket =
    Framed<Join<Take<ReadHalf<Tcp>>, WriteHalf<Tcp>>, PgWireMessageServerCodec<()>>;

fn frame(stream: Tcp, peer: &Peer) -> Socket {
    let (read, write) = tokio::io::split(stream);
    let client = DefaultClient::new(peer.address, peer.is_encrypted);
    Framed::new(tokio::io::join(read.take(0), write), PgWireMessageServerCodec::new(client))
}

/// Reads the next message of an admitted client.
pub(super) async fn receive(socket: &mut Socket) -> Result<In, Failure> {
    receive_within(socket, SESSION_LIMIT).await
}

async fn receive_within(socket: &mut Socket, (bytes_max, excess): Limit) -> Result<In, Failure> {
    socket.get_mut().reader_mut().set_limit(bytes_max);
    match socket.next().await {
        Some(Ok(message)) => Ok(message),
        _ if socket.get_ref().reader().limit() == 0 => Err(Failure::new(code::LIMIT, excess)),
        Some(Err(error)) => Err(Failure::new(code::PROTOCOL, error)),
        None => Err(Failure::new(code::PROTOCOL, "the connection was closed")),
    }
}

/// A client's credentials, which are checked again for every query.
pub(super) struct Credentials {
    peer: Peer,
    key: Option<RevocationId>,
    token: Option<String>,
}

/// Who has been admitted.
enum Client {
    Anonymous,
    Caller(Box<Caller>),
    Key(Key),
}

impl Client {
    fn view(&self) -> View {
        match self {
            Client::Anonymous => View::of_session(None),
            Client::Caller(caller) => View::of_session(Some(caller.as_ref())),
            Client::Key(key) => key.view(),
        }
    }
}

impl Credentials {
    async fn admit(&self, server: &Server) -> Result<Client, Denial> {
        // A password is requested only after the connection itself has been accepted.
        if let Some(secret) = self.token.as_deref().filter(|token| is_key(token)) {
            return server.keys.admit(secret).await.map(Client::Key);
        }
        if server.keys.is_enabled() && self.token.as_deref().is_some_and(|it| !it.contains('.')) {
            let reason = "the password is neither a key, which begins with pbk_, nor a token";
            return Err(Denial::Rejected(reason.to_string()));
        }
        let now = Clock::system().wall().0 / 1_000;
        if self.peer.certificate.as_ref().is_some_and(|certificate| certificate.ends < now) {
            return Err(Denial::Rejected("the certificate has expired".to_string()));
        }
        let token = self.token.as_deref();
        match server.admission.admit_any(&self.peer, self.key, token, &PERMISSIONS).await? {
            // Both views have every ZIP.
            Some(caller) if caller.is_limited() => Err(Denial::Forbidden),
            Some(caller) => Ok(Client::Caller(Box::new(caller))),
            None if server.keys.is_enabled() => Err(Denial::Anonymous),
            None => Ok(Client::Anonymous),
        }
    }

    /// Fails unless the credentials still allow the view with which the session began. That view
    /// never changes, so no open result can have more than a later query would.
    pub(super) async fn check(&self, server: &Server, view: View) -> Result<(), Failure> {
        let client = self.admit(server).await.map_err(|denial| self.refuse(denial))?;
        if view == View::Public || client.view() == view {
            return Ok(());
        }
        let reason = "the permission `private` was withdrawn; connect again for the public view";
        Err(self.refuse(Denial::Rejected(reason.to_string())))
    }

    fn refuse(&self, denial: Denial) -> Failure {
        let reason = match &denial {
            Denial::Unencrypted => "this port requires TLS; use sslmode=verify-full",
            Denial::Forbidden => "queries require the browse permission without a ZIP limit",
            Denial::Rejected(reason) => reason,
            _ => "use a key or a token as the password, or present a client certificate",
        };
        tracing::info!(target: "audit", from = %self.peer.address, refused = reason, "SQL session");
        Failure::new(code::CREDENTIALS, reason)
    }
}

/// Serves one connection until it ends.
pub(super) async fn serve(server: Arc<Server>, tcp: TcpStream, address: SocketAddr) {
    let (mut socket, credentials) = match timeout(STEP_TIMEOUT, encrypt(&server, tcp, address))
        .await
    {
        Ok(Ok(opened)) => opened,
        failed => return tracing::debug!(%address, error = ?failed.map(Result::err), "no session"),
    };
    if let Err(failure) = session(&server, &mut socket, credentials).await {
        // The client may be gone already.
        let _ =
            timeout(STEP_TIMEOUT, socket.send(Out::ErrorResponse(failure.info("FATAL").into())))
                .await;
    }
    let _ = timeout(STEP_TIMEOUT, socket.close()).await;
}

/// Enables keepalive probes, so that a client that has vanished frees its session in two minutes.
fn configure(tcp: &TcpStream) -> std::io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(60))
        .with_interval(Duration::from_secs(10))
        .with_retries(6);
    SockRef::from(tcp).set_tcp_keepalive(&keepalive)?;
    tcp.set_nodelay(true)
}

async fn encrypt(
    server: &Server,
    tcp: TcpStream,
    address: SocketAddr,
) -> Result<(Socket, Credentials), Failure> {
    configure(&tcp)?;
    let peer = Peer { address, is_encrypted: false, certificate: None };
    let mut socket = frame(Stream::Plain(tcp), &peer);
    let identity = loop {
        let refusal = match (
            receive_within(&mut socket, STARTUP_LIMIT).await?,
            server.admission.identity(),
        ) {
            (In::SslNegotiation(Request::PostgresSsl(_)), Some(identity)) => break identity,
            (In::SslNegotiation(Request::PostgresSsl(_)), None) => {
                Out::SslResponse(SslResponse::Refuse)
            }
            (In::SslNegotiation(Request::PostgresGss(_)), _) => {
                Out::GssEncResponse(GssEncResponse::Refuse)
            }
            _ => return Ok((socket, Credentials { peer, key: None, token: None })),
        };
        socket.send(refusal).await?;
    };
    socket.send(Out::SslResponse(SslResponse::Accept)).await?;
    // This drops any buffered plaintext, which must not pass for a part of the encrypted session.
    let (read, write) = socket.into_inner().into_inner();
    let Stream::Plain(tcp) = read.into_inner().unsplit(write) else {
        return Err(Failure::new(code::PROTOCOL, "the connection is already encrypted"));
    };
    let (stream, certificate) = identity.accept_protocol(tcp, Some("postgresql")).await?;
    let peer = Peer { address, is_encrypted: true, certificate: certificate.map(Arc::new) };
    let key = stream.peer_certificate().as_ref().map(RevocationId::of_certificate);
    Ok((frame(stream, &peer), Credentials { peer, key, token: None }))
}

async fn session(
    server: &Server,
    socket: &mut Socket,
    mut credentials: Credentials,
) -> Result<(), Failure> {
    socket.set_state(State::AwaitingStartup);
    match timeout(STEP_TIMEOUT, receive_within(socket, STARTUP_LIMIT)).await?? {
        In::Startup(startup) => auth::protocol_negotiation(socket, &startup).await?,
        In::CancelRequest(request) => {
            server.cancellations.cancel(request.pid, &request.secret_key).await;
            return Ok(());
        }
        _ => return Err(Failure::new(code::PROTOCOL, "expected a startup message")),
    }
    socket.set_state(State::AuthenticationInProgress);
    let admitted = match credentials.admit(server).await {
        Err(Denial::Anonymous) => {
            socket.send(Out::Authentication(Authentication::CleartextPassword)).await?;
            if let In::PasswordMessageFamily(reply) =
                timeout(STEP_TIMEOUT, receive_within(socket, STARTUP_LIMIT)).await??
            {
                credentials.token = Some(reply.into_password()?.password.trim().to_string());
            }
            credentials.admit(server).await
        }
        admitted => admitted,
    };
    let client = admitted.map_err(|denial| credentials.refuse(denial))?;
    let view = client.view();
    let full = |_| Failure::new(code::CONNECTIONS, "too many sessions; see --connections-max");
    let _permit = server.sessions.try_acquire().map_err(full)?;
    let (pid, key) = (rand::random::<i32>() & i32::MAX, SecretKey::I32(rand::random()));
    let (cancel, _registration) = server.cancellations.register(pid, key.clone());
    socket.set_pid_and_secret_key(pid, key);
    let mut parameters = DefaultServerParameterProvider::default();
    parameters.server_version = VERSION.to_string();
    parameters.client_encoding = Some("UTF8".to_string());
    parameters.default_transaction_read_only = true;
    parameters.is_superuser = false;
    auth::finish_authentication(socket, &parameters).await?;
    let serving = Connection::new(server, socket, &credentials, view).run(&cancel);
    let from = credentials.peer.address;
    let revoked = async {
        match client {
            Client::Anonymous => std::future::pending().await,
            Client::Caller(caller) => {
                tracing::info!(target: "audit", %from, subject = %caller.name, "SQL session");
                caller.ended().await;
            }
            Client::Key(Key { name, owner, .. }) => {
                tracing::info!(target: "audit", %from, subject = %owner, key = name, "SQL session");
                server.keys.revoked(credentials.token.as_deref().unwrap_or_default(), view).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = revoked => Err(Failure::new(code::CREDENTIALS, "the credentials have ended")),
        ended = serving => ended,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_kernel_probes_a_silent_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        configure(&tcp).unwrap();
        assert!(SockRef::from(&tcp).keepalive().unwrap());
        assert_eq!(SockRef::from(&tcp).tcp_keepalive_time().unwrap().as_secs(), 60);
    }
}
