//! `/v1/offers`: every offer in an area, ranked by the caller's strategy.
//!
//! Like the briefs of opportunities, the answer comes from the service's rows, not from the store.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::header;
use platbook_api::Reader;
use platbook_criteria::strategy::terms::Plan;
use platbook_program::csv;
use serde_json::Value;

use super::forward::Query;
use super::params::Params;
use super::screening::Screening;
use super::{App, Result};
use crate::valuation::{NOTICE, Offer, OfferPage, plain, present_fields};

pub(super) async fn list(
    State(app): State<Arc<App>>,
    reader: Reader,
    mut params: Params,
) -> Result<Response> {
    let mut query = Query::<Screening>::take(&mut params, &reader)?;
    query.min_at = params.min_at()?;
    let is_csv = params.choice("format", &[("json", false), ("csv", true)])?;
    params.finish()?;
    let at = app.ready(query.min_at).await?;
    let task = query.task.clone();
    let markets = app.compute(&app.threads, move |app| Ok(task.markets(app))).await?;
    let parts = query.run(&app, markets).await?;
    let at = at.min(parts.at);
    // Thousands of rows take too long to encode on a thread that serves other requests.
    let respond = move |_: &App| {
        let (counts, offers, cursor) = query.task.page(parts.outputs);
        if !is_csv {
            return Ok(Json(OfferPage { counts, offers, at, cursor, notice: NOTICE.into() })
                .into_response());
        }
        let media_type = [(header::CONTENT_TYPE, "text/csv; charset=utf-8")];
        let cursor = cursor.map(|cursor| [("platbook-cursor", cursor)]);
        Ok((media_type, cursor, table(query.task.plan(), &offers)).into_response())
    };
    app.compute(&app.threads, respond).await
}

fn table(plan: Plan, offers: &[Offer]) -> String {
    let figures = match plan {
        Plan::Resale => "profit,maximum_offer,cautious_profit,price,value,repairs",
        Plan::Rental => {
            "cash_flow_per_month,cash_on_cash,net_yield,debt_coverage,cash,rent_per_year"
        }
        Plan::Home => "payment_per_month,down_payment,loan",
    };
    // These come last, so that the earlier columns keep their places.
    let more = match plan {
        Plan::Resale => ",return_on_cost,needed_discount,renovated_value,break_even_repairs",
        Plan::Rental => ",rent_source",
        Plan::Home => "",
    };
    let header = format!(
        "id,address,zip,asking_price,{figures},missing,unknown,estimated,doubts,days_on_market,\
         cuts,back_on_market{more},market_value,gap_to_value"
    );
    let line = |one: &Offer| {
        // The offer's `doubts` include those of its outcome, and must replace them.
        let mut fields = present_fields(&one.offer);
        fields.extend(present_fields(one));
        fields.extend(present_fields(one.activity));
        fields.extend(present_fields(one.offer.figures));
        fields.insert("market_value".into(), one.market_value.map(|it| it.price).into());
        fields.insert("gap_to_value".into(), one.market_value.and_then(|it| it.discount).into());
        let cell = |name: &str| match fields.get(name.split_once("_per_").map_or(name, |it| it.0)) {
            Some(Value::String(text)) => csv::text(text),
            Some(Value::Array(names)) => names.iter().map(plain).collect::<Vec<_>>().join(" "),
            other => plain(other),
        };
        header.split(',').map(cell).collect::<Vec<_>>().join(",") + "\n"
    };
    format!("{header}\n{}", offers.iter().map(line).collect::<String>())
}
