//! The `[display]` table of a mapping, and the guarantee that a mapping loses no opt-out.
//!
//! The listing model guesses at every column that resembles a display flag. Where the mapping
//! states what such a column means, the record gains the standard flag, and lists the column under
//! `IgnoreFlags` so that the model stops guessing. The original value is kept.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use platbook_listing::{
    DisplayFlag, Field, HiddenReason, IGNORE_FLAGS, Kind, Mapping, Record, Subject, Verdict,
    Visibility,
};

use crate::SourceMapping;
use crate::apply::{View, interpret};
use crate::convert::{alone, is_readable};
use crate::object::{Pointer, quoted};

const SUBJECTS: [(&str, Subject); 4] = [
    ("listing", Subject::Listing),
    ("address", Subject::Address),
    ("valuation", Subject::Valuation),
    ("photos", Subject::Photos),
];

/// What a column under `[display]` means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Ignored,
    /// With `hides`, a true value is an opt-out.
    Flag {
        subject: Subject,
        hides: bool,
    },
}

impl Role {
    fn parse(text: &str) -> Result<Role> {
        let text = text.to_lowercase();
        let words: Vec<&str> = text.split_whitespace().collect();
        let subject = SUBJECTS.iter().find(|(name, _)| words.last() == Some(name));
        Ok(match (&words[..], subject) {
            (["ignore"], _) => Role::Ignored,
            (["shows" | "show", _], Some(&(_, subject))) => Role::Flag { subject, hides: false },
            (["hides" | "hide", _], Some(&(_, subject))) => Role::Flag { subject, hides: true },
            _ => bail!(
                "use \"ignore\", or say what a true value does: \"shows\" or \"hides\", followed \
                 by listing, address, valuation or photos"
            ),
        })
    }
}

/// Returns the entry under `[display]` that states the model's reading of a flag.
pub(crate) fn entry(flag: &DisplayFlag<'_>) -> String {
    let subject = SUBJECTS.iter().find(|(_, subject)| *subject == flag.subject);
    let verb = if flag.hides { "hides" } else { "shows" };
    format!("{} = \"{verb} {}\"", quoted(&flag.pointer), subject.map_or("", |(name, _)| name))
}

/// Parses the `[display]` table.
pub(crate) fn parse(table: BTreeMap<String, String>) -> Result<Vec<(Pointer, Role)>> {
    let parse = |column: &str, role: &str| {
        let pointer = Pointer::parse(column)?;
        let role = Role::parse(role)?;
        let record = Record::from_fields(&Mapping::default(), [(pointer.0.join("/"), "true")]);
        ensure!(
            record.permissions().is_empty(),
            "the column is in the field catalog, and a mapping cannot change its meaning"
        );
        Ok((pointer, role))
    };
    let entries = table.iter();
    entries
        .map(|(column, role)| parse(column, role).with_context(|| format!("[display] {column:?}")))
        .collect()
}

/// What a record needs so that its display flags hold.
#[derive(Default)]
pub(crate) struct Additions {
    /// The JSON of standard flags.
    pub(crate) permissions: Vec<(Field, String)>,
    /// The names and JSON of other fields.
    pub(crate) fields: Vec<(String, String)>,
}

impl Additions {
    fn state(&mut self, subject: Subject, verdict: Verdict) {
        let subject = if let Verdict::Denies(denied) = verdict { denied } else { subject };
        let (field, allowing) = subject.permission();
        let json = match verdict {
            Verdict::Allows => allowing.to_string(),
            Verdict::Denies(_) => (!allowing).to_string(),
            Verdict::Unreadable => quoted("unknown"),
        };
        self.permissions.push((field, json));
    }
}

impl SourceMapping {
    /// Returns the columns that `[display]` names as flags.
    pub(crate) fn flag_columns(&self) -> impl Iterator<Item = &Pointer> {
        self.display.iter().filter(|(_, role)| *role != Role::Ignored).map(|(column, _)| column)
    }

