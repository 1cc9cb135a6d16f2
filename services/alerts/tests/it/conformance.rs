//! Runs the sink conformance suite. The destination is an SMTP relay, and a rollback restores an
//! older copy of the data directory or the PostgreSQL database.

use std::collections::BTreeSet;

use crate::service;
use crate::service::postgres::Postgres;
use crate::service::{LISTING_PAGE, Relay, listing_ids};
use anyhow::{Result, ensure};
use platbook_chaos_tests::beside::program;
use platbook_chaos_tests::{Scrape, http};
use platbook_conformance::{
    Expected, Fault, Kind, Launch, Scenario, Setup, Subject, ZIPS, replace_dir,
};
use serde_json::{Value, json};

platbook_conformance::suite!(Alerts);

struct Alerts {
    setup: Setup,
    relay: Relay,
    postgres: Option<Postgres>,
    users: usize,
    /// The listings that changed since the data directory was copied.
    since_copy: BTreeSet<String>,
    /// The listings whose alerts must be repeated because of a rollback.
    replayed: BTreeSet<String>,
}

impl Alerts {
    /// Subscribes a new user to each ZIP, because a search sends only six emails per hour and an
    /// email shows only 20 listings.
    async fn subscribe(&mut self) -> Result<()> {
        self.users += 1;
        let mut connection = http::Connection::to(&self.setup.address);
        for zip in ZIPS {
            let path = format!("/v1/users/{}/searches/{zip}", self.users);
            let search = json!({"email": format!("user{}@example.com", self.users), "zip": zip});
            let response = connection.put(&path, &[], search.to_string()).await?;
            ensure!(response.status == 200, "{}", response.text());
        }
        Ok(())
    }
}

/// Returns each listing in an email with its current price.
fn prices(mail: &Value) -> Vec<(String, u64)> {
    let lines = mail["text"].as_str().unwrap().lines().skip(1);
    let amounts = lines.filter_map(|line| line.split_once('$')?.1.split(' ').next());
    let prices = amounts.map(|amount| amount.replace(',', "").parse().unwrap());
    listing_ids(mail).into_iter().zip(prices).collect()
}

impl Subject for Alerts {
    const KIND: Kind = Kind::DurableEvents;

    async fn create(setup: &Setup) -> Result<Alerts> {
        Ok(Alerts {
            setup: setup.clone(),
            relay: Relay::start(&setup.dir, &[]).await,
            postgres: service::database(service::Backend::Selected).await,
            users: 0,
            since_copy: BTreeSet::new(),
            replayed: BTreeSet::new(),
        })
    }

    fn launch(&self) -> Launch {
        let mut args = vec![
            format!("--data={}", self.setup.dir.join("data").display()),
            format!("--smtp=smtp://{}", self.relay.address),
            format!("--listing-page={LISTING_PAGE}"),
            "--smtp-timeout=2".to_string(),
            "--wait=0".to_string(),
        ];
        args.extend(self.postgres.iter().map(|postgres| format!("--database={}", postgres.url())));
        Launch { binary: program("platbook-alerts"), args, env: Vec::new() }
    }

    async fn on_ready(&mut self) -> Result<()> {
        self.subscribe().await
    }

    async fn check(&mut self, expected: &Expected) -> Result<()> {
        let mails = if self.relay.count() > 0 { self.relay.mails() } else { Vec::new() };
        let delivered: BTreeSet<_> = mails.iter().flat_map(prices).collect();
        for id in expected.changed.union(&self.replayed) {
            if let Some(home) = expected.listings.get(id) {
                ensure!(
                    delivered.contains(&(id.clone(), home.price)),
                    "no email for {id}: {home:?}"
                );
            }
        }
        self.subscribe().await?;
        self.relay.clear();
        self.since_copy.extend(expected.changed.iter().cloned());
        self.replayed.clear();
        Ok(())
    }

    async fn verify(&mut self, _: &Expected) -> Result<()> {
        let metrics = Scrape::of(&self.setup.address).await?;
        let total = |name: &str| metrics.sum(name, "");
        ensure!(total("platbook_alerts_gaps_total") == total("platbook_sink_gaps_total"));
        ensure!(total("platbook_alerts_refused_total") == 0.0, "emails were dropped");
        if self.setup.scenario == Scenario::FaultyDestination {
            ensure!(total("platbook_alerts_delayed_total") > 0.0, "no fault affected an email");
        }
        Ok(())
    }

    async fn set_fault(&mut self, fault: Option<Fault>) -> Result<()> {
        let reply = match fault {
            None => "",
            Some(Fault::Stall) => "stall",
            Some(Fault::Throttle) => "454 Throttling failure: Maximum sending rate exceeded",
            Some(Fault::Reject) => "550 5.1.8 Access denied, bad outbound sender",
        };
        self.relay.set_reply("DATA", reply);
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        self.since_copy.clear();
        if let Some(postgres) = &self.postgres {
            postgres.administer(&["CREATE DATABASE saved TEMPLATE alerts OWNER alerts"]).await;
            return Ok(());
        }
        replace_dir(&self.setup.dir.join("data"), &self.setup.dir.join("copy"))
    }

    async fn roll_back(&mut self) -> Result<()> {
        self.relay.clear();
        self.replayed = std::mem::take(&mut self.since_copy);
        if let Some(postgres) = &self.postgres {
            let create = "CREATE DATABASE alerts TEMPLATE saved OWNER alerts";
            postgres.administer(&["DROP DATABASE alerts", create]).await;
            return Ok(());
        }
        replace_dir(&self.setup.dir.join("copy"), &self.setup.dir.join("data"))
    }
}
