//! Demonstrates the services. The tour starts with the top opportunities, and then follows one
//! price cut: search finds a home, alerts sends an email, and the console reads the new price from
//! the warehouse.

use anyhow::{Context, ensure};
use platbook_client::Client;
use platbook_installation::{Service, http};
use platbook_launch::services::Services;
use platbook_launch::siblings::{COMPS, SQL};
use platbook_program::output;
use platbook_program::screen::Screen;
use platbook_provider::{now_ms, timestamp};
use serde_json::{Value, json};

use crate::{prices, progress};

const WORD: &str = "garden";
const ZIP: &str = "98103";

/// Finds a home, cuts its price and waits for the email. Returns its ID, if there is such a home.
pub(crate) async fn cut_a_price(
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<Option<String>> {
    let Some(search) = &services.place(Service::Search) else { return Ok(None) };
    let Some(alerts) = &services.place(Service::Alerts) else { return Ok(None) };
    screen.say("searching for a home, cutting its price and waiting for the email alert");
    progress::until("search is ready", services, screen, async || ready(search).await).await?;
    let found = find(search).await?;
    let Some(id) = found["hits"][0]["id"].as_str() else {
        screen.say(&format!("no active listing in {ZIP} mentions `{WORD}`; replay more sales"));
        return Ok(None);
    };
    progress::until("alerts is ready", services, screen, async || ready(alerts).await).await?;
    cut_price(&services.installation().url("router"), alerts, id).await?;
    let email = async || first_subject(alerts).await;
    let subject = progress::until("the email alert is sent", services, screen, email).await?;
    output::line(&format!("\n{} homes have the word `{WORD}`", found["total"]))?;
    output::line(&format!("email to console@localhost: {subject}"))?;
    Ok(Some(id.to_string()))
}

/// Waits until the console shows the cut of the listing `id`, and prints the page's address.
pub(crate) async fn print_history(
    id: &str,
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let Some(console) = &services.place(Service::Console) else { return Ok(()) };
    if services.place(Service::Warehouse).is_none() || SQL.find().is_err() {
        return Ok(());
    }
    let history = async || has_history(console, id).await;
    progress::until("the console shows the price history", services, screen, history).await?;
    output::line(&format!("price history: {console}/listing/{id}"))
}

/// Waits until comps and the console serve, and prints the best opportunities.
pub(crate) async fn print_opportunities(
    services: &mut Services,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    if let Some(console) = &services.place(Service::Console) {
        progress::until("the console is ready", services, screen, async || ready(console).await)
            .await?;
    }
    let Some(comps) = &services.place(Service::Comps) else { return Ok(()) };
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
    http::ready(host(url)).await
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
    let store = Client::new(router)?;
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
