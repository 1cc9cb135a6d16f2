//! Starts the services, then follows one price cut through them: search finds a home,
//! alerts sends an email, and the console reads the new price from the warehouse. The tour ends
//! with the top opportunities.

use std::path::Path;

use anyhow::{Context, ensure};
use platbook_chaos_tests::http;
use platbook_chaos_tests::operator::{now_ms, timestamp};
use platbook_client::Client;
use platbook_launch::services::{Plan, Service, Services};
use platbook_launch::siblings::{COMPS, SQL};
use platbook_program::output;
use platbook_program::screen::Screen;
use serde_json::{Value, json};

use super::{prices, progress};

const WORD: &str = "garden";
const ZIP: &str = "98103";
/// Seconds for which alerts coalesces changes; the default of a minute is too slow for a demo.
const WAIT: u64 = 1;
const NOTICE: &str = "Demo: real King County sales of 2014–15, with their dates moved to the \
                      present. Addresses, asking prices, remarks and rents are synthetic.";

/// Starts the installed services, on the ports after `base_port` if those are free.
pub(super) fn start(
    router: &str,
    ingest: &str,
    base_port: u16,
    dir: &Path,
    screen: &mut Screen,
) -> anyhow::Result<Services> {
    let (wait, notice) = (Some(WAIT), Some(NOTICE));
    let plan = Plan { router, ingest, dir, without: &[], wait, config: None, base_port, notice };
    let services = Services::start(&plan)?;
    if let Some(missing) = &services.missing {
        screen.say(&format!("some services were not started: {missing}"));
    }
    Ok(services)
}

/// Demonstrates the running services.
pub(super) async fn show(
    router: &str,
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    follow_price_cut(router, services, screen).await?;
    print_opportunities(services, screen).await
}

fn url(services: &Services, service: Service) -> Option<String> {
    services.place(service).map(str::to_string)
}

async fn follow_price_cut(
    router: &str,
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let Some(search) = &url(services, Service::Search) else { return Ok(()) };
    let Some(alerts) = &url(services, Service::Alerts) else { return Ok(()) };
    screen.say("searching for a home, cutting its price and waiting for the email alert");
    progress::until("search is ready", services, screen, async || ready(search).await).await?;
    let found = find(search).await?;
    let Some(id) = found["hits"][0]["id"].as_str() else {
        screen.say(&format!("no active listing in {ZIP} mentions `{WORD}`; replay more sales"));
        return Ok(());
    };
    progress::until("alerts is ready", services, screen, async || ready(alerts).await).await?;
    cut_price(router, alerts, id).await?;
    let email = async || first_subject(alerts).await;
    let subject = progress::until("the email alert is sent", services, screen, email).await?;
    output::line(&format!("\n{} homes have the word `{WORD}`", found["total"]))?;
    output::line(&format!("email to console@localhost: {subject}"))?;
    if let Some(console) = &url(services, Service::Console)
        && services.place(Service::Warehouse).is_some()
        && SQL.find().is_ok()
    {
        let history = async || has_history(console, id).await;
        progress::until("the console shows the price history", services, screen, history).await?;
        output::line(&format!("price history: {console}/listing/{id}"))?;
    }
    Ok(())
}

async fn print_opportunities(services: &mut Services, screen: &mut Screen) -> anyhow::Result<()> {
    let Some(comps) = &url(services, Service::Comps) else { return Ok(()) };
    screen.say("valuing the active listings from comparable sales");
    progress::until("every market is valued", services, screen, async || {
        let response = http::get(host(comps), "/v1/comps/status", &[]).await;
        let status = response.map_err(|error| error.to_string())?.json();
        let is_done = status["ready"] == true && status["pending_markets"] == 0;
        is_done.then_some(()).ok_or_else(|| status.to_string())
    })
    .await?;
    let program = COMPS.find()?;
    let args = ["opportunities", "--comps", comps, "--limit", "5", "-o", "table"];
    output::line("\ntop opportunities")?;
    output::text(&prices::run(program, &args, "").await?)?;
    output::line("closing prices are real; dates and asking prices are not (see demo --sources)")
}

/// Succeeds if the console reports more than one version of the listing.
async fn has_history(console: &str, id: &str) -> Result<(), String> {
    let response = http::get(host(console), &format!("/api/history/{id}"), &[]).await;
    let response = response.map_err(|error| error.to_string())?;
    response.json().get(1).map(drop).ok_or_else(|| response.text())
}

fn host(url: &str) -> &str {
    url.trim_start_matches("http://")
}

async fn ready(url: &str) -> Result<(), String> {
    match http::get(host(url), "/readyz", &[]).await {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(response.text()),
        Err(error) => Err(error.to_string()),
    }
}

async fn find(search: &str) -> anyhow::Result<Value> {
    let path = format!("/v1/search?q={WORD}&zip={ZIP}&status=Active&market=sale&limit=1");
    let response = http::get(host(search), &path, &[]).await?;
    ensure!(response.status == 200, "search: {}", response.text());
    Ok(response.json())
}

/// Saves a search that matches the listing, and cuts its price.
async fn cut_price(router: &str, alerts: &str, id: &str) -> anyhow::Result<()> {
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
    listing["PriceChangeTimestamp"] = listing["ModificationTimestamp"].clone();
    store.put(id, listing.to_string()).await?;
    Ok(())
}

/// Returns the subject of the first email that the saved search produced.
async fn first_subject(alerts: &str) -> Result<String, String> {
    let response = http::get(host(alerts), "/v1/users/console/mails", &[]).await;
    let mails = response.map_err(|error| error.to_string())?.json();
    let subject = mails["mails"][0]["subject"].as_str().map(str::to_string);
    subject.ok_or_else(|| "no email has been sent".to_string())
}
