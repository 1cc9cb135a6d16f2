//! The stages of an upload and the changes between them. Names are stored, and sent to the page.

use std::collections::BTreeSet;

use platbook_api::ApiError;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::reply::ApiResult;

const HISTORY_MAX: usize = 20;
/// The number of older loads that are kept, because each is the last one with its columns.
const SOURCES_MAX: usize = 30;
const NAME_BYTES_MAX: usize = 255;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    #[default]
    Receiving,
    Suggesting,
    /// A dry run is trying the mapping on the whole file.
    Checking,
    /// The administrator is to correct the mapping, or to start the load.
    Review,
    Loading,
    /// The load has ended early, and can resume from its checkpoint.
    Stopped,
    Loaded,
}

/// The flags of `platbook load` that the page offers. An empty text selects the default.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Options {
    pub(super) encoding: String,
    pub(super) sheet: String,
    pub(super) time_zone: String,
    pub(super) as_of: String,
    pub(super) overwrite: bool,
}

/// The result of a dry run or a load.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Report {
    pub(super) lines: u64,
    pub(super) rejected: u64,
    pub(super) stale: u64,
    pub(super) failed_check: Option<String>,
    /// Absent if the records were not compared with the stored listings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) changes: Option<Changes>,
    /// The figures that only the page reads.
    #[serde(flatten)]
    pub(super) rest: serde_json::Map<String, Value>,
}

/// What a load changes in the stored listings.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Changes {
    pub(super) is_older: bool,
    /// The number of stored offers that the file lacks, if it looks like a full copy.
    #[serde(default)]
    pub(super) absent: Option<u64>,
    /// Why they cannot be taken off the market.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) absent_obstacle: Option<String>,
    /// Why taking them off the market needs a confirmation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) absent_excess: Option<String>,
    /// The counts, which only the page reads.
    #[serde(flatten)]
    pub(super) rest: serde_json::Map<String, Value>,
}

/// What an administrator wants done with the offers that a file lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AbsentChoice {
    #[default]
    Keep,
    Mark,
    /// Take them off the market, even if they are suspiciously many.
    MarkConfirmed,
}

#[derive(Debug, Deserialize)]
pub(super) struct Suggestion {
    pub(super) mapping: String,
    pub(super) columns: Vec<Value>,
}

/// What one run of the command has printed.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) suggestion: Option<Suggestion>,
    pub(super) report: Option<Report>,
    pub(super) messages: Vec<String>,
    pub(super) error: Option<String>,
    /// Whether a load has stored nothing, because its file is older than the stored listings.
    pub(super) is_refused: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Upload {
    /// Names the upload's directory.
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) stage: Stage,
    pub(super) options: Options,
    pub(super) mapping: Option<String>,
    columns: Vec<Value>,
    /// The last dry run. It stays on the page while the next one runs.
    check: Option<Report>,
    /// The number of absent offers that the load may take off the market, which is the number that
    /// the administrator has seen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_absent: Option<u64>,
    result: Option<Report>,
    messages: Vec<String>,
    error: Option<String>,
}

impl Upload {
    /// Returns whether the dry run has found the file to be older than the stored listings. If it
    /// is loading nevertheless, an administrator has confirmed that.
    pub(super) fn is_older(&self) -> bool {
        let changes = self.check.as_ref().and_then(|check| check.changes.as_ref());
        changes.is_some_and(|changes| changes.is_older)
    }
}

/// A load that has begun, and so may have stored listings.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Load {
    id: u64,
    name: String,
    /// In Unix seconds.
    started: u64,
    mapping: Option<String>,
    /// The pointers of the file's columns, by which a later export of its source is recognised.
    #[serde(default)]
    columns: BTreeSet<String>,
    /// Absent unless the load has reached the end of the file.
    result: Option<Report>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct State {
    /// Rises with each change by an administrator, who must name the revision before it. Thus
    /// nobody loads a file or a mapping that a colleague has just replaced.
    pub(super) revision: u64,
    pub(super) upload: Option<Upload>,
    /// Newest first.
    pub(super) history: Vec<Load>,
}

pub(super) fn outdated() -> ApiError {
    ApiError::new(Code::PreconditionFailed, "the upload has changed meanwhile; review it again")
}