    /// Returns the top-level column and the standard field of each flag under `[display]`.
    pub(crate) fn display_columns(&self) -> Vec<(String, &'static str)> {
        let column = |(column, role): &(Pointer, Role)| match role {
            Role::Flag { subject, .. } => {
                Some((column.0.first()?.clone(), subject.permission().0.name()))
            }
            Role::Ignored => None,
        };
        self.display.iter().filter_map(column).collect()
    }

    /// Applies `[display]`, given the standard fields that the other tables have computed.
    pub(crate) fn display(&self, view: &View<'_>, values: &BTreeMap<Field, String>) -> Additions {
        let mut additions = Additions::default();
        for (column, role) in &self.display {
            if let (Some(raw), &Role::Flag { subject, hides }) = (view.at(&column.0), role)
                && let Some(verdict) = subject.read(raw, hides)
            {
                additions.state(subject, verdict);
            }
        }
        if self.replaces_private_status(view, values) {
            additions.permissions.push((Field::IDXParticipationYN, "false".to_string()));
        }
        let whole = view.root.is_some().then(|| interpret(&view.top));
        let flags = whole.as_ref().unwrap_or(&view.native).display_flags();
        let explained = flags.iter().filter(|flag| self.explains(flag, view, values));
        let pointers: Vec<_> = explained.map(|flag| quoted(&flag.pointer)).collect();
        if !pointers.is_empty() {
            additions.fields.push((IGNORE_FLAGS.to_string(), format!("[{}]", pointers.join(","))));
        }
        // The model does not look into every object, so it may not find the root by itself.
        for flag in view.native.display_flags() {
            let is_seen = flags.iter().any(|seen| std::ptr::eq(seen.raw, flag.raw));
            if !is_seen && !self.explains(flag, view, values) {
                let name = flag.pointer.trim_start_matches('/').replace("~1", "/");
                additions.fields.push((name, flag.raw.to_string()));
            }
        }
        additions
    }

    /// Returns whether the mapping supersedes the model's reading of a flag.
    fn explains(
        &self,
        flag: &DisplayFlag<'_>,
        view: &View<'_>,
        values: &BTreeMap<Field, String>,
    ) -> bool {
        let is_column =
            |column: &Pointer| view.at(&column.0).is_some_and(|raw| std::ptr::eq(raw, flag.raw));
        let is_opt_out = flag.is_clear && matches!(flag.verdict, Verdict::Denies(_));
        match self.display.iter().find(|(column, _)| is_column(column)) {
            Some((_, Role::Ignored)) => true,
            // An entry with the wrong polarity must not publish exactly the hidden homes.
            Some(&(_, Role::Flag { subject, hides })) => {
                !is_opt_out || subject.read(flag.raw, hides) != Some(Verdict::Allows)
            }
            None => {
                let mut rules = self.rules.iter();
                !is_opt_out
                    && rules.any(|(field, rule)| {
                        field.kind() == Kind::Permission
                            && matches!(&rule.parts[..], [only] if is_column(only))
                            && values
                                .get(field)
                                .is_some_and(|json| !flag.is_clear || is_readable(*field, json))
                    })
            }
        }
    }

    /// Returns whether a status such as `Active (Private)` is replaced with one that is public.
    fn replaces_private_status(&self, view: &View<'_>, values: &BTreeMap<Field, String>) -> bool {
        let status = Field::StandardStatus;
        let (Some(rule), Some(json)) = (self.rules.get(&status), values.get(&status)) else {
            return false;
        };
        let is_private = |raw: &str| {
            alone(status, raw).visibility() == Visibility::Hidden(HiddenReason::NotLicensed)
        };
        let is_ignored = |raw: &str| {
            let mut ignored = self.display.iter().filter(|(_, role)| *role == Role::Ignored);
            ignored.any(|(column, _)| view.at(&column.0).is_some_and(|own| std::ptr::eq(own, raw)))
        };
        let input = view.input(status, rule);
        let mut originals = input.as_deref().into_iter().chain(view.native.raw(status));
        originals.any(|raw| is_private(raw) && !is_ignored(raw)) && !is_private(json)
    }
}
