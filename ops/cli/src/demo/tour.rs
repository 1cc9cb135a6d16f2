//! Builds and starts the services, then follows one price cut through them: search finds a home,
//! alerts sends an email, and the console reads the new price from the warehouse. The tour ends
//! with the top opportunities.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_chaos_tests::operator::{now_ms, timestamp};
use platbook_chaos_tests::{http, wait};
use platbook_client::Client;
use platbook_program::sibling;
use serde_json::{Value, json};
use tokio::process::Command;

use super::prices;
use crate::output;
use crate::program::{COMPS, SQL};
use crate::screen::Screen;
use crate::services::{Plan, Service, Services};

/// The variable in which `make demo` passes the command that builds the services.
const BUILD: &str = "PLATBOOK_BUILD_SERVICES";
const WORD: &str = "garden";
const ZIP: &str = "98103";
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// Seconds for which alerts coalesces changes; the default of a minute is too slow for a demo.
const WAIT: u64 = 1;

/// Builds the services when run by `make demo`. Existing programs may be stale, so cargo always
/// runs.
pub(super) async fn build(screen: &mut Screen) -> anyhow::Result<()> {
    let Ok(command) = std::env::var(BUILD) else { return Ok(()) };
    screen.say("the store is serving; building the services (several minutes the first time)");
    let mut shell = Command::new("sh");
    shell.args(["-c", &command]).stdin(Stdio::null()).kill_on_drop(true);
    let status = shell.status().await.context("building the services")?;
    ensure!(status.success(), "building the services failed ({status}): {command}");
    Ok(())
}

/// Starts the installed services and demonstrates them.
pub(super) async fn show(
    router: &str,
    ingest: &str,
    dir: &Path,
    screen: &mut Screen,
) -> anyhow::Result<Services> {
    let mut services = Services::start(&Plan {
        router,
        ingest,
        dir,
        without: &[],
        wait: Some(WAIT),
        config: None,
    })?;
    if let Some(missing) = &services.missing {
        screen.say(&format!("some services were not started: {missing}"));
    }
    let result = async {
        follow_price_cut(router, &services, screen).await?;
        print_opportunities(&services, screen).await
    }
    .await;
    // A service that exited explains a failure better than the resulting timeout.
    services.check()?;
    result.map(|()| services)
}

async fn follow_price_cut(
    router: &str,
    services: &Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let Some(search) = services.place(Service::Search) else { return Ok(()) };
    let Some(alerts) = services.place(Service::Alerts) else { return Ok(()) };
    screen.say("searching for a home, cutting its price and waiting for the email alert");
    let found = find(search).await?;
    let Some(id) = found["hits"][0]["id"].as_str() else {
        screen.say(&format!("no active listing in {ZIP} mentions `{WORD}`; replay more sales"));
        return Ok(());
    };
    let subject = trigger_alert(router, alerts, id).await?;
    output::line(&format!("\n{} homes have the word `{WORD}`", found["total"]))?;
    output::line(&format!("email to console@localhost: {subject}"))?;
    if let Some(console) = services.place(Service::Console)
        && services.place(Service::Warehouse).is_some()
        && sibling::find(SQL.name, SQL.package).is_ok()
    {
        wait_for_history(console, id).await?;
        output::line(&format!("price history: {console}/listing/{id}"))?;
    }
    Ok(())
}

async fn print_opportunities(services: &Services, screen: &mut Screen) -> anyhow::Result<()> {
    let Some(comps) = services.place(Service::Comps) else { return Ok(()) };
    screen.say("valuing the active listings from comparable sales");
    wait::until("every market is valued", READY_TIMEOUT, async || {
        let response = http::get(host(comps), "/v1/comps/status", &[]).await;
        let status = response.map_err(|error| error.to_string())?.json();
        let is_done = status["ready"] == true && status["pending_markets"] == 0;
        is_done.then_some(()).ok_or_else(|| status.to_string())
    })
    .await?;
    let program = sibling::find(COMPS.name, COMPS.package)?;
    let args = ["opportunities", "--comps", comps, "--limit", "5", "-o", "table"];
    output::line("\ntop opportunities")?;
    output::text(&prices::run(program, &args, "").await?)?;
    output::line("sales are real; addresses and asking prices are synthetic (see --sources)")
}

/// Waits until the console reports more than one version of the listing.
async fn wait_for_history(console: &str, id: &str) -> anyhow::Result<()> {
    let path = format!("/api/history/{id}");
    let poll = async || {
        let response = http::get(host(console), &path, &[]).await;
        let response = response.map_err(|error| error.to_string())?;
        response.json().get(1).map(drop).ok_or_else(|| response.text())
    };
    Ok(wait::until("the console shows the price history", READY_TIMEOUT, poll).await?)
}

fn host(url: &str) -> &str {
    url.trim_start_matches("http://")
}

async fn ready(url: &str) -> anyhow::Result<()> {
    let poll = async || match http::get(host(url), "/readyz", &[]).await {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(response.text()),
        Err(error) => Err(error.to_string()),
    };
    Ok(wait::until(&format!("{url} is ready"), READY_TIMEOUT, poll).await?)
}

async fn find(search: &str) -> anyhow::Result<Value> {
    ready(search).await?;
    let path = format!("/v1/search?q={WORD}&zip={ZIP}&status=Active&limit=1");
    let response = http::get(host(search), &path, &[]).await?;
    ensure!(response.status == 200, "search: {}", response.text());
    Ok(response.json())
}

/// Saves a search, cuts the listing's price, and returns the subject of the resulting email.
async fn trigger_alert(router: &str, alerts: &str, id: &str) -> anyhow::Result<String> {
    ready(alerts).await?;
    let criteria = json!({"email": "console@localhost", "zip": ZIP}).to_string();
    let path = "/v1/users/console/searches/Fremont";
    let saved = http::Connection::to(host(alerts)).put(path, &[], criteria).await?;
    ensure!(saved.status == 200, "alerts: {}", saved.text());
    let store = Client::new(format!("http://{router}"))?;
    let home = store.get(id).await?.context("the search hit is missing from the store")?;
    let mut listing: Value = home.json()?;
    let price = listing["ListPrice"].as_u64().context("the listing has no ListPrice")?;
    listing["ListPrice"] = (price / 10 * 9).into();
    listing["ModificationTimestamp"] = timestamp(now_ms()).into();
    store.put(id, listing.to_string()).await?;
    let subject = wait::until("the email alert is sent", READY_TIMEOUT, async || {
        let response = http::get(host(alerts), "/v1/users/console/mails", &[]).await;
        let mails = response.map_err(|error| error.to_string())?.json();
        let subject = mails["mails"][0]["subject"].as_str().map(str::to_string);
        subject.ok_or_else(|| "no email has been sent".to_string())
    });
    Ok(subject.await?)
}
