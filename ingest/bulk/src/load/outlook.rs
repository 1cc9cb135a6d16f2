//! Reports what a load changes, in the same form before and after it.

use anyhow::bail;
use platbook_program::screen::counted;
use platbook_source::completeness::Completeness;
use serde::Serialize;
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use super::absent::{Absence, AbsentOffers, EXAMPLES, examples};
use super::guard::Guard;
use super::off_market::AbsentArgs;
use super::tally::Counts;

const COMPLETE: &str = "; if it is all that its source has, pass --complete to take every offer \
                        that it lacks off the market, in any ZIP";

/// The fields of a report that describe the comparison with the stored listings.
#[derive(Default, Serialize)]
pub(super) struct Outlook {
    /// `None` if the records were not compared.
    changes: Option<Changes>,
    /// Why they were not, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_compared: Option<&'static str>,
}

#[derive(Default, Serialize)]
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
    /// Why they cannot be taken off the market, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    absent_obstacle: Option<String>,
    /// Why taking them off the market needs a confirmation, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    absent_excess: Option<String>,
    /// The further offers of the source about which the input says nothing, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_covered: Option<String>,
    /// Whether some of them are in other ZIPs than the input.
    #[serde(skip)]
    has_other_zips: bool,
    /// How many absent offers the load has taken off the market, if it was asked to.
    #[serde(skip_serializing_if = "Option::is_none")]
    marked_absent: Option<u64>,
    #[serde(skip)]
    offers: Option<Box<AbsentOffers>>,
}

impl Changes {
    fn set_absent(&mut self, absence: Absence, args: &AbsentArgs) -> anyhow::Result<()> {
        (self.absent, self.not_covered) = (None, None);
        self.absent_examples.clear();
        (self.absent_unknown, self.absent_obstacle, self.absent_excess) = (None, None, None);
        match absence {
            Absence::Impossible(reason) => self.absent_unknown = Some(reason.to_string()),
            Absence::Unknown(reason) => {
                self.absent_obstacle = Some(reason.clone());
                self.absent_unknown = Some(reason);
            }
            Absence::Found(offers) => {
                for part in 0..AbsentOffers::PARTS {
                    let wanted = EXAMPLES.min(offers.count as usize) - self.absent_examples.len();
                    if wanted == 0 {
                        break;
                    }
                    let ids = offers.ids_in(part)?;
                    self.absent_examples.extend(ids.iter().take(wanted).map(ToString::to_string));
                }
                self.absent = Some(offers.count);
                self.not_covered = offers.uncovered.describe();
                self.has_other_zips = offers.uncovered.has_other_zips();
                if offers.count > 0 {
                    // An older export lacks the homes that have been listed since.
                    let older =
                        self.is_older.then(|| "the input looks older than the store".into());
                    self.absent_obstacle = older.or(offers.obstacle());
                    self.absent_excess = offers.excess(args.max_absent, args.complete);
                    self.offers = Some(offers);
                }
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
        args: &AbsentArgs,
        stop: &CancellationToken,
    ) -> Outlook {
        let counts = if files.is_some() { guard.counts() } else { guard.counts().for_part() };
        let is_older = counts.is_older();
        let changes = Some(Changes { counts, is_older, ..Changes::default() });
        let mut outlook = Outlook { changes, not_compared: None };
        outlook.count_absent(guard, files, args, stop).await;
        outlook
    }

    /// Searches for the offers that the input of a guard lacks.
    pub(super) async fn count_absent(
        &mut self,
        guard: Guard,
        files: Option<&Completeness>,
        args: &AbsentArgs,
        stop: &CancellationToken,
    ) {
        let (client, presence) = match guard.into_presence() {
            Ok(comparison) => comparison,
            Err(reason) => {
                *self = Outlook { changes: None, not_compared: Some(reason) };
                return;
            }
        };
        let Some(changes) = &mut self.changes else { return };
        let search = async {
            match files {
                Some(files) => presence.find_absent(&client, files, args).await,
                None => Ok(Absence::Unknown("the load was resumed".to_string())),
            }
        };
        let absence = stop.run_until_cancelled(search).await;
        let absence = absence.unwrap_or_else(|| Err(anyhow::anyhow!("interrupted")));
        // The records are stored by now, so a failure to count must not fail the load.
        if let Err(error) = block_in_place(|| changes.set_absent(absence?, args)) {
            changes.absent_unknown = Some(format!("{error:#}"));
            changes.absent_obstacle.clone_from(&changes.absent_unknown);
        }
    }

    /// Returns the offers to take off the market, if there are any, and why that needs a
    /// confirmation.
    ///
    /// # Errors
    ///
    /// Fails with a clause if the input is no proof of their absence.
    pub(super) fn absent(&self) -> anyhow::Result<Option<(&AbsentOffers, Option<&str>)>> {
        let Some(changes) = &self.changes else { bail!(self.not_compared.unwrap_or_default()) };
        if let Some(obstacle) = &changes.absent_obstacle {
            bail!("{obstacle}");
        }
        Ok(changes.offers.as_deref().map(|offers| (offers, changes.absent_excess.as_deref())))
    }

    pub(super) fn set_marked(&mut self, count: u64) {
        if let Some(changes) = &mut self.changes {
            changes.marked_absent = Some(count);
        }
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
        let marked = changes.marked_absent.filter(|_| changes.absent > Some(0));
        let marked = marked.map(|count| format!(" ({count} taken off the market)"));
        format!("changes: {}{absent}{}", changes.counts.line(), marked.unwrap_or_default())
    }

    /// Returns the warnings about the age of the input and about absent offers.
    pub(super) fn advice(&self, args: &AbsentArgs) -> Vec<String> {
        let Some(changes) = &self.changes else { return Vec::new() };
        let absent = changes.absent.filter(|count| *count > 0 && !args.mark_absent).map(|count| {
            format!(
                "{} absent from the input ({}); to take such homes off the market, pass \
                 --mark-absent",
                counted(count, "stored offer is", "stored offers are"),
                examples(&changes.absent_examples, count)
            )
        });
        // Without the flag, nothing says that the input is meant to be a full copy.
        let kept = changes.not_covered.as_ref().filter(|_| args.mark_absent);
        // One MLS is often exported city by city, and the flag would empty the other cities.
        let remedy = if changes.has_other_zips { "" } else { COMPLETE };
        let kept = kept.map(|it| format!("{it}{remedy}"));
        changes.counts.advice().into_iter().chain(absent).chain(kept).collect()
    }
}
