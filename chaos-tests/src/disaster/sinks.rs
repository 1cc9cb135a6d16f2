//! The sinks that keep running through the disaster and must follow the new cluster on their own.

use std::time::Duration;

use serde_json::{Value, json};

use super::provider::{QUIET_ZIP, listing};
use super::shell::Shell;
use crate::cluster::{free_addresses, ready};
use crate::http::{self, Connection};
use crate::operator::{Chance, now_ms};
use crate::{Error, Process, wait};

/// Timeout for a sink to resynchronize.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const SERVERS: [(&str, &str); 3] = [
    ("alerts", "platbook alerts --data alerts --listen $LISTEN --wait 1"),
    ("search", "platbook search --data $INDEX --listen $LISTEN"),
    ("warehouse", "platbook warehouse --warehouse $TABLES --listen $LISTEN --every 1"),
];
const KAFKA: (&str, &str) =
    ("kafka", "platbook kafka --brokers $BROKERS --topic $TOPIC --listen $LISTEN");

pub(super) struct Sinks {
    names: Vec<&'static str>,
    processes: Vec<Process>,
    alerts: String,
}

impl Sinks {
    /// Starts the sinks and saves a search that matches some of the initial listings.
    pub(super) async fn start(shell: &mut Shell, brokers: Option<&str>) -> Result<Sinks, Error> {
        shell.set("INDEX", "index");
        shell.set("TABLES", "tables");
        let mut servers = SERVERS.to_vec();
        if let Some(brokers) = brokers {
            shell.set("BROKERS", brokers);
            shell.set("TOPIC", format!("platbook-chaos-{}", now_ms()));
            servers.push(KAFKA);
        }
        let addresses = free_addresses(servers.len())?;
        let mut processes = Vec::new();
        for ((name, command), address) in servers.iter().zip(&addresses) {
            shell.set("LISTEN", address);
            processes.push(shell.start(name, command)?);
        }
        for (process, address) in processes.iter_mut().zip(&addresses) {
            ready(process, address).await?;
        }
        let alerts = addresses[0].clone();
        let search = json!({"email": "buyer@example.com", "zip": [QUIET_ZIP.to_string()]});
        put(&alerts, "/v1/users/buyer/searches/home", search.to_string()).await?;
        Ok(Sinks { names: servers.iter().map(|(name, _)| *name).collect(), processes, alerts })
    }

    /// Verifies every sink and returns their names.
    pub(super) async fn verify(
        mut self,
        shell: &Shell,
        router: &str,
    ) -> Result<Vec<&'static str>, Error> {
        self.processes.iter_mut().try_for_each(Process::check)?;
        shell.run("platbook warehouse verify --warehouse $TABLES").await?;
        retry(shell, "platbook search verify --data $INDEX").await?;
        if self.names.contains(&KAFKA.0) {
            retry(shell, "platbook kafka verify --brokers $BROKERS --topic $TOPIC").await?;
        }
        self.verify_alerts(router).await?;
        Ok(self.names)
    }

    /// Checks that new listings are emailed and that recovered ones are not.
    async fn verify_alerts(&self, router: &str) -> Result<(), Error> {
        let mut rng = Chance::new(1, "new listings");
        let emails = wait::until("a new listing is emailed", RESYNC_TIMEOUT, async || {
            // Listings written before the service has resynchronized trigger no email, so keep
            // writing.
            let id = format!("NEW-{}", rng.below(u64::MAX));
            put(router, &format!("/v1/listings/{id}"), listing(&id, QUIET_ZIP, &mut rng)).await?;
            tokio::time::sleep(RETRY_PAUSE).await;
            let log = http::get(&self.alerts, "/v1/users/buyer/mails", &[]).await?.json();
            let emails = log["mails"].as_array().filter(|emails| !emails.is_empty()).cloned();
            emails.ok_or(Error::Violated { what: format!("no email: {log}") })
        });
        let emails = emails.await?;
        let is_new = |found: &Value| found["id"].as_str().is_some_and(|id| id.starts_with("NEW-"));
        let is_right = |email: &Value| {
            email["listings"].as_array().is_some_and(|listings| listings.iter().all(is_new))
        };
        match emails.iter().find(|email| !is_right(email)) {
            Some(email) => Err(Error::Violated { what: format!("old listings in email {email}") }),
            None => Ok(()),
        }
    }
}

/// Repeats a verification until the sink has resynchronized.
async fn retry(shell: &Shell, command: &str) -> Result<(), Error> {
    wait::until(command, RESYNC_TIMEOUT, async || {
        tokio::time::sleep(RETRY_PAUSE).await;
        shell.run(command).await
    })
    .await
}

/// Sends a PUT request that must succeed.
pub(super) async fn put(address: &str, path: &str, body: String) -> Result<(), Error> {
    let response = Connection::to(address).put(path, &[], body).await?;
    if response.status < 300 {
        return Ok(());
    }
    Err(Error::Http { url: format!("http://{address}{path}"), reason: response.text() })
}
