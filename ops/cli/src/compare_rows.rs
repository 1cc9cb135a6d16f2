//! The part of `platbook cluster verify` that compares rows with registers.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use platbook_client::admin::Admin;
use platbook_protocol::agreement::calls::{ComparedRows, Remedy};
use platbook_protocol::problem::Code;
use serde::Deserialize;
use serde_json::json;

use crate::output;
use crate::screen::Screen;

/// The most listings that are named.
const LISTED_MAX: usize = 1_000;

/// Compares all rows and registers, and fails if any differed.
pub(crate) async fn run(admin: &Admin, dry_run: bool) -> anyhow::Result<()> {
    let mut screen = Screen::new();
    let (mut rows, mut cursor) = (0, None);
    // A dry run meets a listing twice, by its row and by its register.
    let mut listed = BTreeMap::new();
    let mut has_more = false;
    loop {
        let request = json!({"dry_run": dry_run, "cursor": cursor});
        let response = match admin.post_json("/v1/cluster/compare-rows", &request).await {
            Ok(response) => response,
            Err(error) if error.problem().is_some_and(|problem| problem.is(Code::Forbidden)) => {
                let reason = "that requires the operate permission";
                screen.say(&format!("warning: rows were not compared with registers: {reason}"));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let page =
            ComparedRows::deserialize(response).context("the router's response is invalid")?;
        rows += page.rows;
        for difference in page.differences {
            if listed.len() < LISTED_MAX || listed.contains_key(&difference.id) {
                listed.insert(difference.id, difference.remedy);
            } else {
                has_more = true;
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
        screen.progress(0, 0, &format!("{rows} rows have been compared with their registers"));
    }
    screen.end();
    if listed.is_empty() {
        return output::line(&format!("rows and registers agree; listings: {rows}"));
    }
    for (id, remedy) in &listed {
        let done = match (remedy, dry_run) {
            (Remedy::Corrected, false) => "corrected",
            (Remedy::Corrected, true) => "can be corrected",
            (Remedy::Suspect, false) => "now a suspect",
            (Remedy::Suspect, true) => "would become a suspect",
        };
        output::line(&format!("listing {id}: its rows and its register differ; {done}"))?;
    }
    let count = format!("{}{}", if has_more { "more than " } else { "" }, listed.len());
    if dry_run {
        bail!("rows and registers differ for {count} listings; repeat without --dry-run to repair");
    }
    bail!("rows and registers differed for {count} listings; send the suspects among them again")
}