fn pointers(columns: &[Value]) -> BTreeSet<String> {
    columns.iter().filter_map(|column| column.get("pointer")?.as_str()).map(String::from).collect()
}

impl Load {
    /// Returns whether a file is of this load's source, which has added or dropped a few columns.
    fn suits(&self, columns: &BTreeSet<String>) -> bool {
        let mapping = self.mapping.as_ref().and_then(|text| text.parse::<toml::Table>().ok());
        let Some(mapping) = mapping else { return false };
        // A source's files of offers and of sales differ in a few columns, and in such a constant.
        let constants = mapping.get("constants").and_then(toml::Value::as_table);
        let is_status = |name: &String| name.to_lowercase().ends_with("status");
        let assumes_status = constants.is_some_and(|table| table.keys().any(is_status));
        let shared = self.columns.intersection(columns).count();
        !assumes_status && shared * 5 >= self.columns.union(columns).count() * 4
    }
}

impl State {
    /// Drops the old loads, but not the mapping of a source that is seldom uploaded.
    fn trim_history(&mut self) {
        let mut sources = BTreeSet::new();
        let mut count = 0;
        self.history.retain(|load| {
            count += 1;
            sources.insert(load.columns.clone()) || count <= HISTORY_MAX
        });
        self.history.truncate(HISTORY_MAX + SOURCES_MAX);
    }

    /// Takes over the loads of a lost state. No later upload gets the ID of one of them.
    pub(super) fn restore(&mut self, history: Vec<Load>) {
        self.revision = history.iter().map(|load| load.id).fold(self.revision, u64::max);
        self.history = history;
    }

    /// Returns the upload if it is in one of the `stages`.
    pub(super) fn upload_in(&mut self, stages: &[Stage]) -> ApiResult<&mut Upload> {
        self.upload.as_mut().filter(|upload| stages.contains(&upload.stage)).ok_or_else(outdated)
    }

    /// Replaces the upload. The name is kept because a word such as "sold" guides the suggestion.
    pub(super) fn begin(&mut self, name: String, bytes: u64, bytes_max: u64) -> ApiResult<()> {
        let is_plain = !matches!(name.as_str(), "" | "." | "..")
            && !name.contains(|one: char| one == '/' || one.is_control());
        if !is_plain || name.len() > NAME_BYTES_MAX {
            return Err(bad(format!("name: expected a file name of up to {NAME_BYTES_MAX} bytes")));
        }
        if bytes == 0 {
            return Err(bad("the file is empty"));
        }
        if bytes > bytes_max {
            let detail = format!(
                "the file exceeds {} MB, which is a quarter of the server's free space; compress \
                 it with gzip, or add space",
                bytes_max / 1_000_000
            );
            return Err(ApiError::new(Code::BodyTooLarge, detail));
        }
        self.discard()?;
        self.upload = Some(Upload { id: self.revision, name, bytes, ..Upload::default() });
        Ok(())
    }

    pub(super) fn discard(&mut self) -> ApiResult<()> {
        if self.upload_in(&[Stage::Loading]).is_ok() {
            return Err(ApiError::new(
                Code::PreconditionFailed,
                "a file is loading; stop it first",
            ));
        }
        self.upload = None;
        Ok(())
    }

    /// Has a mapping checked, or without one, has a new one suggested.
    pub(super) fn review(&mut self, mapping: Option<String>, options: Options) -> ApiResult<()> {
        use Stage::{Checking, Loaded, Review, Stopped, Suggesting};
        let upload = self.upload_in(&[Suggesting, Checking, Review, Stopped, Loaded])?;
        upload.stage = if mapping.is_some() { Checking } else { Suggesting };
        upload.check.take_if(|_| mapping.is_none());
        upload.mapping = mapping;
        upload.options = options;
        upload.max_absent = None;
        upload.result = None;
        upload.error = None;
        Ok(())
    }

    /// Returns the start of the latest load that has stored or confirmed listings, in Unix seconds.
    pub(super) fn last_load(&self) -> Option<u64> {
        let has_effect = |report: &Report| report.lines > report.rejected + report.stale;
        let loads = self.history.iter();
        loads.filter(|load| load.result.as_ref().is_some_and(has_effect)).map(|it| it.started).max()
    }

