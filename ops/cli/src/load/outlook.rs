//! Reports what a load changes, in the same form before and after it.

use platbook_source::internal::Completeness;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::absent::Absence;
use super::guard::Guard;
use super::tally::Counts;
use crate::screen::counted;

/// The number of absent offers whose IDs are shown.
const EXAMPLES: usize = 3;

/// The fields of a report that describe the comparison with the stored listings.
#[derive(Debug, Default, Serialize)]
pub(super) struct Outlook {
    /// `None` if the records were not compared.
    changes: Option<Changes>,
    /// Why they were not, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_compared: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct Changes {
    #[serde(flatten)]
    counts: Counts,
    /// Whether the input is older than the store, so that a load needs a confirmation.
    is_older: bool,
    /// The stored offers that the input lacks, if it looks like a full copy.
    absent: Option<u64>,
    absent_examples: Vec<String>,
    /// Why they were not counted, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    absent_unknown: Option<String>,
}

impl Changes {
    fn set_absent(&mut self, absence: anyhow::Result<Absence>) -> anyhow::Result<()> {
        match absence? {
            Absence::Unknown(reason) => self.absent_unknown = Some(reason),
            Absence::Found(offers) => {
                offers.for_each(|id| {
                    if self.absent_examples.len() < EXAMPLES {
                        self.absent_examples.push(id);
                    }
                })?;
                self.absent = Some(offers.count);
            }
        }
        Ok(())
    }
}

impl Outlook {
    /// Completes the comparison of a guard that has seen the end of its input. `files` is `None`
    /// if it has not seen the beginning.
    pub(super) async fn of(
        guard: Guard,
        files: Option<&Completeness>,
        stop: &CancellationToken,
    ) -> Outlook {
        let (client, counts, presence) = match guard.into_comparison() {
            Ok(comparison) => comparison,
            Err(reason) => return Outlook { changes: None, not_compared: Some(reason) },
        };
        let search = async {
            match files {
                Some(files) => presence.find_absent(&client, files).await,
                None => Ok(Absence::Unknown("the load was resumed".to_string())),
            }
        };
        let absence = stop.run_until_cancelled(search).await;
        let absence = absence.unwrap_or_else(|| Err(anyhow::anyhow!("interrupted")));
        let mut changes = Changes {
            counts,
            is_older: counts.is_older(),
            absent: None,
            absent_examples: Vec::new(),
            absent_unknown: None,
        };
        // The records are stored by now, so a failure to count must not fail the load.
        if let Err(error) = tokio::task::block_in_place(|| changes.set_absent(absence)) {
            changes.absent_unknown = Some(format!("{error:#}"));
        }
        Outlook { changes: Some(changes), not_compared: None }
    }

    pub(super) fn is_compared(&self) -> bool {
        self.changes.is_some()
    }

    /// Returns the evidence that the input is older than the store, if it is.
    pub(super) fn older(&self) -> Option<String> {
        let changes = self.changes.as_ref().filter(|changes| changes.is_older)?;
        Some(changes.counts.evidence())
    }

    /// Returns the summary as one line.
    pub(super) fn line(&self) -> String {
        let Some(changes) = &self.changes else {
            return format!("changes: not compared, as {}", self.not_compared.unwrap_or_default());
        };
        let absent = match (changes.absent, &changes.absent_unknown) {
            (Some(count), _) => format!(", {count} absent"),
            (None, Some(reason)) => format!("; absent offers are not counted, as {reason}"),
            (None, None) => String::new(),
        };
        format!("changes: {}{absent}", changes.counts.line())
    }

    /// Returns the warnings about erased sales and absent offers.
    pub(super) fn advice(&self) -> Vec<String> {
        let Some(changes) = &self.changes else { return Vec::new() };
        let absent = changes.absent.filter(|count| *count > 0).map(|count| {
            let ids = changes.absent_examples.iter().map(|id| format!("{id:?}"));
            let more = (count > EXAMPLES as u64).then(|| "...".to_string());
            format!(
                "{} absent from the input ({}); a load leaves such homes on the market",
                counted(count, "stored offer is", "stored offers are"),
                Vec::from_iter(ids.chain(more)).join(", ")
            )
        });
        changes.counts.advice().into_iter().chain(absent).collect()
    }
}
