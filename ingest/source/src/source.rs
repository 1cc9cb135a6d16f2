//! The flags with which every command reads listing files.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::Result;
use platbook_input::{Decimal, Encoding, IdColumn, Layout, Options, Reader};

use crate::check::{Check, ValueFindings};
use crate::{Records, SourceMapping};

/// Options for parsing input files.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SourceArgs {
    /// Mapping that describes the files' columns and values; `platbook load FILE --suggest-mapping`
    /// writes one
    #[arg(long, value_name = "FILE")]
    mapping: Option<PathBuf>,
    /// Encoding of files without a byte-order mark: utf-8, windows-1252, utf-16le or utf-16be
    /// [default: utf-8, or what a RETS response declares]
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// Decimal separator in tabular files, `point` or `comma` [default: detected from the file]
    #[arg(long, value_name = "SIGN")]
    decimal: Option<Decimal>,
    /// Sheet to read from Excel workbooks [default: the only visible sheet with an ID column]
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Read the files although their values fail this check: sold-offers, low-prices, high-rents,
    /// changing-key or other-keys
    #[arg(long, value_name = "CHECK", value_delimiter = ',', hide_possible_values = true)]
    accept: Vec<Check>,
    #[arg(skip)]
    reporting: Option<(ValueFindings, OnContradiction)>,
    #[arg(skip)]
    pub(crate) is_verbatim: bool,
}

/// What a command does when the values clearly contradict the way they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnContradiction {
    /// It fails before it receives the first such record.
    Stop,
    /// It reads on, because it stores nothing.
    Continue,
}

/// Collects the findings of all files in the returned value, instead of in the notes of each.
pub fn collect_findings(args: &mut SourceArgs, action: OnContradiction) -> ValueFindings {
    args.reporting.insert((ValueFindings::default(), action)).0.clone()
}

/// What a command does with a source that lacks the standard key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// It uses an unambiguous key such as `MLS Number`, and fails without one.
    Required,
    /// It also numbers the rows if there is no such key.
    Optional,
    /// It has the ID from elsewhere, and changes the record only if there is a mapping.
    Given(String),
}

/// The settings for reading the files of one source. Clones share the numbering of rows.
#[derive(Clone, Debug)]
pub struct Source {
    pub(crate) options: Options,
    pub(crate) sheet: Option<String>,
    pub(crate) mapping: Option<SourceMapping>,
    pub(crate) keys: Keys,
    pub(crate) rows: Arc<AtomicU64>,
    pub(crate) accepted: Vec<Check>,
    pub(crate) reporting: Option<(ValueFindings, OnContradiction)>,
    pub(crate) is_verbatim: bool,
    pub(crate) keeps_dates: bool,
}

impl SourceArgs {
    /// Returns the path of the mapping file.
    pub fn mapping(&self) -> Option<&Path> {
        // The configuration file can name a mapping for all commands.
        self.mapping.as_deref().filter(|_| !self.is_verbatim)
    }

    /// Reads the mapping.
    ///
    /// # Errors
    ///
    /// Fails if the mapping is unreadable or invalid.
    pub fn open(&self, keys: Keys) -> Result<Source> {
        let mapping = self.mapping().map(SourceMapping::open).transpose()?;
        let options = Options {
            id_name: platbook_listing::parser().id_name().to_string(),
            encoding: self.encoding,
            decimal: self.decimal.or(mapping.as_ref().and_then(|mapping| mapping.decimal)),
            ..Options::default()
        };
        Ok(Source {
            options,
            sheet: self.sheet.clone(),
            mapping,
            keys,
            rows: Arc::default(),
            accepted: self.accept.clone(),
            reporting: self.reporting.clone(),
            is_verbatim: self.is_verbatim,
            keeps_dates: false,
        })
    }
}

impl Source {
    /// Returns the `id_prefix`, which may be empty, or `None` if the source has no mapping.
    pub fn id_prefix(&self) -> Option<&str> {
        self.mapping.as_ref().map(SourceMapping::id_prefix)
    }

    /// Returns whether the source may store its homes a second time, under new keys.
    pub fn accepts_other_keys(&self) -> bool {
        let mapped = self.mapping.iter().flat_map(|mapping| &mapping.accepted);
        self.accepted.iter().chain(mapped).any(|check| *check == crate::check::Check::OtherKeys)
    }

    /// Starts reading `content`. If `path` is a regular file with that content, it may be read
    /// ahead to decide the order of its dates.
    ///
    /// # Errors
    ///
    /// Fails if a table has no key, or if the input does not fit the mapping.
    pub fn read<R: Read>(&self, path: &Path, content: R) -> Result<Records<R>> {
        Records::open(self, path, content)
    }

    /// Returns the text of a mapping for the files, where `-` is standard input. `proceed` is
    /// called for each record, and stops the work by failing.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or has no records.
    pub fn suggest(
        &self,
        paths: &[PathBuf],
        proceed: &mut dyn FnMut() -> Result<()>,
    ) -> Result<String> {
        Ok(crate::suggest::for_files(self, paths, proceed)?.mapping)
    }

    /// Returns whether another column may serve as the key. A configured key turns this off.
    pub(crate) fn detects_keys(&self) -> bool {
        self.mapping.is_some() || *platbook_listing::mapping().keys() == Default::default()
    }

    pub(crate) fn layout(&self) -> Layout {
        let mut layout = self
            .mapping
            .as_ref()
            .map_or_else(|| SourceMapping::default().layout(), SourceMapping::layout);
        if !self.detects_keys() {
            layout.id_column = IdColumn::Required;
            let is_nested = platbook_listing::mapping().keys().id.starts_with("/properties/");
            layout.reads_features = !is_nested;
        }
        layout
    }

    pub(crate) fn reader<R: Read>(&self, content: R, layout: Layout) -> Reader<R> {
        Reader::new(content, self.options.clone())
            .with_sheet(self.sheet.clone())
            .with_layout(layout)
    }
}