    /// Records the choice for a load that is about to start. A resumed load keeps its choice.
    pub(super) fn choose_absent(&mut self, choice: AbsentChoice) -> ApiResult<()> {
        let Ok(upload) = self.upload_in(&[Stage::Review]) else { return Ok(()) };
        upload.max_absent = None;
        if choice == AbsentChoice::Keep {
            return Ok(());
        }
        let refuse = |reason: &str| {
            let detail = format!("cannot take absent offers off the market: {reason}");
            Err(ApiError::new(Code::PreconditionFailed, detail))
        };
        match upload.check.as_ref().and_then(|check| check.changes.as_ref()) {
            Some(Changes { absent_obstacle: Some(reason), .. }) => refuse(reason),
            Some(Changes { absent_excess: Some(reason), .. }) if choice == AbsentChoice::Mark => {
                refuse(reason)
            }
            Some(Changes { absent: Some(count), .. }) => {
                upload.max_absent = Some(*count);
                Ok(())
            }
            Some(_) | None => refuse("they have not been counted"),
        }
    }

    /// Starts or resumes the load, unless it needs a confirmation.
    pub(super) fn load(&mut self, now: u64) -> ApiResult<()> {
        if self.upload_in(&[Stage::Review]).is_ok_and(|upload| upload.is_older()) {
            let detail = "the file looks older than the stored listings; confirm its load";
            return Err(ApiError::new(Code::PreconditionFailed, detail));
        }
        self.load_confirmed(now)
    }

    /// Starts or resumes the load, unless the dry run has shown that it would stop part of the way.
    pub(super) fn load_confirmed(&mut self, now: u64) -> ApiResult<()> {
        let upload = self.upload_in(&[Stage::Review, Stage::Stopped])?;
        if upload.check.as_ref().is_none_or(|check| check.failed_check.is_some()) {
            return Err(ApiError::new(Code::PreconditionFailed, "correct the mapping first"));
        }
        upload.stage = Stage::Loading;
        upload.messages.clear();
        upload.error = None;
        let columns = pointers(&upload.columns);
        let Upload { id, name, mapping, .. } = upload.clone();
        self.history.retain(|load| load.id != id);
        self.history.insert(0, Load { id, name, started: now, mapping, columns, result: None });
        self.trim_history();
        Ok(())
    }

    pub(super) fn stop(&mut self) -> ApiResult<()> {
        self.upload_in(&[Stage::Loading])?.stage = Stage::Stopped;
        Ok(())
    }

    /// Records the outcome of the command that the current stage calls for.
    pub(super) fn finish(&mut self, outcome: Outcome) {
        let Some(upload) = &mut self.upload else { return };
        upload.messages = outcome.messages;
        upload.error = outcome.error;
        if let Some(Suggestion { mapping, columns }) = outcome.suggestion {
            upload.stage = Stage::Checking;
            // A suggestion depends on the values, so it could give the same homes other IDs. If
            // this upload had these columns before, the administrator has asked for a suggestion.
            let names = pointers(&columns);
            let is_new = !names.is_empty() && names != pointers(&upload.columns);
            let same = self.history.iter().find(|load| load.columns == names);
            let similar = || self.history.iter().find(|load| load.suits(&names));
            let earlier = same.or_else(similar).filter(|_| is_new);
            upload.mapping = earlier.and_then(|load| load.mapping.clone()).or(Some(mapping));
            upload.columns = columns;
        } else if upload.stage == Stage::Loading && outcome.is_refused {
            // The store has changed since the review, so the file needs another one.
            upload.stage = Stage::Checking;
        } else if upload.stage == Stage::Loading {
            // The command also fails if it has rejected a record, but then it prints its report.
            upload.stage = if outcome.report.is_some() { Stage::Loaded } else { Stage::Stopped };
            upload.result = outcome.report;
            if let Some(load) = self.history.first_mut() {
                load.result.clone_from(&upload.result);
            }
        } else {
            upload.stage = Stage::Review;
            upload.check = outcome.report;
        }
    }
}
