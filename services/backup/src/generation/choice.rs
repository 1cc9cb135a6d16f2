//! Decides which generation a server writes, and which one a restore reads. Performs no I/O.

use anyhow::{Context, Result, bail, ensure};
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use super::PREFIX;
use crate::archive::shown;

/// The file `state` of a generation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) format: u32,
    /// The ID of the data directory that writes it.
    pub(super) server: String,
    /// How many generations that server had before, in any location.
    pub(super) ordinal: u32,
    /// Set before any service starts. Until then, the generation has nothing of its own.
    pub(super) is_finished: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Generation {
    pub(super) number: u32,
    pub(super) state: Option<State>,
    pub(super) has_data: bool,
    /// The earliest and the latest restorable time of its listings.
    pub(super) from: Option<TimeMs>,
    pub(super) until: Option<TimeMs>,
}

impl Generation {
    /// A lost `state` counts as finished, so that a restore cannot fall back to older data.
    pub(super) fn is_finished(&self) -> bool {
        self.state.as_ref().is_none_or(|state| state.is_finished)
    }
}

pub(super) fn own<'a>(all: &'a [Generation], server: &str, ordinal: u32) -> Option<&'a Generation> {
    let is_own = |state: &State| state.server == server && state.ordinal == ordinal;
    all.iter().rfind(|generation| generation.state.as_ref().is_some_and(is_own))
}

/// Returns the number of a new generation, unless it would hide the backup of another server.
pub(super) fn next(all: &[Generation], server: &str, is_successor: bool) -> Result<u32> {
    let newest = all.iter().rfind(|generation| generation.is_finished() && generation.has_data);
    let is_own = |it: &Generation| it.state.as_ref().is_some_and(|state| state.server == server);
    ensure!(
        is_successor || newest.is_none_or(is_own),
        "it holds the backup of another server; pass --restore to rebuild that server, or choose \
         another --backup"
    );
    all.last().map_or(0, |last| last.number).checked_add(1).context("too many generations")
}

/// Returns the generation with this number, or else the one with the newest data.
pub(super) fn restorable(all: &[Generation], number: Option<u32>) -> Result<&Generation> {
    let mut finished = all.iter().filter(|generation| generation.is_finished());
    let chosen = finished.rfind(|generation| number.is_none_or(|it| it == generation.number));
    let chosen = chosen.context("it holds no backup of a server; check the path and its mount")?;
    let (Some(from), Some(until)) = (chosen.from, chosen.until) else {
        bail!("{PREFIX}{} has no complete snapshot of the listings", chosen.number);
    };
    // A rehearsal leaves a newer generation, while the real server goes on writing its own.
    if number.is_none()
        && let Some(rival) = finished.rfind(|earlier| earlier.until > Some(from))
    {
        bail!(
            "two servers have written to it: {PREFIX}{} until {}, and {PREFIX}{} until {}; append \
             one of these names to the location",
            rival.number,
            shown(rival.until.unwrap_or_default()),
            chosen.number,
            shown(until)
        );
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generation(number: u32, is_finished: bool, from: u64, until: u64) -> Generation {
        let state = Some(State { format: 1, server: number.to_string(), ordinal: 0, is_finished });
        let [from, until] = [from, until].map(|time| Some(TimeMs(time)));
        Generation { number, state, has_data: true, from, until }
    }

    #[test]
    fn only_a_restore_or_the_same_server_may_follow_a_backup() {
        let all = [generation(1, true, 1, 2), generation(2, false, 3, 3)];
        assert!(next(&all, "new", false).is_err());
        assert_eq!(next(&all, "new", true).unwrap(), 3);
        assert_eq!(next(&all, "1", false).unwrap(), 3);
        let unused = Generation { has_data: false, ..all[0].clone() };
        assert_eq!(next(&[unused], "new", false).unwrap(), 2);
    }

    #[test]
    fn a_restore_skips_an_unfinished_generation_but_never_a_damaged_one() {
        let choose = |second| {
            restorable(&[generation(1, true, 1, 2), second], None).map(|it| it.number).ok()
        };
        assert_eq!(choose(generation(2, false, 3, 3)), Some(1));
        assert_eq!(choose(generation(2, true, 3, 4)), Some(2));
        assert_eq!(choose(Generation { state: None, ..generation(2, true, 3, 4) }), Some(2));
        assert_eq!(choose(Generation { from: None, ..generation(2, true, 3, 4) }), None);
    }

    #[test]
    fn the_operator_chooses_between_generations_that_were_written_together() {
        let all = [generation(1, true, 1, 9), generation(2, true, 3, 4)];
        assert!(restorable(&all, None).unwrap_err().to_string().starts_with("two servers"));
        assert_eq!([1, 2].map(|number| restorable(&all, Some(number)).unwrap().number), [1, 2]);
    }
}
