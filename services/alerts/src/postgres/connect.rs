//! Connects to whichever host accepts writes.
//!
//! tokio-postgres applies `connect_timeout` only to the TCP handshake, which the kernel completes
//! even for a server that hangs. It would then never try the next host.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use deadpool_postgres::{ConfigConnectImpl, Connect};
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::config::Settings;
use super::session::TIMEOUT;

const POOLER_PROBES: usize = 3;

type Connected = Result<(Client, JoinHandle<()>), Error>;

#[derive(Clone)]
pub(super) struct Connector {
    /// The settings for each host. There is at least one.
    hosts: Vec<Config>,
    tls: MakeRustlsConnect,
    time_per_host: Duration,
    /// The host that last accepted writes, which is tried first.
    preferred: Arc<AtomicUsize>,
}

impl Connector {
    pub(super) fn new(Settings { config, tls }: Settings) -> Connector {
        let count = config.get_hosts().len();
        let share = TIMEOUT / count as u32;
        Connector {
            hosts: (0..count).map(|at| one_host(&config, at)).collect(),
            tls: MakeRustlsConnect::new(tls),
            time_per_host: config.get_connect_timeout().map_or(share, |limit| share.min(*limit)),
            preferred: Arc::default(),
        }
    }

    /// The last host gets the rest of the caller's deadline.
    async fn open(&self) -> Connected {
        let plain = ConfigConnectImpl { tls: self.tls.clone() };
        let mut at = self.preferred.load(Ordering::Relaxed);
        for _ in 1..self.hosts.len() {
            if let Ok(Ok(found)) = timeout(self.time_per_host, plain.connect(&self.hosts[at])).await
            {
                self.preferred.store(at, Ordering::Relaxed);
                return Ok(found);
            }
            at = (at + 1) % self.hosts.len();
        }
        let found = plain.connect(&self.hosts[at]).await?;
        self.preferred.store(at, Ordering::Relaxed);
        Ok(found)
    }

    /// Returns whether a pooler shares or exchanges the server processes of two connections. The
    /// probe changes no setting, because that would reach the pooler's other clients.
    pub(super) async fn shares_sessions(&self) -> Result<bool, Error> {
        let (a, b) = (self.open().await?.0, self.open().await?.0);
        let mut seen = Vec::new();
        for _ in 0..POOLER_PROBES {
            seen.push([server_process(&a).await?, server_process(&b).await?]);
        }
        Ok(seen.iter().any(|pair| pair[0] == pair[1] || *pair != seen[0]))
    }
}

impl Connect for Connector {
    fn connect(&self, _: &Config) -> BoxFuture<'_, Connected> {
        Box::pin(self.open())
    }
}

async fn server_process(client: &Client) -> Result<Option<String>, Error> {
    let messages = client.simple_query("SELECT pg_backend_pid()").await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(String::from),
        _ => None,
    }))
}

/// Copies the settings for one host, because a `Config` cannot remove the others.
fn one_host(all: &Config, at: usize) -> Config {
    let mut one = Config::new();
    match &all.get_hosts()[at] {
        Host::Tcp(name) => one.host(name),
        Host::Unix(path) => one.host_path(path),
    };
    all.get_hostaddrs().get(at).map(|address| one.hostaddr(*address));
    all.get_ports().get(at).or(all.get_ports().first()).map(|port| one.port(*port));
    all.get_user().map(|user| one.user(user));
    all.get_password().map(|password| one.password(password));
    all.get_dbname().map(|name| one.dbname(name));
    all.get_options().map(|options| one.options(options));
    all.get_application_name().map(|name| one.application_name(name));
    all.get_connect_timeout().map(|limit| one.connect_timeout(*limit));
    all.get_tcp_user_timeout().map(|limit| one.tcp_user_timeout(*limit));
    all.get_keepalives_interval().map(|interval| one.keepalives_interval(interval));
    all.get_keepalives_retries().map(|retries| one.keepalives_retries(retries));
    one.ssl_mode(all.get_ssl_mode())
        .ssl_negotiation(all.get_ssl_negotiation())
        .channel_binding(all.get_channel_binding())
        .keepalives(all.get_keepalives())
        .keepalives_idle(all.get_keepalives_idle())
        .target_session_attrs(all.get_target_session_attrs())
        .load_balance_hosts(all.get_load_balance_hosts());
    one
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_keeps_every_setting() {
        let rest = "user=u password=p dbname=d options=o application_name=n sslmode=require \
            sslnegotiation=direct channel_binding=require connect_timeout=1 tcp_user_timeout=2 \
            keepalives=0 keepalives_idle=3 keepalives_interval=4 keepalives_retries=5 \
            target_session_attrs=read-write load_balance_hosts=random";
        let parse = |hosts| format!("{hosts} {rest}").parse::<Config>().unwrap();
        let all = parse("host=a,b port=1,2 hostaddr=127.0.0.1,127.0.0.2");
        assert_eq!(one_host(&all, 1), parse("host=b port=2 hostaddr=127.0.0.2"));
    }
}
